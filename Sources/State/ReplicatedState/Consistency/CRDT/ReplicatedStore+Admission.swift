// Decides which replicas and changes this store accepts once some replicas have left. ReplicatedStore+Seal.swift explains the
// stages after a replica leaves: its last change is agreed (sealed), version vectors omit it (retired), and its id is dropped
// (forgotten).

extension ReplicatedStore {
    /// Returns whether the replica has left, and this store has removed it from the version vectors and has since dropped its id.
    /// Returns false once the store has dropped every id of the replica, because it then keeps no record of them.
    func hasRetiredAndDroppedReplica(_ replica: ReplicaID) -> Bool {
        if mutant == .recallsForgotten { return false }
        return replicas.position(of: replica) == nil
            && (forgotten[replica.hash].map { replica.epoch <= $0 } ?? false)
    }

    /// Throws unless the digest's sender may be accepted as a peer, and then registers the replicas that the digest lists.
    mutating func validateSenderAndRegisterReplicas(in digest: GossipMessage.Digest)
        throws(DeltaApplicationError)
    {
        let replica = digest.replica
        // Reject a peer with this replica's own name, such as a copy of its directory, because both would use the same dot (id)
        // for different changes.
        guard replica.hash != self.replica.hash else { throw .impostor(self.replica) }
        guard !hasRetiredAndDroppedReplica(replica) else { throw .sealed(replica) }
        if let position = replicas.position(of: replica) {
            guard isLive(replicaAt: position) else { throw .sealed(replica) }
        } else if replicas.names.contains(where: { $0.hash == replica.hash }) {
            let isBehind =
                digest.lastSeal < horizon
                && digest.version.entries.contains { hasNoKnownEpoch(of: $0.replica) }
            guard !removed.contains(replica.hash), !isBehind else { throw .gone(replica) }
        } else {
            let isAlone = digest.version.entries.allSatisfy { $0.replica.hash == replica.hash }
            let isNew = isAlone && digest.birth > horizon
            let knows = digest.version.entries.isEmpty || digest.lastSeal >= horizon || isNew
            guard knows else { throw .gone(replica) }
        }
        try registerReplicas(listedIn: digest)
    }

    /// Returns the highest restart counter (epoch) of this replica under which a peer's `digest` lists changes that this store
    /// doesn't know. Earlier epochs than the current one don't count. Returns nil if there is no such epoch, or if the peer has
    /// this replica's name.
    func highestOwnEpochWithUnknownChanges(in digest: GossipMessage.Digest) -> UInt32? {
        guard digest.replica.hash != replica.hash else { return nil }
        return digest.version.entries.filter {
            replica.isEarlierEpoch(of: $0.replica)
                || $0.replica == replica && $0.counter > lastSeenCounter(of: replica)
        }.map(\.replica.epoch).max()
    }

    /// Whether this store knows no ID of the replica, with any value of the restart counter (epoch).
    private func hasNoKnownEpoch(of replica: ReplicaID) -> Bool {
        !replicas.names.contains { $0.hash == replica.hash }
    }

    /// Adds the sender of a version summary (digest) and the replicas that it lists to this store's replica table. Skips departed
    /// replicas whose ids this store has dropped.
    private mutating func registerReplicas(listedIn digest: GossipMessage.Digest)
        throws(DeltaApplicationError)
    {
        guard registerReplica(digest.replica) != nil else { throw .tooManyReplicas(digest.replica) }
        for entry in digest.version.entries where !hasRetiredAndDroppedReplica(entry.replica) {
            // Skip a departed replica whose id this store has dropped. The id is then unknown here, although this store has seen
            // the record of the replica's last change (its seal).
            if let seal = digest.seals.first(where: { $0.replica == entry.replica }),
                replicas.position(of: seal.replica) == nil, hasSeenChangeWithID(seal.by)
            {
                continue
            }
            guard registerReplica(entry.replica) != nil else { throw .tooManyReplicas(entry.replica) }
        }
    }

    /// Whether this store knows the replica and considers it live. Gossip accepts deltas only from such peers.
    func isKnownLiveReplica(_ replica: ReplicaID?) -> Bool {
        guard let replica, let position = replicas.position(of: replica) else { return false }
        return isLive(replicaAt: position)
    }

    /// Returns whether `version` implies all changes of a departed replica whose last change is agreed (sealed). `version` can
    /// imply those changes without listing them.
    func impliesAllChanges(ofSealedReplica replica: ReplicaID, versionVector version: VersionVector) -> Bool {
        guard let position = replicas.position(of: replica), case .sealed(let by, _, _) = standings[position]
        else {
            return false
        }
        // `by` is the change that recorded the agreement. If its writer is retired, all live replicas have seen that writer's
        // changes, so version vectors don't list `by`.
        return standings[by.replica].isRetired || version.covers(replicas.globalDot(by))
    }

    /// Returns whether the replica has left and this store has all of its changes. That is so from the moment that the live
    /// replicas have agreed on the departed replica's last change. Returns false once the store has dropped every id of the
    /// replica.
    func hasFinalChanges(ofDepartedReplica replica: ReplicaID) -> Bool {
        guard let position = replicas.position(of: replica) else {
            return hasRetiredAndDroppedReplica(replica)
        }
        switch standings[position] {
        case .sealed, .retired: return true
        case .live, .left, .free: return false
        }
    }

    func hasSeenChangeWithID(_ dot: Dot) -> Bool {
        if hasRetiredAndDroppedReplica(dot.replica) { return true }
        return replicas.position(of: dot.replica).map { standings[$0].isRetired || seen[$0] >= dot.counter }
            ?? false
    }
}

// MARK: - Importing a whole state

extension ReplicatedStore {
    /// Adds the replicas that an imported state lists to this store's replica table. Returns the local index for each entry of
    /// the imported table, with 0 for an unused entry.
    mutating func registerReplicasOfImportedState(header head: StateStreamDecoder.Header)
        throws(DeltaApplicationError)
        -> [Int]
    {
        let horizon = horizon
        var positions: [Int] = []
        for (index, name) in head.replicas.enumerated() {
            let standing = head.standings[index]
            if standing == .free {
                positions.append(0)
                continue
            }
            let isOld = hasRetiredAndDroppedReplica(name)
            let isNew = replicas.position(of: name) == nil
            guard let position = registerReplica(name) else { throw .tooManyReplicas(name) }
            positions.append(position)
            guard isNew || position != 0 && standings[position].wasForgottenEarlier else { continue }
            // A replica can be missing from the table for two reasons. `wasSeen` is true if this store saw all of the replica's
            // changes and then dropped its id, and false if this store never saw the replica.
            var wasSeen: Bool = isOld || !isNew
            var counter: UInt64 = head.seen[index]
            var time = HybridTimestamp(raw: 0)
            switch standing {
            case .retired(let sealTime):
                time = sealTime
                wasSeen = wasSeen || !standing.wasForgottenEarlier && time <= horizon
            case .sealed(let by, let agreed, let sealTime):
                time = sealTime
                if hasSeenChangeWithID(Dot(head.replicas[by.replica], by.counter)) {
                    wasSeen = true
                } else if agreed < counter {
                    // The departed replica made further changes after the one that was agreed to be its last. These extra changes
                    // are new to this store.
                    wasSeen = wasSeen || time <= horizon
                    counter = agreed
                }
            case .live, .left, .free: break
            }
            if wasSeen || standing.isRetired {
                markReplicaAsRetired(at: position, sealTime: isOld || !isNew ? HybridTimestamp(raw: 0) : time)
            }
            if wasSeen { seen[position] = counter }
        }
        return positions
    }

    /// Returns how many changes of each replica the sender of an imported state has seen. The array is indexed like this store's
    /// replica table.
    func importedCountersByLocalIndex(header head: StateStreamDecoder.Header, localIndices positions: [Int])
        -> [UInt64]
    {
        var theirs = [UInt64](repeating: 0, count: seen.count)
        for (index, position) in positions.enumerated() where head.standings[index] != .free {
            theirs[position] = head.seen[index]
        }
        // If the sender has forgotten a replica (dropped its id), the sender had seen all of that replica's changes.
        for (row, index) in positions.enumerated()
        where head.standings[row].wasForgottenEarlier && standings[index].isRetired {
            theirs[index] = max(theirs[index], seen[index])
        }
        for (index, standing) in standings.enumerated() where !positions.contains(index) || index == 0 {
            switch standing {
            case .sealed(let by, _, _):
                if countersIncludeChange(theirs, dot: by) { theirs[index] = seen[index] }
            case .retired(let time):
                // Decide whether the sender has this departed replica's changes. `head.horizon` is the latest time at which a
                // last change was agreed (sealed) for a replica that the sender has since forgotten. Merely having seen a later
                // seal proves nothing, because two groups of replicas may have sealed independently.
                if head.horizon >= time || head.senderHasDroppedRetiredReplica(replicas.names[index]) {
                    theirs[index] = seen[index]
                }
            case .live, .left:
                // Adjust the counter only for the local replica, which has index 0. `compareSeals` adjusts the counters of the
                // other replicas.
                if index == 0, head.senderHasDroppedRetiredReplica(replica) { theirs[index] = seen[index] }
            case .free: break
            }
        }
        return theirs
    }

    /// Adopts what the sender of an imported state knows about other replicas: which have left, and which changes each has seen.
    /// Called after the state's contents are merged.
    mutating func adoptImportedReplicaStates(
        from head: StateStreamDecoder.Header, localIndices positions: [Int]
    ) {
        for (index, position) in positions.enumerated() where head.standings[index] != .free && position != 0
        {
            if standings[position].isRetired { continue }
            switch (head.standings[index], standings[position]) {
            case (.retired(let time), _): markReplicaAsRetired(at: position, sealTime: time)
            case (.sealed(let by, let counter, let time), .live),
                (.sealed(let by, let counter, let time), .left):
                let by = CompactChangeID(positions[by.replica], by.counter)
                standings[position] = .sealed(by: by, at: counter, time: time)
            case (.left, .live): markReplicaAsLeft(at: position)
            default: break
            }
        }
        for (index, position) in positions.enumerated() where head.standings[index].hasContext {
            for (other, counter) in head.contexts[index].enumerated()
            where head.standings[other] != .free && !head.standings[other].wasForgottenEarlier {
                raiseSeenCounter(of: position, forOrigin: positions[other], to: counter)
            }
        }
        lastSeal = max(lastSeal, head.lastSeal)
        horizon = max(horizon, head.horizon)
        removed.formUnion(head.removed)
        for (index, name) in replicas.names.enumerated() where !positions.contains(index) && index != 0 {
            guard standings[index].hasContext else { continue }
            // If the sender has dropped this replica id, retire the id here, so that version vectors omit it. All replicas had
            // seen the changes made under that id, even if the local replica lost its record of that fact in a crash.
            if head.senderHasDroppedRetiredReplica(name) {
                markReplicaAsRetired(at: index, sealTime: HybridTimestamp(raw: 0))
            }
        }
        for old in head.forgotten { forgotten[old.hash] = max(forgotten[old.hash] ?? 0, old.epoch) }
        markRestartedOrRemovedReplicasAsLeft()
    }
}

extension StateStreamDecoder.Header {
    /// Returns whether the sender has removed the id `name` from its version vectors and then dropped the id. Dropping a later id
    /// of the same replica, with a higher restart counter, counts too. Returns false if the sender has dropped every id of the
    /// replica, because it then keeps no record of them.
    func senderHasDroppedRetiredReplica(_ name: ReplicaID) -> Bool {
        forgotten.contains { $0.hash == name.hash && name.epoch <= $0.epoch }
    }
}
