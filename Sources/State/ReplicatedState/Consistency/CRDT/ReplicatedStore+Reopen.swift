// Spreads the changes of a departed replica that its seal has missed.
//
// Theory of operation
//
//   A seal needs the agreement of every replica that the sealer knows. A replica that it doesn't know yet may hold more: changes
//   that their origin has sent only there, and then lost. Versions omit retired replicas, so they wouldn't show the difference.
//
//   Such a replica lacks the seal, and can't join it. So it fetches the sealer's state, and finds the difference in the head. It
//   then reopens the seal: the departed replica counts as sealed by a new change, `at` the counter that was agreed before, which
//   is now lower than the counter that is seen. Peers get the new change only by a state transfer. That tells them which changes
//   are new to them, even if they have forgotten the name. The name is retired again once all have seen the new change.
//
//   Each replica that learns of this requires a transfer too, since it may have removed values that the others have just taken.
//
//   A sender that has forgotten the name has also forgotten the agreed counter. A value that it lacks was then either deleted or
//   never seen. It was deleted if a replica that took part in the seal is known to have had it (`participants`). Otherwise
//   the value is kept, and reported.

import Primitives

/// Values that a merge has kept although the other replicas may have deleted them.
package struct DoubtfulValues: Equatable, Sendable {
    /// The departed replica that wrote the values.
    let origin: ReplicaID
    let keyCount: Int
    /// The first of the keys, in order.
    let keys: [ByteString]
}

/// The differences between the seals of this store and those of an imported state.
struct SealReview {
    /// The lifecycles that replace those of both sides, by replica index.
    var reopened: [Int: ReplicaLifecycle] = [:]
    /// The indices of the replicas whose agreed counter is only a lower bound.
    var doubtful: [Int] = []
    /// The merged state may have changes that no log holds and no version shows.
    var requiresTransfer: Bool = false
}

extension ReplicaLifecycle {
    /// Whether the name had been forgotten and has only been mentioned again, so that its counter isn't the agreed one.
    var isRecalled: Bool { self == .recalled }

    static let recalled: ReplicaLifecycle = .retired(time: HybridTime(raw: 0))

    /// The counter that was agreed and the time of that seal, given the counter that is seen; nil if no seal is known.
    func end(seen: UInt64) -> (counter: UInt64, time: HybridTime)? {
        switch self {
        case .sealed(_, let counter, let time): (counter, time)
        // A name that an import has just introduced has no changes here yet, and no seal has a counter of zero.
        case .retired(let time): isRecalled || seen == 0 ? nil : (seen, time)
        case .live, .left, .free: nil
        }
    }
}

extension ReplicatedStore {
    /// A replica about whose last change the delta's origin and this store disagree.
    func disputedEnd(in delta: Delta) -> ReplicaID? {
        for operation in delta.operations {
            guard case .seal(let dot) = operation.action, let index = replicas.position(of: dot.replica),
                seen[index] > dot.counter
            else { continue }
            if !standings[index].isRetired || !isRestoring && !standings[index].isRecalled {
                return dot.replica
            }
        }
        // The durable log has only deltas that were joined before.
        guard !isRestoring else { return nil }
        return delta.dependencies.entries.first { entry in
            guard let index = replicas.position(of: entry.replica) else { return false }
            return seen[index] < entry.counter && standings[index].end(seen: seen[index]) != nil
        }?.replica
    }

    /// A replica whose seal the digest's sender lacks, and of which it may have more changes than that seal covers.
    func missedSeal(in digest: GossipMessage.Digest) -> ReplicaID? {
        digest.version.entries.first { entry in
            hasAll(of: entry.replica) && counter(of: entry.replica) < entry.counter
                && !digest.seals.contains { $0.replica == entry.replica }
        }?.replica
    }

    /// Compares the seals before a merge.
    ///
    /// - Parameter theirs: the sender's counters, which are corrected for the replicas that it has forgotten.
    func reviewSeals(of head: StateImport.Head, _ positions: [Int], _ theirs: inout [UInt64]) -> SealReview {
        var review = SealReview()
        var rows: [Int: Int] = [:]
        for (row, index) in positions.enumerated() where index != 0 { rows[index] = row }
        for index in standings.indices.dropFirst() where standings[index] != .free {
            if let row = rows[index], !head.standings[row].isRecalled {
                compareEnds(of: index, with: row, of: head, positions, &review)
            } else if standings[index].hasContext,
                rows[index] != nil || head.hasForgotten(replicas.names[index])
            {
                theirs[index] = estimateEnd(of: index, forgottenBy: head, &review)
            }
        }
        return review
    }

    /// Reviews a replica that both sides know.
    private func compareEnds(
        of index: Int, with row: Int, of head: StateImport.Head, _ positions: [Int],
        _ review: inout SealReview
    ) {
        let own = standings[index].end(seen: seen[index])
        let other = head.standings[row].end(seen: head.seen[row])
        if let other, head.seen[row] < seen[index], !standings[index].isRecalled {
            if case .sealed(let by, let counter, _) = standings[index], counter < seen[index],
                !head.hasSeen(replicas.dot(by))
            {
                // The seal is already reopened, and the sender has yet to learn of that.
                review.reopened[index] = standings[index]
            } else {
                reopen(index, at: min(other.counter, own?.counter ?? .max), other.time, &review)
            }
        } else if case .sealed(let by, let counter, let time) = head.standings[row], counter < head.seen[row]
        {
            let isKnown: Bool = hasSeen(Dot(head.replicas[by.replica], by.counter))
            guard !isKnown else { return }
            let dot = LocalDot(positions[by.replica], by.counter)
            review.reopened[index] = .sealed(by: dot, at: counter, time: time)
            review.requiresTransfer = true
        } else if let own, seen[index] < head.seen[row] {
            reopen(index, at: own.counter, own.time, &review)
        }
    }

    /// - Returns: The number of the replica's changes that the sender, which has forgotten it, counts as having seen.
    private func estimateEnd(
        of index: Int, forgottenBy head: StateImport.Head, _ review: inout SealReview
    ) -> UInt64 {
        if case .sealed(let by, let counter, _) = standings[index] {
            if head.hasSeen(replicas.dot(by)) { return seen[index] }
            if counter < seen[index] {
                review.reopened[index] = standings[index]
                return counter
            }
        }
        guard seen[index] > 0 else { return 0 }
        // Even changes that have left no value may have removed values that the sender still has.
        review.requiresTransfer = true
        let participants: Set<UInt64> = participants(inSealOf: replicas.names[index], head)
        if participants.contains(replica.hash) { return seen[index] }
        var known: UInt64 = 0
        for (other, name) in replicas.names.enumerated()
        where other != index && participants.contains(name.hash) && index < contexts[other].count {
            known = max(known, contexts[other][index])
        }
        guard known < seen[index] else { return seen[index] }
        reopen(index, at: known, head.lastSeal, &review)
        review.doubtful.append(index)
        return known
    }

    /// The hashes of replicas that the sender's group knew when it sealed `departed`. That seal covers all that they had.
    private func participants(inSealOf departed: ReplicaID, _ head: StateImport.Head) -> Set<UInt64> {
        var hashes: Set<UInt64> = [head.replicas[0].hash]
        // The group has retired an earlier epoch of this replica without its help, after a farewell or before a rollback.
        for (index, name) in replicas.names.enumerated()
        where standings[index] == .left && name.isSucceeded(by: replica) && head.hasRetired(name) {
            hashes.insert(replica.hash)
        }
        // A replica that has followed a successor further than this store has was on the sealer's side.
        for (column, successor) in head.replicas.enumerated()
        where departed.isSucceeded(by: successor) && !hasAll(of: successor) {
            for (row, context) in head.contexts.enumerated()
            where column < context.count && context[column] > counter(of: successor) {
                hashes.insert(head.replicas[row].hash)
            }
        }
        return hashes
    }

    /// Seals a replica by the next local change, which `requireTransfer` writes.
    private func reopen(_ index: Int, at counter: UInt64, _ time: HybridTime, _ review: inout SealReview) {
        review.reopened[index] = .sealed(by: LocalDot(0, seen[0] + 1), at: counter, time: time)
        review.requiresTransfer = true
    }

    /// Runs before the counters advance. Retiring had declared that all replicas have seen everything, which must not extend to
    /// the missed changes: a removal would otherwise take values that its origin never had.
    mutating func limitContexts(_ review: SealReview) {
        for index in review.reopened.keys {
            for other in contexts.indices where index < contexts[other].count {
                contexts[other][index] = min(contexts[other][index], seen[index])
            }
        }
    }

    /// Runs after the sender's lifecycles are adopted, and before any other change.
    mutating func finishReview(_ review: SealReview, at now: Now) {
        for (index, standing) in review.reopened {
            standings[index] = standing
            log.drop(of: index, upTo: .max)
        }
        if review.requiresTransfer { requireTransfer(at: now) }
    }

    /// Writes a change that peers can get only by a state transfer.
    private mutating func requireTransfer(at now: Now) {
        if let delta = announce(at: now) { joined.append(delta.encoded()) }
        log.drop(of: 0, upTo: .max)
    }

    /// The keys that still have values of these replicas after a merge with a state that had none.
    func doubtfulValues(of indices: [Int]) -> [DoubtfulValues] {
        indices.compactMap { index in
            var keys: [ByteString] = []
            for entry in entries.entries {
                var hasValue: Bool = false
                entry.value.forEachDot { hasValue = hasValue || $0.replica == index }
                if hasValue { keys.append(entry.key) }
            }
            guard !keys.isEmpty else { return nil }
            let first = Array(keys.sorted().prefix(Limits.doubtfulKeysNamed))
            return DoubtfulValues(origin: replicas.names[index], keyCount: keys.count, keys: first)
        }
    }
}

extension StateImport.Head {
    fileprivate func hasRetired(_ name: ReplicaID) -> Bool {
        replicas.firstIndex(of: name).map { standings[$0].isRetired } ?? hasForgotten(name)
    }

    fileprivate func hasSeen(_ dot: Dot) -> Bool {
        hasRetired(dot.replica)
            || replicas.firstIndex(of: dot.replica).map { seen[$0] >= dot.counter } ?? false
    }
}

extension Limits {
    /// The keys that the warning about doubtful values names.
    static let doubtfulKeysNamed: Int = 10
}
