// Spreads those changes of a departed replica that were missed by its seal (the replicas' agreement on its last change).
//
// Theory of operation
//
//   A seal needs the agreement of every replica that the sealing replica knows. A replica that the sealer doesn't know yet may
//   hold more changes: the departed replica sent them only there, and then lost them. Version vectors omit retired replicas, so
//   they wouldn't show the difference.
//
//   The replica with the extra changes lacks the seal, and can't merge it. So that replica fetches the sealer's state, and finds
//   the difference in the state's header. The replica then reopens the seal: the departed replica counts as sealed by a new
//   change, `at` the previously agreed counter, which is now lower than the seen counter. Peers get the new change only by a
//   state transfer. The transfer tells them which changes are new to them, even if they have forgotten the departed replica's
//   id. The id is retired again once all replicas have seen the new change.
//
//   Each replica that learns of a reopened seal requires a state transfer too, because it may have removed values that the
//   others have just imported.
//
//   If the sender of a state has forgotten the departed replica's id, it has also forgotten the agreed counter. A value that the
//   sender lacks was then either deleted or never seen. The value was deleted if a replica that took part in the seal is known
//   to have had it (`participants`). Otherwise the value is kept, and reported.

import Primitives

/// Values that a merge has kept although the other replicas may have deleted them.
package struct PossiblyDeletedValues: Equatable, Sendable {
    /// The departed replica that wrote the values.
    let origin: ReplicaID
    let keyCount: Int
    /// The first few affected keys, in sorted order.
    let keys: [ByteString]
}

/// The result of comparing this store's seals (agreements on a departed replica's last change) with those of an imported state.
struct SealComparisonResult {
    /// The new lifecycle state of each replica whose seal is reopened, by replica index. This state overrides both this store's
    /// and the imported one.
    var reopened: [Int: ReplicaLifecycle] = [:]
    /// The indices of the departed replicas for which this store knows only a lower bound of the last change counter that their
    /// seal agreed on.
    var doubtful: [Int] = []
    /// Whether peers must fetch this store's whole state. The merged state may have changes that appear in no log and no version
    /// vector, so peers wouldn't get them otherwise.
    var requiresTransfer: Bool = false
}

extension ReplicaLifecycle {
    /// Whether this store had forgotten the replica, and registered it again because a delta or an imported state mentioned it.
    /// The counter stored for such a replica isn't the last counter that its seal agreed on.
    var wasForgottenEarlier: Bool { self == .recalled }

    static let recalled: ReplicaLifecycle = .retired(time: HybridTimestamp(raw: 0))

    /// Returns the counter of the replica's last change as agreed by its seal, and the seal's time. Returns nil if no seal is known.
    ///
    /// - Parameter seen: the highest counter that the store has seen from the replica.
    func agreedLastCounterAndSealTime(seenCounter seen: UInt64) -> (counter: UInt64, time: HybridTimestamp)? {
        switch self {
        case .sealed(_, let counter, let time): (counter, time)
        // If `seen` is zero, an imported state has just introduced the replica. No seal has a counter of zero.
        case .retired(let time): wasForgottenEarlier || seen == 0 ? nil : (seen, time)
        case .live, .left, .free: nil
        }
    }
}

extension ReplicatedStore {
    /// Returns a departed replica for which this store and the delta's author disagree on which change was the last. Returns nil
    /// if there is none.
    func replicaWithDisputedLastChange(in delta: Delta) -> ReplicaID? {
        for operation in delta.operations {
            guard case .seal(let dot) = operation.action, let index = replicas.position(of: dot.replica),
                seen[index] > dot.counter
            else { continue }
            if !standings[index].isRetired || !isRestoring && !standings[index].wasForgottenEarlier {
                return dot.replica
            }
        }
        // Skip the remaining check while restoring from the durable log, because that log has only deltas that this store has
        // already merged once.
        guard !isRestoring else { return nil }
        return delta.dependencies.entries.first { entry in
            guard let index = replicas.position(of: entry.replica) else { return false }
            return seen[index] < entry.counter
                && standings[index].agreedLastCounterAndSealTime(seenCounter: seen[index]) != nil
        }?.replica
    }

    /// Returns a replica whose seal may have missed changes, or nil if there is none. This store has sealed such a replica, but
    /// the digest's sender has seen more of the replica's changes, and doesn't list the seal.
    func replicaWithChangesBeyondSeal(in digest: GossipMessage.Digest) -> ReplicaID? {
        digest.version.entries.first { entry in
            hasFinalChanges(ofDepartedReplica: entry.replica)
                && lastSeenCounter(of: entry.replica) < entry.counter
                && !digest.seals.contains { $0.replica == entry.replica }
        }?.replica
    }

    /// Compares this store's seals with those of an imported state, before that state is merged.
    ///
    /// - Parameter theirs: the sender's seen counters. For each replica that the sender has forgotten, the counter is replaced by
    ///   an estimate.
    func compareSeals(
        withImported head: StateStreamDecoder.Header, replicaIndices positions: [Int],
        senderCounters theirs: inout [UInt64]
    )
        -> SealComparisonResult
    {
        var review = SealComparisonResult()
        var rows: [Int: Int] = [:]
        for (row, index) in positions.enumerated() where index != 0 { rows[index] = row }
        for index in standings.indices.dropFirst() where standings[index] != .free {
            if let row = rows[index], !head.standings[row].wasForgottenEarlier {
                reconcileSeal(
                    ofReplicaAt: index, withSenderRow: row, in: head, replicaIndices: positions,
                    result: &review)
            } else if standings[index].hasContext,
                rows[index] != nil || head.senderHasDroppedRetiredReplica(replicas.names[index])
            {
                theirs[index] = estimateSenderCounter(forReplicaAt: index, forgottenBy: head, result: &review)
            }
        }
        return review
    }

    /// Compares this store's seal of one replica with the sender's, and reopens the seal if they disagree. Both stores must know
    /// the replica.
    private func reconcileSeal(
        ofReplicaAt index: Int, withSenderRow row: Int, in head: StateStreamDecoder.Header,
        replicaIndices positions: [Int],
        result review: inout SealComparisonResult
    ) {
        let own = standings[index].agreedLastCounterAndSealTime(seenCounter: seen[index])
        let other = head.standings[row].agreedLastCounterAndSealTime(seenCounter: head.seen[row])
        if let other, head.seen[row] < seen[index], !standings[index].wasForgottenEarlier {
            if case .sealed(let by, let counter, _) = standings[index], counter < seen[index],
                !head.hasSeen(replicas.globalDot(by))
            {
                // Keep this store's lifecycle state for the replica. The seal is already reopened here, and the sender hasn't
                // learned of that yet.
                review.reopened[index] = standings[index]
            } else {
                reopenSeal(
                    ofReplicaAt: index, agreedCounter: min(other.counter, own?.counter ?? .max),
                    time: other.time, result: &review)
            }
        } else if case .sealed(let by, let counter, let time) = head.standings[row], counter < head.seen[row]
        {
            let isKnown: Bool = hasSeenChangeWithID(Dot(head.replicas[by.replica], by.counter))
            guard !isKnown else { return }
            let dot = CompactChangeID(positions[by.replica], by.counter)
            review.reopened[index] = .sealed(by: dot, at: counter, time: time)
            review.requiresTransfer = true
        } else if let own, seen[index] < head.seen[row] {
            reopenSeal(ofReplicaAt: index, agreedCounter: own.counter, time: own.time, result: &review)
        }
    }

    /// Estimates how many changes of the replica at `index` the imported state's sender had seen before it forgot that replica.
    private func estimateSenderCounter(
        forReplicaAt index: Int, forgottenBy head: StateStreamDecoder.Header,
        result review: inout SealComparisonResult
    ) -> UInt64 {
        if case .sealed(let by, let counter, _) = standings[index] {
            if head.hasSeen(replicas.globalDot(by)) { return seen[index] }
            if counter < seen[index] {
                review.reopened[index] = standings[index]
                return counter
            }
        }
        guard seen[index] > 0 else { return 0 }
        // Make peers fetch the whole state. Even if no value written by the departed replica remains, that replica's changes may
        // have removed values that the sender still has.
        review.requiresTransfer = true
        let participants: Set<UInt64> = hashesOfReplicasKnownAtSeal(of: replicas.names[index], in: head)
        if participants.contains(replica.hash) { return seen[index] }
        var known: UInt64 = 0
        for (other, name) in replicas.names.enumerated()
        where other != index && participants.contains(name.hash) && index < contexts[other].count {
            known = max(known, contexts[other][index])
        }
        guard known < seen[index] else { return seen[index] }
        reopenSeal(ofReplicaAt: index, agreedCounter: known, time: head.lastSeal, result: &review)
        review.doubtful.append(index)
        return known
    }

    /// Returns the ID hashes of the replicas that the sender's replica group knew when the group sealed `departed`. The seal
    /// covers every change by `departed` that one of these replicas had.
    private func hashesOfReplicasKnownAtSeal(of departed: ReplicaID, in head: StateStreamDecoder.Header)
        -> Set<
            UInt64
        >
    {
        var hashes: Set<UInt64> = [head.replicas[0].hash]
        // Include the local replica if the sender's group has retired one of its earlier IDs (a lower epoch), after a clean
        // shutdown or before a disk rollback.
        for (index, name) in replicas.names.enumerated()
        where standings[index] == .left && name.isEarlierEpoch(of: replica) && head.hasRetiredReplica(name) {
            hashes.insert(replica.hash)
        }
        // `successor` is the departed replica under a later ID (its next epoch). Include each replica that has seen more changes
        // by `successor` than this store has. Such a replica was connected to the replica that made the seal.
        for (column, successor) in head.replicas.enumerated()
        where departed.isEarlierEpoch(of: successor) && !hasFinalChanges(ofDepartedReplica: successor) {
            for (row, context) in head.contexts.enumerated()
            where column < context.count && context[column] > lastSeenCounter(of: successor) {
                hashes.insert(head.replicas[row].hash)
            }
        }
        return hashes
    }

    /// Records in `review` that the replica is sealed again, by this store's next change. `forcePeersToFetchFullState` writes that change
    /// later.
    private func reopenSeal(
        ofReplicaAt index: Int, agreedCounter counter: UInt64, time: HybridTimestamp,
        result review: inout SealComparisonResult
    ) {
        review.reopened[index] = .sealed(by: CompactChangeID(0, seen[0] + 1), at: counter, time: time)
        review.requiresTransfer = true
    }

    /// For each replica whose seal is reopened, caps the causal contexts (what each replica is known to have seen) at this
    /// store's seen counter. Call this before the counters advance.
    ///
    /// Retiring a replica declared that all replicas had seen all its changes. That declaration must not extend to the changes
    /// that the seal missed. Otherwise a removal would delete values that the removing replica never had.
    mutating func capCausalContexts(forReopenedSealsIn review: SealComparisonResult) {
        for index in review.reopened.keys {
            for other in contexts.indices where index < contexts[other].count {
                contexts[other][index] = min(contexts[other][index], seen[index])
            }
        }
    }

    /// Stores the lifecycle states of the replicas whose seals are reopened. Call this after adopting the sender's lifecycle
    /// states, and before making any other change.
    mutating func applyReopenedSeals(from review: SealComparisonResult, at now: Now) {
        for (index, standing) in review.reopened {
            standings[index] = standing
            log.dropRecords(ofOrigin: index, upTo: .max)
        }
        if review.requiresTransfer { forcePeersToFetchFullState(at: now) }
    }

    /// Writes a no-op change and drops this replica's records from the log, so that peers can get the change only by fetching the
    /// whole state.
    private mutating func forcePeersToFetchFullState(at now: Now) {
        if let delta = writeNoOp(at: now) { joined.append(delta.encoded()) }
        log.dropRecords(ofOrigin: 0, upTo: .max)
    }

    /// Returns, for each of these replicas, the keys that still hold its changes. Replicas without such keys are omitted.
    func possiblyDeletedValues(writtenBy indices: [Int]) -> [PossiblyDeletedValues] {
        indices.compactMap { index in
            var keys: [ByteString] = []
            for entry in entries.entries {
                var hasValue: Bool = false
                entry.value.forEachDot { hasValue = hasValue || $0.replica == index }
                if hasValue { keys.append(entry.key) }
            }
            guard !keys.isEmpty else { return nil }
            let first = Array(keys.sorted().prefix(Limits.doubtfulKeysNamed))
            return PossiblyDeletedValues(origin: replicas.names[index], keyCount: keys.count, keys: first)
        }
    }
}

extension StateStreamDecoder.Header {
    fileprivate func hasRetiredReplica(_ name: ReplicaID) -> Bool {
        replicas.firstIndex(of: name).map { standings[$0].isRetired } ?? senderHasDroppedRetiredReplica(name)
    }

    fileprivate func hasSeen(_ dot: Dot) -> Bool {
        hasRetiredReplica(dot.replica)
            || replicas.firstIndex(of: dot.replica).map { seen[$0] >= dot.counter } ?? false
    }
}

extension Limits {
    /// The maximum number of keys that are listed in the warning about possibly deleted values.
    static let doubtfulKeysNamed: Int = 10
}
