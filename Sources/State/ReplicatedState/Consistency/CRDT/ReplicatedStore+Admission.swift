// Decides which replicas and changes this store accepts once some replicas have left.
// ReplicatedStore+Seal.swift explains how a departed replica is sealed, retired and forgotten.

extension ReplicatedStore {
    /// Returns whether this store has retired the replica and has since dropped its id.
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

    /// Returns this replica's highest epoch for which the digest lists changes that this store doesn't know. Only the current and
    /// later epochs count. Returns nil if there is no such epoch, or if the digest's sender has this replica's name.
    func highestOwnEpochWithUnknownChanges(in digest: GossipMessage.Digest) -> UInt32? {
        guard digest.replica.hash != replica.hash else { return nil }
        return digest.version.entries.filter {
            replica.isEarlierEpoch(of: $0.replica)
                || $0.replica == replica && $0.counter > lastSeenCounter(of: replica)
        }.map(\.replica.epoch).max()
    }

    /// Whether no epoch of the replica is known.
    private func hasNoKnownEpoch(of replica: ReplicaID) -> Bool {
        !replicas.names.contains { $0.hash == replica.hash }
    }

    /// Registers every replica that a digest lists.
    private mutating func registerReplicas(listedIn digest: GossipMessage.Digest)
        throws(DeltaApplicationError)
    {
        guard registerReplica(digest.replica) != nil else { throw .tooManyReplicas(digest.replica) }
        for entry in digest.version.entries where !hasRetiredAndDroppedReplica(entry.replica) {
            // Skip a replica that this store has forgotten. Such a replica's id is unknown here, but this store has seen its seal
            // (the change that records its last change).
            if let seal = digest.seals.first(where: { $0.replica == entry.replica }),
                replicas.position(of: seal.replica) == nil, hasSeenChangeWithID(seal.by)
            {
                continue
            }
            guard registerReplica(entry.replica) != nil else { throw .tooManyReplicas(entry.replica) }
        }
    }

    /// Whether changes from this replica are accepted.
    func isKnownLiveReplica(_ replica: ReplicaID?) -> Bool {
        guard let replica, let position = replicas.position(of: replica) else { return false }
        return isLive(replicaAt: position)
    }

    /// Returns whether `version` implies all changes of a sealed replica (one whose last change is agreed), even if `version`
    /// doesn't list those changes.
    func impliesAllChanges(ofSealedReplica replica: ReplicaID, versionVector version: VersionVector) -> Bool {
        guard let position = replicas.position(of: replica), case .sealed(let by, _, _) = standings[position]
        else {
            return false
        }
        // If the replica that wrote the seal is retired, all live replicas have seen its changes, so version vectors omit it.
        return standings[by.replica].isRetired || version.covers(replicas.globalDot(by))
    }

    /// Returns whether the replica has left and this store has all of its changes. That is so once the replica is sealed, retired
    /// or forgotten.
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
    /// Registers the replicas of an imported state, and returns their local indices, with 0 for unused entries.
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
            // `wasSeen` distinguishes a replica that this store forgot after seeing all its changes from one that this store never saw.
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
                    // The replica made more changes than its seal records, and the extra changes are new to this store.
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

    /// Returns the imported state's counters, indexed by this store's replica indices.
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
                // Use the sender's horizon (its cutoff time for forgotten replicas) to tell whether it has this replica's
                // changes. That the sender saw a later seal is no proof, because two groups of replicas may have sealed
                // independently.
                if head.horizon >= time || head.senderHasDroppedRetiredReplica(replicas.names[index]) {
                    theirs[index] = seen[index]
                }
            case .live, .left:
                // Handle only the local replica (index 0) here. `compareSeals` decides for the other replicas.
                if index == 0, head.senderHasDroppedRetiredReplica(replica) { theirs[index] = seen[index] }
            case .free: break
            }
        }
        return theirs
    }

    /// Adopts what the sender of an imported state knows about departed replicas, and about each replica's causal context. Called
    /// after the state's contents are merged.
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
            // If the sender has forgotten this epoch of a replica, retire the epoch here. All replicas had seen that epoch's
            // changes, even if the local replica lost its record of that fact in a crash.
            if head.senderHasDroppedRetiredReplica(name) {
                markReplicaAsRetired(at: index, sealTime: HybridTimestamp(raw: 0))
            }
        }
        for old in head.forgotten { forgotten[old.hash] = max(forgotten[old.hash] ?? 0, old.epoch) }
        markRestartedOrRemovedReplicasAsLeft()
    }
}

extension StateStreamDecoder.Header {
    /// Returns whether the sender has forgotten this epoch of the replica or a later one: retired the epoch, and dropped its id.
    func senderHasDroppedRetiredReplica(_ name: ReplicaID) -> Bool {
        forgotten.contains { $0.hash == name.hash && name.epoch <= $0.epoch }
    }
}
