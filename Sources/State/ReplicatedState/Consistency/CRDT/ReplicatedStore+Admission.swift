// Decides which replicas and changes are accepted after some replicas have left: see ReplicatedStore+Seal.swift.

extension ReplicatedStore {
    /// Whether the replica was retired here and its name has since been dropped.
    func isForgotten(_ replica: ReplicaID) -> Bool {
        if mutant == .recallsForgotten { return false }
        return replicas.position(of: replica) == nil
            && (forgotten[replica.hash].map { replica.epoch <= $0 } ?? false)
    }

    /// Throws unless another replica's digest can be accepted.
    mutating func admit(_ digest: GossipMessage.Digest) throws(JoinError) {
        let replica = digest.replica
        // Two directories with one name, such as a directory and its copy, would use one dot for two changes.
        guard replica.hash != self.replica.hash else { throw .impostor(self.replica) }
        guard !isForgotten(replica) else { throw .sealed(replica) }
        if let position = replicas.position(of: replica) {
            guard isLive(position) else { throw .sealed(replica) }
        } else if replicas.names.contains(where: { $0.hash == replica.hash }) {
            let isBehind =
                digest.lastSeal < horizon && digest.version.entries.contains { isUnknown($0.replica) }
            guard !removed.contains(replica.hash), !isBehind else { throw .gone(replica) }
        } else {
            let isAlone = digest.version.entries.allSatisfy { $0.replica.hash == replica.hash }
            let isNew = isAlone && digest.birth > horizon
            let knows = digest.version.entries.isEmpty || digest.lastSeal >= horizon || isNew
            guard knows else { throw .gone(replica) }
        }
        try adopt(digest)
    }

    /// The highest epoch of this replica, from the present one on, of which another replica has changes that are unknown here.
    func usedEpoch(in digest: GossipMessage.Digest) -> UInt32? {
        guard digest.replica.hash != replica.hash else { return nil }
        return digest.version.entries.filter {
            replica.isSucceeded(by: $0.replica) || $0.replica == replica && $0.counter > counter(of: replica)
        }.map(\.replica.epoch).max()
    }

    /// Whether no epoch of the replica is known.
    private func isUnknown(_ replica: ReplicaID) -> Bool {
        !replicas.names.contains { $0.hash == replica.hash }
    }

    /// Registers every replica that a digest names.
    private mutating func adopt(_ digest: GossipMessage.Digest) throws(JoinError) {
        guard intern(digest.replica) != nil else { throw .tooManyReplicas(digest.replica) }
        for entry in digest.version.entries where !isForgotten(entry.replica) {
            // Sealed by a change that is seen here, and yet unknown: it was forgotten.
            if let seal = digest.seals.first(where: { $0.replica == entry.replica }),
                replicas.position(of: seal.replica) == nil, hasSeen(seal.by)
            {
                continue
            }
            guard intern(entry.replica) != nil else { throw .tooManyReplicas(entry.replica) }
        }
    }

    /// Whether changes from this replica are accepted.
    func isAdmitted(_ replica: ReplicaID?) -> Bool {
        guard let replica, let position = replicas.position(of: replica) else { return false }
        return isLive(position)
    }

    /// Whether this version implies all of the replica's changes, even if it doesn't list them.
    func isSealed(_ replica: ReplicaID, for version: VersionVector) -> Bool {
        guard let position = replicas.position(of: replica), case .sealed(let by, _, _) = standings[position]
        else {
            return false
        }
        // Versions omit a retired sealer, whose changes all live replicas have seen.
        return standings[by.replica].isRetired || version.covers(replicas.dot(by))
    }

    /// Whether the replica was sealed or retired.
    func hasAll(of replica: ReplicaID) -> Bool {
        guard let position = replicas.position(of: replica) else { return isForgotten(replica) }
        switch standings[position] {
        case .sealed, .retired: return true
        case .live, .left, .free: return false
        }
    }

    func hasSeen(_ dot: Dot) -> Bool {
        if isForgotten(dot.replica) { return true }
        return replicas.position(of: dot.replica).map { standings[$0].isRetired || seen[$0] >= dot.counter }
            ?? false
    }
}

// MARK: - With a whole state

extension ReplicatedStore {
    /// The local indices of the replicas that a state names; 0 for a free slot.
    mutating func intern(_ head: StateImport.Head) throws(JoinError) -> [Int] {
        let horizon = horizon
        var positions: [Int] = []
        for (index, name) in head.replicas.enumerated() {
            let standing = head.standings[index]
            if standing == .free {
                positions.append(0)
                continue
            }
            let isOld = isForgotten(name)
            let isNew = replicas.position(of: name) == nil
            guard let position = intern(name) else { throw .tooManyReplicas(name) }
            positions.append(position)
            guard isNew || position != 0 && standings[position].isRecalled else { continue }
            // Whether the replica was fully seen here and forgotten, rather than never seen.
            var wasSeen: Bool = isOld || !isNew
            var counter: UInt64 = head.seen[index]
            var time = HybridTime(raw: 0)
            switch standing {
            case .retired(let sealTime):
                time = sealTime
                wasSeen = wasSeen || !standing.isRecalled && time <= horizon
            case .sealed(let by, let agreed, let sealTime):
                time = sealTime
                if hasSeen(Dot(head.replicas[by.replica], by.counter)) {
                    wasSeen = true
                } else if agreed < counter {
                    // The seal was reopened, and the changes beyond it are new here.
                    wasSeen = wasSeen || time <= horizon
                    counter = agreed
                }
            case .live, .left, .free: break
            }
            if wasSeen || standing.isRetired {
                markRetired(position, isOld || !isNew ? HybridTime(raw: 0) : time)
            }
            if wasSeen { seen[position] = counter }
        }
        return positions
    }

    /// The imported state's counters, by this store's replica indices.
    func counters(of head: StateImport.Head, _ positions: [Int]) -> [UInt64] {
        var theirs = [UInt64](repeating: 0, count: seen.count)
        for (index, position) in positions.enumerated() where head.standings[index] != .free {
            theirs[position] = head.seen[index]
        }
        // The sender has seen all changes of the replicas that it has forgotten.
        for (row, index) in positions.enumerated()
        where head.standings[row].isRecalled && standings[index].isRetired {
            theirs[index] = max(theirs[index], seen[index])
        }
        for (index, standing) in standings.enumerated() where !positions.contains(index) || index == 0 {
            switch standing {
            case .sealed(let by, _, _): if covers(theirs, by) { theirs[index] = seen[index] }
            case .retired(let time):
                // Having seen a later seal doesn't prove that: two groups may have sealed independently.
                if head.horizon >= time || head.hasForgotten(replicas.names[index]) {
                    theirs[index] = seen[index]
                }
            case .live, .left:
                // `reviewSeals` decides for the other replicas.
                if index == 0, head.hasForgotten(replica) { theirs[index] = seen[index] }
            case .free: break
            }
        }
        return theirs
    }

    /// Runs after the contents are merged: adopts the sender's knowledge of departures and of each replica's context.
    mutating func takeStandings(_ head: StateImport.Head, _ positions: [Int]) {
        for (index, position) in positions.enumerated() where head.standings[index] != .free && position != 0
        {
            if standings[position].isRetired { continue }
            switch (head.standings[index], standings[position]) {
            case (.retired(let time), _): markRetired(position, time)
            case (.sealed(let by, let counter, let time), .live),
                (.sealed(let by, let counter, let time), .left):
                let by = LocalDot(positions[by.replica], by.counter)
                standings[position] = .sealed(by: by, at: counter, time: time)
            case (.left, .live): close(position)
            default: break
            }
        }
        for (index, position) in positions.enumerated() where head.standings[index].hasContext {
            for (other, counter) in head.contexts[index].enumerated()
            where head.standings[other] != .free && !head.standings[other].isRecalled {
                raiseContext(of: position, positions[other], to: counter)
            }
        }
        lastSeal = max(lastSeal, head.lastSeal)
        horizon = max(horizon, head.horizon)
        removed.formUnion(head.removed)
        for (index, name) in replicas.names.enumerated() where !positions.contains(index) && index != 0 {
            guard standings[index].hasContext else { continue }
            // All replicas had seen an epoch that the sender has forgotten, whatever a crash has lost here.
            if head.hasForgotten(name) { markRetired(index, HybridTime(raw: 0)) }
        }
        for old in head.forgotten { forgotten[old.hash] = max(forgotten[old.hash] ?? 0, old.epoch) }
        noteSuccessions()
    }
}

extension StateImport.Head {
    /// Whether the sender knows a later epoch of the replica, and has seen all of this one.
    func hasForgotten(_ name: ReplicaID) -> Bool {
        forgotten.contains { $0.hash == name.hash && name.epoch <= $0.epoch }
    }
}
