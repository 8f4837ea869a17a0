// Seals and forgets replicas that have left, so that metadata doesn't grow with the number of departed replicas. A seal is a
// change that records the agreed last change of a departed replica.
//
// Theory of operation
//
// A replica has left once a later epoch of it is known, or it was removed (`removeReplica`). A store that knows of the departure
// accepts the replica's changes only through replicas that already had them. The store's digests report the departure, with the
// last change counter that the store has seen (`closed`). Deltas that still wait for dependencies don't count, and are dropped
// (`markReplicaAsLeft`). Once every live replica has reported the same counter, none can get more changes, because it would have
// to get them from a replica that already had more. Then the live replica with the lowest id writes a seal, which is a change
// like any other.
//
// A replica writes a first change in its first gossip round after it meets another replica (`begin`). The new replica is then in
// the others' logs, and they wait for it, even if it writes nothing else.
//
// Seeing the seal implies seeing all changes of the sealed replica, because the seal depends on them. Once every live replica is
// known to have seen the seal, the sealed replica is retired: its counter leaves the version vectors. Its id is dropped
// (forgotten) when no cell holds one of its dots (change ids). A latecomer, such as a replica set back by a power failure, may
// not have seen the seal. So a delta still states how many changes of a retired replica its author had seen, if that is new.
//
// A replica that has shut down cleanly has left too, and may return (ReplicatedStore+Absence.swift). So its latest id is
// retained. While it is absent, the latest ids of other replicas are retained too, because it may refer to them.
//
// A forgotten id must not return as a new one, because its old deltas would be merged again. If a later epoch of the replica is
// known, the last forgotten epoch is stored with that epoch (`forgotten`). For replicas that are gone altogether, only the time
// of their latest seal is stored (`horizon`). An unknown replica that hasn't seen a seal of that time may only bring changes that
// it has written itself since.

import Primitives

/// A replica's lifecycle state, as far as this store knows it.
enum ReplicaLifecycle: Hashable, Sendable {
    case live
    case left
    /// The live replicas have agreed on this departed replica's last change. The change `by`, written at `time`, records that
    /// agreement (the seal). `at` is the counter of that last change, unless more changes were found later
    /// (ReplicatedStore+Reopen.swift).
    case sealed(by: CompactChangeID, at: UInt64, time: HybridTimestamp)
    case retired(time: HybridTimestamp)
    /// No replica currently has this index in the store's table of replicas.
    case free

    var isRetired: Bool { if case .retired = self { true } else { false } }
}

/// A replica that has left. The store now accepts that replica's changes only if another replica forwards them.
struct DepartedReplica: Hashable, Sendable {
    var replica: ReplicaID
    /// Whether the replica was removed permanently. False if it has restarted under a new ID, or has shut down cleanly.
    var isRemoved: Bool
}

/// The agreement that the departed `replica` wrote no change after number `counter`. `by` identifies the change that recorded
/// this agreement.
struct DepartedReplicaSeal: Hashable, Sendable {
    var replica: ReplicaID
    var counter: UInt64
    var by: Dot
}

extension ReplicatedStore {
    func isLive(replicaAt index: Int) -> Bool { standings[index] == .live }

    /// Permanently removes a replica whose data directory no longer exists. If the replica returns anyway, it is rejected.
    ///
    /// - Returns: whether this store knew any replica ID with this hash.
    @discardableResult
    package mutating func removeReplica(withHash hash: UInt64) -> Bool {
        var isKnown = false
        for (index, name) in replicas.names.enumerated() where index != 0 && name.hash == hash {
            isKnown = true
            if isLive(replicaAt: index) { markReplicaAsLeft(at: index) }
        }
        if isKnown { removed.insert(hash) }
        return isKnown
    }

    /// Marks a replica ID as having left if the replica has since restarted under a newer ID (a later epoch). Also marks the IDs
    /// of a removed replica that this store learned of only after the removal.
    mutating func markRestartedOrRemovedReplicasAsLeft() {
        for index in standings.indices.dropFirst() where isLive(replicaAt: index) {
            let name = replicas.names[index]
            if removed.contains(name.hash) || replicas.names.contains(where: { name.isEarlierEpoch(of: $0) })
            {
                markReplicaAsLeft(at: index)
            }
        }
    }

    /// Marks a replica as having left. From now on, this store tells its peers the counter of the last change that it has from
    /// that replica, and the peers rely on that value.
    ///
    /// Also drops the buffered deltas of all departed replicas. Applying them later could raise a counter that was already
    /// reported, although a power failure may have erased them everywhere else. Any replica that has the deltas sends them again.
    mutating func markReplicaAsLeft(at index: Int) {
        standings[index] = .left
        let departed = Set(standings.indices.filter { !isLive(replicaAt: $0) }.map { replicas.names[$0] })
        early.removeAll { departed.contains($0.origin) }
    }

    /// The replicas that have left, and whose last change isn't agreed on yet. The store reports this list to its peers. The
    /// changes of these replicas are accepted only if another replica forwards them.
    var departedReplicas: [DepartedReplica] {
        var closed: [DepartedReplica] = []
        for index in standings.indices where standings[index] == .left {
            let name = replicas.names[index]
            closed.append(DepartedReplica(replica: name, isRemoved: removed.contains(name.hash)))
        }
        return closed.sorted { $0.replica < $1.replica }
    }

    /// The agreed last changes of departed replicas. Lists only the agreements (seals) that some live replica may not have seen yet.
    var unacknowledgedSeals: [DepartedReplicaSeal] {
        var seals: [DepartedReplicaSeal] = []
        for (index, standing) in standings.enumerated() {
            guard case .sealed(let by, let counter, _) = standing else { continue }
            let last: UInt64 = max(counter, seen[index])
            seals.append(
                DepartedReplicaSeal(replica: replicas.names[index], counter: last, by: replicas.globalDot(by))
            )
        }
        return seals.sorted { $0.replica < $1.replica }
    }

    /// Records a live peer's report of which replicas have left. For each of them, also records the counter of the last change
    /// that the peer has from it.
    mutating func recordDeparturesReportedByPeer(
        _ closed: [DepartedReplica], version: VersionVector, reportedBy replica: ReplicaID
    ) {
        guard let position = replicas.position(of: replica), position != 0 else { return }
        closings[position] = [:]
        for closing in closed {
            guard let other = replicas.position(of: closing.replica), other != 0 else { continue }
            if closing.isRemoved { removeReplica(withHash: closing.replica.hash) }
            closings[position]?[other] = version[closing.replica]
        }
        // Also record the peer's counter for each replica from which this store has no changes at all.
        for entry in version.entries {
            guard let other = replicas.position(of: entry.replica), seen[other] == 0 else { continue }
            closings[position]?[other] = entry.counter
        }
    }

    /// Writes a seal, a change that records a departed replica's last change, for each departed replica on whose last change all
    /// live replicas agree. Only the live replica with the lowest id writes seals.
    ///
    /// - Returns: the delta for the other replicas and the durable log; nil if nothing was sealed.
    package mutating func sealDepartedReplicasIfPeersAgree(at now: Now) -> Delta? {
        markRestartedOrRemovedReplicasAsLeft()
        let live = standings.indices.filter { isLive(replicaAt: $0) }
        // Don't declare any replica's last change while no other live replica is known. This store can't then tell which changes
        // others have seen.
        guard live.count > 1 else { return nil }
        guard live.allSatisfy({ $0 == 0 || replica < replicas.names[$0] }) else { return nil }
        var dots: [Dot] = []
        for index in standings.indices where standings[index] == .left {
            let counter = seen[index]
            let isAgreed = live.allSatisfy { $0 == 0 || closings[$0]?[index] == counter }
            guard isAgreed || mutant == .sealsAlone else { continue }
            if counter > 0 { dots.append(Dot(replicas.names[index], counter)) }
        }
        guard !dots.isEmpty else { return nil }
        return commitReplicaSeals(dots.sorted(), at: now)
    }

    /// Returns whether this store knew the agreed last change (the seal) of the departed `replica` before it wrote its own change
    /// number `counter`.
    func wasSealSeen(of replica: ReplicaID, beforeLocalCounter counter: UInt64) -> Bool {
        guard let position = replicas.position(of: replica) else { return false }
        switch standings[position] {
        case .live, .left, .free: return false
        case .sealed(let by, _, _): return by.replica != 0 || by.counter < counter
        case .retired: return true
        }
    }

    /// Applies `change`, which declares `dot` to be the last change of a departed replica. `change` may be local or remote, and
    /// is applied in causal order.
    mutating func applyReplicaSeal(lastChange dot: Dot, sealingChange change: StampedCRDTOperation) {
        lastSeal = max(lastSeal, change.time)
        guard let position = replicas.position(of: dot.replica), position != 0 else { return }
        switch standings[position] {
        case .live, .left:
            standings[position] = .sealed(by: change.dot, at: dot.counter, time: change.time)
        case .sealed, .retired, .free: break
        }
    }

    /// Updates which changes `replica` is known to have seen. If `replica` has seen the seal that records a departed replica's
    /// last change, it has seen all of that replica's changes. Later deltas don't state this, so it is inferred here.
    mutating func addSealedChangesToCausalContext(ofReplicaAt replica: Int) {
        var hasMore = true
        while hasMore {
            hasMore = false
            for (index, standing) in standings.enumerated() {
                guard case .sealed(let by, let counter, _) = standing,
                    countersIncludeChange(contexts[replica], dot: by),
                    index >= contexts[replica].count || contexts[replica][index] < counter
                else { continue }
                raiseSeenCounter(of: replica, forOrigin: index, to: counter)
                // Repeat, because the changes just added may include the record of another departed replica's last change.
                hasMore = true
            }
        }
    }

    /// Retires each departed replica, which drops it from version vectors, once every live replica has seen the record of its
    /// last change (its seal).
    mutating func retireReplicasWithAcknowledgedSeals() {
        for other in standings.indices.dropFirst() where isLive(replicaAt: other) {
            addSealedChangesToCausalContext(ofReplicaAt: other)
        }
        for (index, standing) in standings.enumerated() {
            if standing == .left, seen[index] == 0, allLivePeersReportNoChanges(ofReplicaAt: index) {
                releaseReplicaIndex(index)
            }
            guard case .sealed(let by, _, let time) = standing else { continue }
            guard
                standings.indices.dropFirst().allSatisfy({
                    !isLive(replicaAt: $0) || countersIncludeChange(contexts[$0], dot: by)
                })
                    || mutant == .retiresEarly
            else { continue }
            retireReplica(at: index, sealTime: time)
        }
        retireReplicasWhoseSealerIsRetired()
        if standings.count(where: { $0.isRetired }) >= retiredInUse + retiredMaximum {
            forgetUnusedReplicas()
        }
    }

    /// Retires each departed replica whose seal (the record of its last change) was written by a replica that is now retired.
    /// Version vectors omit retired replicas, so a peer could never show that it has seen such a seal.
    private mutating func retireReplicasWhoseSealerIsRetired() {
        for (index, standing) in standings.enumerated() {
            guard case .sealed(let by, _, let time) = standing, standings[by.replica].isRetired else {
                continue
            }
            markReplicaAsRetired(at: index, sealTime: time)
            // Start over, because the replica just retired may itself have recorded the last change of another departed replica.
            return retireReplicasWhoseSealerIsRetired()
        }
    }

    func countersIncludeChange(_ counters: [UInt64], dot: CompactChangeID) -> Bool {
        dot.replica < counters.count && counters[dot.replica] >= dot.counter
    }

    /// Retires a departed replica, which drops it from version vectors, and records that each live replica has seen all its
    /// changes. The same isn't recorded for other departed replicas. Their deltas may still be in flight, and may predate some of
    /// those changes.
    private mutating func retireReplica(at index: Int, sealTime time: HybridTimestamp) {
        markReplicaAsRetired(at: index, sealTime: time)
        for other in contexts.indices where isLive(replicaAt: other) {
            raiseSeenCounter(of: other, forOrigin: index, to: .max)
        }
    }

    /// Marks a departed replica as retired (dropped from version vectors), for example because another store reports that.
    /// Doesn't record that the live replicas have seen all its changes, because a live replica whose disk has lost data may lack
    /// some. Such a replica states what it has seen in its first delta.
    mutating func markReplicaAsRetired(at index: Int, sealTime time: HybridTimestamp) {
        standings[index] = .retired(time: time)
        lastSeal = max(lastSeal, time)
        log.dropRecords(ofOrigin: index, upTo: .max)
        closings[index] = nil
    }

    /// Forgets retired replicas if no stored value refers to their changes any more, and frees their indices. A retired replica
    /// is a departed one that version vectors already omit. An ID is kept if an earlier ID of its replica isn't retired yet. A
    /// replica's only known ID is also kept while any departed replica may return.
    mutating func forgetUnusedReplicas() {
        var isUsed = [Bool](repeating: false, count: seen.count)
        for entry in entries.entries { entry.value.forEachDot { isUsed[$0.replica] = true } }
        let isAnyoneExpected = standings.indices.contains { mayRejoin(replicaAt: $0) }
        for (index, standing) in standings.enumerated() where !isUsed[index] {
            guard case .retired(let time) = standing, !hasUnretiredEarlierEpoch(ofReplicaAt: index) else {
                continue
            }
            if !isAnyoneExpected || !hasNoOtherKnownEpoch(replicaAt: index) {
                forgetReplica(at: index, sealTime: time)
            }
        }
        // Remember how many retired (departed) replicas couldn't be forgotten yet. Scanning the whole store again is worthwhile
        // only after several more replicas are retired.
        retiredInUse = standings.count { $0.isRetired }
    }

    /// Returns whether every live peer has reported that it has received no changes from the replica at `index`.
    private func allLivePeersReportNoChanges(ofReplicaAt index: Int) -> Bool {
        standings.indices.dropFirst().allSatisfy { other in
            !isLive(replicaAt: other) || closings[other].map { ($0[index] ?? 0) == 0 } ?? false
        }
    }

    /// Returns whether the replica at `index` had an earlier ID (epoch) that hasn't been retired from version vectors yet.
    /// Forgetting the ID at `index` would make that earlier ID count as forgotten too.
    private func hasUnretiredEarlierEpoch(ofReplicaAt index: Int) -> Bool {
        let name = replicas.names[index]
        return standings.indices.contains {
            standings[$0].hasContext && replicas.names[$0].isEarlierEpoch(of: name)
        }
    }

    private mutating func forgetReplica(at index: Int, sealTime time: HybridTimestamp) {
        let name = replicas.names[index]
        releaseReplicaIndex(index)
        if replicas.names.contains(where: { $0.hash == name.hash }) {
            forgotten[name.hash] = max(forgotten[name.hash] ?? 0, name.epoch)
        } else {
            forgotten[name.hash] = nil
            removed.remove(name.hash)
            horizon = max(horizon, time)
        }
    }

    /// Removes the replica at `index` from the store's per-replica tables, so that the index can be reused.
    private mutating func releaseReplicaIndex(_ index: Int) {
        replicas.removeReplica(at: index)
        seen[index] = 0
        standings[index] = .free
        advancedReplicas.removeAll { $0 == index }
        contexts[index] = []
        for other in contexts.indices where index < contexts[other].count { contexts[other][index] = 0 }
        unsettled.resetSeenCounter(forReplicaIndex: index)
        absences.forgetReplica(at: index)
        closings[index] = nil
        for other in closings.keys { closings[other]?[index] = nil }
    }
}
