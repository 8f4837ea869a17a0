// Spreads changes by a departed replica that turn up after its seal. A seal is the other replicas' agreement on which change was
// the departed replica's last.
//
// Theory of operation
//
//   The replica that writes a seal (the sealer) needs the agreement of every replica that it knows. A replica that the sealer
//   doesn't know yet may hold more changes: the departed replica sent them only there, and then lost them. Version vectors
//   wouldn't show the difference, because a departed replica is removed from them (retired) once all live replicas have seen its
//   seal.
//
//   The replica with the extra changes lacks the seal, and can't merge it. So that replica fetches the sealer's state, and finds
//   the difference in the state's header. The replica then reopens the seal: it writes a new change that counts as the seal from
//   then on. The new seal's `at` is the previously agreed counter, which is now lower than the highest counter seen. Peers get
//   the new change only by fetching the whole state. That transfer tells them which changes are new to them, even if they have
//   forgotten the departed replica's id. The id is retired again once all replicas have seen the new change.
//
//   Each replica that learns of a reopened seal makes its peers fetch its whole state too, because it may have removed values
//   that they have just imported.
//
//   If the sender of a state has forgotten the departed replica's id, it has also forgotten the agreed counter. A value that the
//   sender lacks was then either deleted or never seen. The value was deleted if a replica that took part in the seal is known to
//   have had it (`participants`). Otherwise the value is kept, and reported.

import Primitives

/// Values from a departed replica that this store kept when it merged another replica's state, although the other replicas may
/// have deleted them.
package struct PossiblyDeletedValues: Equatable, Sendable {
    /// The departed replica that wrote the values.
    let origin: ReplicaID
    let keyCount: Int
    /// The first few affected keys, in sorted order.
    let keys: [ByteString]
}

/// The result of checking whether this store and an imported state agree on the last change of each departed replica.
struct SealComparisonResult {
    /// The new lifecycle state of each departed replica that wrote more changes than had been agreed, by replica index. The new
    /// state overrides both this store's and the imported one.
    var reopened: [Int: ReplicaLifecycle] = [:]
    /// The indices of the departed replicas whose agreed last change is uncertain. This store knows only a lower bound for that
    /// change's counter.
    var doubtful: [Int] = []
    /// Whether peers must fetch this store's whole state. After the merge, the store may have changes that peers can't get
    /// otherwise, because no log or version vector lists them.
    var requiresTransfer: Bool = false
}

extension ReplicaLifecycle {
    /// Whether the departed replica's ID had already been dropped, by this store or by the sender of an imported state. For
    /// example, this store adds a dropped ID again if a delta mentions it. If so, the stored counter may not be that of the
    /// replica's agreed last change.
    var wasForgottenEarlier: Bool { self == .recalled }

    static let recalled: ReplicaLifecycle = .retired(time: HybridTimestamp(raw: 0))

    /// Returns the counter of the change that the other replicas agreed was this departed replica's last, and the time of that
    /// agreement. Returns nil if no such agreement is known.
    ///
    /// - Parameter seen: the highest counter that the store has seen from the replica.
    func agreedLastCounterAndSealTime(seenCounter seen: UInt64) -> (counter: UInt64, time: HybridTimestamp)? {
        switch self {
        case .sealed(_, let counter, let time): (counter, time)
        // A `seen` of zero means that the store has just learned of the replica from an imported state. Replicas don't agree on a
        // last change for a replica that made no changes.
        case .retired(let time): wasForgottenEarlier || seen == 0 ? nil : (seen, time)
        case .live, .left, .free: nil
        }
    }
}

extension ReplicatedStore {
    /// Checks whether this store and the delta's author disagree on the last change of a departed replica. Returns that replica,
    /// or nil if there is no disagreement.
    func replicaWithDisputedLastChange(in delta: Delta) -> ReplicaID? {
        for operation in delta.operations {
            guard case .seal(let dot) = operation.action, let index = replicas.position(of: dot.replica),
                seen[index] > dot.counter
            else { continue }
            if !standings[index].isRetired || !isRestoring && !standings[index].wasForgottenEarlier {
                return dot.replica
            }
        }
        // Skip the check of the delta's dependencies while replaying the log from disk. This store has already merged each delta
        // in that log once.
        guard !isRestoring else { return nil }
        return delta.dependencies.entries.first { entry in
            guard let index = replicas.position(of: entry.replica) else { return false }
            return seen[index] < entry.counter
                && standings[index].agreedLastCounterAndSealTime(seenCounter: seen[index]) != nil
        }?.replica
    }

    /// Returns a departed replica that may have written more changes than had been agreed, or nil if there is none. Such a
    /// replica has an agreed last change in this store, but the peer's `digest` shows later changes, and doesn't list the
    /// agreement.
    func replicaWithChangesBeyondSeal(in digest: GossipMessage.Digest) -> ReplicaID? {
        digest.version.entries.first { entry in
            hasFinalChanges(ofDepartedReplica: entry.replica)
                && lastSeenCounter(of: entry.replica) < entry.counter
                && !digest.seals.contains { $0.replica == entry.replica }
        }?.replica
    }

    /// Checks whether this store and an imported state agree on the last change of each departed replica. Called before the state
    /// is merged.
    ///
    /// - Parameter theirs: the highest change counter that the state's sender has seen from each replica. If the sender has
    ///   forgotten a replica, its counter is replaced by an estimate.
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

    /// Checks whether this store and the state's sender agree on one departed replica's last change. If they don't, reopens the
    /// seal (the recorded agreement on that change). Both stores must know the replica.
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
                // Keep this store's lifecycle state for the departed replica. This store has already corrected the agreement on
                // the replica's last change, and the sender hasn't learned of that yet.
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

    /// The sender of an imported state has forgotten the departed replica at `index`. Estimates how many of that replica's
    /// changes the sender had seen.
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
        // Make peers fetch the whole state, even if none of the departed replica's values remain. The departed replica may also
        // have deleted values that the sender still has.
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

    /// The sender's group of replicas has agreed on the last change of `departed`. Returns the ID hashes of the replicas that the
    /// group knew at the time. The agreement covers every change by `departed` that any of them had.
    private func hashesOfReplicasKnownAtSeal(of departed: ReplicaID, in head: StateStreamDecoder.Header)
        -> Set<
            UInt64
        >
    {
        var hashes: Set<UInt64> = [head.replicas[0].hash]
        // Include the local replica if the sender's group has retired an ID that the local replica used before a restart. That
        // happens after a clean shutdown, or before a disk rollback.
        for (index, name) in replicas.names.enumerated()
        where standings[index] == .left && name.isEarlierEpoch(of: replica) && head.hasRetiredReplica(name) {
            hashes.insert(replica.hash)
        }
        // `successor` is the departed replica's ID after a restart. Include each replica that has seen more changes by
        // `successor` than this store has. Such a replica was connected to the one that recorded the departed replica's last
        // change.
        for (column, successor) in head.replicas.enumerated()
        where departed.isEarlierEpoch(of: successor) && !hasFinalChanges(ofDepartedReplica: successor) {
            for (row, context) in head.contexts.enumerated()
            where column < context.count && context[column] > lastSeenCounter(of: successor) {
                hashes.insert(head.replicas[row].hash)
            }
        }
        return hashes
    }

    /// Notes in `review` that this store's next change will replace the seal (the agreement on the departed replica's last
    /// change). `forcePeersToFetchFullState` writes that change later.
    private func reopenSeal(
        ofReplicaAt index: Int, agreedCounter counter: UInt64, time: HybridTimestamp,
        result review: inout SealComparisonResult
    ) {
        review.reopened[index] = .sealed(by: CompactChangeID(0, seen[0] + 1), at: counter, time: time)
        review.requiresTransfer = true
    }

    /// For each departed replica that wrote more changes than had been agreed, limits how many of them the other replicas count
    /// as having seen. The limit is this store's own counter, so call this before the counters advance.
    ///
    /// When the departed replica was retired, all replicas were recorded as having seen all its changes. That must not extend to
    /// the newly found changes. Otherwise a removal would delete values that the removing replica never had.
    mutating func capCausalContexts(forReopenedSealsIn review: SealComparisonResult) {
        for index in review.reopened.keys {
            for other in contexts.indices where index < contexts[other].count {
                contexts[other][index] = min(contexts[other][index], seen[index])
            }
        }
    }

    /// Stores the new lifecycle states of the departed replicas that wrote more changes than had been agreed. Call this after
    /// adopting the lifecycle states from the imported state, and before making any other change.
    mutating func applyReopenedSeals(from review: SealComparisonResult, at now: Now) {
        for (index, standing) in review.reopened {
            standings[index] = standing
            log.dropRecords(ofOrigin: index, upTo: .max)
        }
        if review.requiresTransfer { forcePeersToFetchFullState(at: now) }
    }

    /// Forces peers to fetch the whole state. Writes a no-op change, and then drops this replica's own changes from the log, so
    /// that peers can't get the no-op as a delta.
    private mutating func forcePeersToFetchFullState(at now: Now) {
        if let delta = writeNoOp(at: now) { joined.append(delta.encoded()) }
        log.dropRecords(ofOrigin: 0, upTo: .max)
    }

    /// For each replica in `indices`, returns the keys that still hold a value written by that replica. Replicas without such
    /// keys are omitted.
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
