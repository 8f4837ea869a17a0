// Spreads the changes of a departed replica that its seal (the agreement on its last change) has missed.
//
// Theory of operation
//
//   A seal needs the agreement of every replica that the sealer knows. A replica that it doesn't know yet may hold more: changes
//   that their origin has sent only there, and then lost. Version vectors omit retired replicas, so they wouldn't show the
//   difference.
//
//   Such a replica lacks the seal, and can't join it. So it fetches the sealer's state, and finds the difference in the state's
//   header. It then reopens the seal: the departed replica counts as sealed by a new change, `at` the previously agreed counter,
//   which is now lower than the seen counter. Peers get the new change only by a state transfer. That tells them which changes
//   are new to them, even if they have forgotten the departed replica's id. The id is retired again once all have seen the new
//   change.
//
//   Each replica that learns of this requires a transfer too, because it may have removed values that the others have just imported.
//
//   A sender that has forgotten the id has also forgotten the agreed counter. A value that it lacks was then either deleted or
//   never seen. It was deleted if a replica that took part in the seal is known to have had it (`participants`). Otherwise the
//   value is kept, and reported.

import Primitives

/// Values that a merge has kept although the other replicas may have deleted them.
package struct PossiblyDeletedValues: Equatable, Sendable {
    /// The departed replica that wrote the values.
    let origin: ReplicaID
    let keyCount: Int
    /// The first few affected keys, in sorted order.
    let keys: [ByteString]
}

/// The differences between the seals of this store and those of an imported state.
struct SealDifferences {
    /// The lifecycle states of the replicas whose seals are reopened, by replica index. They replace those of both sides.
    var reopened: [Int: ReplicaLifecycle] = [:]
    /// The indices of the replicas whose agreed last counter is known only as a lower bound.
    var doubtful: [Int] = []
    /// Whether peers need a state transfer, because the merged state may have changes that no log holds and no version vector shows.
    var requiresTransfer: Bool = false
}

extension ReplicaLifecycle {
    /// Whether this store had forgotten the replica, and registered it again because a delta or an import mentioned it. The
    /// replica's counter is then not its agreed last counter.
    var wasForgottenEarlier: Bool { self == .recalled }

    static let recalled: ReplicaLifecycle = .retired(time: HybridTimestamp(raw: 0))

    /// Returns the replica's agreed last counter and the time of its seal, given its seen counter, or nil if no seal is known.
    func sealedLastCounter(seenCounter seen: UInt64) -> (counter: UInt64, time: HybridTimestamp)? {
        switch self {
        case .sealed(_, let counter, let time): (counter, time)
        // A seen counter of zero means that an import has just introduced the replica. No seal has that counter.
        case .retired(let time): wasForgottenEarlier || seen == 0 ? nil : (seen, time)
        case .live, .left, .free: nil
        }
    }
}

extension ReplicatedStore {
    /// Returns a departed replica about whose last change the delta's origin and this store disagree, if there is one.
    func replicaWithDisputedSeal(in delta: Delta) -> ReplicaID? {
        for operation in delta.operations {
            guard case .seal(let dot) = operation.action, let index = replicas.position(of: dot.replica),
                seen[index] > dot.counter
            else { continue }
            if !standings[index].isRetired || !isRestoring && !standings[index].wasForgottenEarlier {
                return dot.replica
            }
        }
        // Skip the remaining check while restoring, because the durable log has only deltas that were joined before.
        guard !isRestoring else { return nil }
        return delta.dependencies.entries.first { entry in
            guard let index = replicas.position(of: entry.replica) else { return false }
            return seen[index] < entry.counter
                && standings[index].sealedLastCounter(seenCounter: seen[index]) != nil
        }?.replica
    }

    /// Returns a sealed replica of which the digest's sender has more changes than this store, and whose seal the digest doesn't
    /// list. Returns nil if there is none.
    func replicaWithMissedSeal(in digest: GossipMessage.Digest) -> ReplicaID? {
        digest.version.entries.first { entry in
            hasAllChanges(of: entry.replica) && lastSeenCounter(of: entry.replica) < entry.counter
                && !digest.seals.contains { $0.replica == entry.replica }
        }?.replica
    }

    /// Compares this store's seals with those of an imported state, before merging it.
    ///
    /// - Parameter theirs: the sender's counters, which are corrected for the replicas that it has forgotten.
    func compareSeals(of head: StateStreamDecoder.Header, _ positions: [Int], _ theirs: inout [UInt64])
        -> SealDifferences
    {
        var review = SealDifferences()
        var rows: [Int: Int] = [:]
        for (row, index) in positions.enumerated() where index != 0 { rows[index] = row }
        for index in standings.indices.dropFirst() where standings[index] != .free {
            if let row = rows[index], !head.standings[row].wasForgottenEarlier {
                compareReplicaSeals(of: index, with: row, of: head, positions, &review)
            } else if standings[index].hasContext,
                rows[index] != nil || head.hasForgotten(replicas.names[index])
            {
                theirs[index] = estimateLastSeenCounter(of: index, forgottenBy: head, &review)
            }
        }
        return review
    }

    /// Compares both sides' seals of a replica that both know, and reopens the seal if they disagree.
    private func compareReplicaSeals(
        of index: Int, with row: Int, of head: StateStreamDecoder.Header, _ positions: [Int],
        _ review: inout SealDifferences
    ) {
        let own = standings[index].sealedLastCounter(seenCounter: seen[index])
        let other = head.standings[row].sealedLastCounter(seenCounter: head.seen[row])
        if let other, head.seen[row] < seen[index], !standings[index].wasForgottenEarlier {
            if case .sealed(let by, let counter, _) = standings[index], counter < seen[index],
                !head.hasSeen(replicas.globalDot(by))
            {
                // Keep the local state, because the seal is already reopened and the sender hasn't learned of that yet.
                review.reopened[index] = standings[index]
            } else {
                reopenSeal(index, at: min(other.counter, own?.counter ?? .max), other.time, &review)
            }
        } else if case .sealed(let by, let counter, let time) = head.standings[row], counter < head.seen[row]
        {
            let isKnown: Bool = hasSeen(Dot(head.replicas[by.replica], by.counter))
            guard !isKnown else { return }
            let dot = LocalDot(positions[by.replica], by.counter)
            review.reopened[index] = .sealed(by: dot, at: counter, time: time)
            review.requiresTransfer = true
        } else if let own, seen[index] < head.seen[row] {
            reopenSeal(index, at: own.counter, own.time, &review)
        }
    }

    /// Estimates how many of a replica's changes the sender had seen before it forgot that replica.
    private func estimateLastSeenCounter(
        of index: Int, forgottenBy head: StateStreamDecoder.Header, _ review: inout SealDifferences
    ) -> UInt64 {
        if case .sealed(let by, let counter, _) = standings[index] {
            if head.hasSeen(replicas.globalDot(by)) { return seen[index] }
            if counter < seen[index] {
                review.reopened[index] = standings[index]
                return counter
            }
        }
        guard seen[index] > 0 else { return 0 }
        // Require a state transfer. Even if the departed replica's changes have left no value, they may have removed values that
        // the sender still has.
        review.requiresTransfer = true
        let participants: Set<UInt64> = sealParticipantHashes(for: replicas.names[index], in: head)
        if participants.contains(replica.hash) { return seen[index] }
        var known: UInt64 = 0
        for (other, name) in replicas.names.enumerated()
        where other != index && participants.contains(name.hash) && index < contexts[other].count {
            known = max(known, contexts[other][index])
        }
        guard known < seen[index] else { return seen[index] }
        reopenSeal(index, at: known, head.lastSeal, &review)
        review.doubtful.append(index)
        return known
    }

    /// Returns the hashes of the replicas that the sender's group knew when it sealed `departed`. The seal covers all changes of
    /// `departed` that these replicas had.
    private func sealParticipantHashes(for departed: ReplicaID, in head: StateStreamDecoder.Header) -> Set<
        UInt64
    > {
        var hashes: Set<UInt64> = [head.replicas[0].hash]
        // Include this replica if the sender's group has retired an earlier epoch of it, after a clean shutdown or before a disk
        // rollback.
        for (index, name) in replicas.names.enumerated()
        where standings[index] == .left && name.isEarlierEpoch(of: replica) && head.hasRetired(name) {
            hashes.insert(replica.hash)
        }
        // Include each replica that has seen more changes of the departed replica's next epoch than this store has. Such a
        // replica was connected to the sealer.
        for (column, successor) in head.replicas.enumerated()
        where departed.isEarlierEpoch(of: successor) && !hasAllChanges(of: successor) {
            for (row, context) in head.contexts.enumerated()
            where column < context.count && context[column] > lastSeenCounter(of: successor) {
                hashes.insert(head.replicas[row].hash)
            }
        }
        return hashes
    }

    /// Marks a replica as sealed by the next local change, which `forceStateTransfer` writes.
    private func reopenSeal(
        _ index: Int, at counter: UInt64, _ time: HybridTimestamp, _ review: inout SealDifferences
    ) {
        review.reopened[index] = .sealed(by: LocalDot(0, seen[0] + 1), at: counter, time: time)
        review.requiresTransfer = true
    }

    /// Caps the causal contexts for the replicas whose seals are reopened. Call this before the counters advance.
    ///
    /// Retiring a replica declared that all replicas had seen all its changes. That must not extend to the changes that the seal
    /// missed, or a removal would delete values that its origin never had.
    mutating func capContextsOfReopenedSeals(_ review: SealDifferences) {
        for index in review.reopened.keys {
            for other in contexts.indices where index < contexts[other].count {
                contexts[other][index] = min(contexts[other][index], seen[index])
            }
        }
    }

    /// Applies the reopened seals. Call it after the sender's lifecycle states are adopted, and before any other change.
    mutating func applyReopenedSeals(_ review: SealDifferences, at now: Now) {
        for (index, standing) in review.reopened {
            standings[index] = standing
            log.dropRecords(ofOrigin: index, upTo: .max)
        }
        if review.requiresTransfer { forceStateTransfer(at: now) }
    }

    /// Writes a change that peers can get only by a state transfer.
    private mutating func forceStateTransfer(at now: Now) {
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
    fileprivate func hasRetired(_ name: ReplicaID) -> Bool {
        replicas.firstIndex(of: name).map { standings[$0].isRetired } ?? hasForgotten(name)
    }

    fileprivate func hasSeen(_ dot: Dot) -> Bool {
        hasRetired(dot.replica)
            || replicas.firstIndex(of: dot.replica).map { seen[$0] >= dot.counter } ?? false
    }
}

extension Limits {
    /// The maximum number of keys that are listed in the warning about possibly deleted values.
    static let doubtfulKeysNamed: Int = 10
}
