// Joins (applies) other replicas' deltas to the store.

import Primitives

package enum DeltaApplicationError: Error, Equatable, Sendable {
    case malformed(CompactDecodingError)
    case clock(ClockSkewError, origin: ReplicaID)
    /// The delta arrived too early, and the buffer for early deltas is full. A delta is early if earlier changes of its origin
    /// replica, or other changes that it depends on, are missing. Anti-entropy delivers the delta again later.
    case early(origin: ReplicaID, from: UInt64)
    case tooManyReplicas(ReplicaID)
    /// A peer has this replica's name, or has changes under that name that this store doesn't know. Either another replica uses
    /// the name, or this replica has lost changes from its disk.
    case impostor(ReplicaID)
    /// This store rejects changes under that `ReplicaID`, for example because the replica has left. Such a replica must rejoin
    /// with a higher restart counter (`epoch`) in its ID. This error can also mean that the ID hasn't appeared in any peer's
    /// state summary (digest) yet.
    case sealed(ReplicaID)
    /// The replica is rejected even if it rejoins with a higher restart counter (`epoch`). Either the replica was removed
    /// permanently, or its data may be too old: from before the removal of other replicas whose ids this store has since dropped.
    case gone(ReplicaID)
    /// A replica has left, and this store and the delta's author disagree about which change was that replica's last.
    /// Transferring the whole state resolves the disagreement.
    case disputedEnd(ReplicaID)
}

extension ReplicatedStore {
    package mutating func mergeDelta(encoded bytes: [UInt8], at now: Now) throws(DeltaApplicationError)
        -> [Mutation]
    {
        let delta: Delta
        do { delta = try Delta(encoded: bytes) } catch { throw .malformed(error) }
        return try mergeDelta(delta, bytes, at: now)
    }

    /// Applies a delta, and any buffered deltas that were waiting for it. A delta with missing dependencies is buffered, and a
    /// duplicate is ignored.
    ///
    /// - Returns: the mutations that bring the keyspace up to date, in order.
    package mutating func mergeDelta(_ delta: Delta, at now: Now) throws(DeltaApplicationError) -> [Mutation]
    {
        try mergeDelta(delta, delta.encoded(), at: now)
    }

    private mutating func mergeDelta(
        _ delta: Delta, _ bytes: [UInt8], at now: Now
    ) throws(DeltaApplicationError) -> [Mutation] {
        guard let origin = try findOrRegisterOriginReplica(of: delta) else {
            statistics.duplicates += 1
            return []
        }
        guard delta.to > seen[origin] || mutant == .joinsTwice else {
            statistics.duplicates += 1
            return []
        }
        guard origin != 0 || isRestoring else { throw .impostor(delta.origin) }
        guard mayReceiveMoreChanges(fromReplicaAt: origin) else { throw .sealed(delta.origin) }
        do { try clock.observeRemoteTimestamp(delta.time, at: now.wall) } catch {
            statistics.refused += 1
            throw .clock(error, origin: delta.origin)
        }
        let isDue: Bool = areDependenciesMet(delta, origin)
        if isDue || !isRestoring, let departed = replicaWithDisputedLastChange(in: delta) {
            throw .disputedEnd(departed)
        }
        guard isDue else {
            guard early.insert(delta, bytes) else { throw .early(origin: delta.origin, from: delta.from) }
            statistics.waited += 1
            return []
        }
        var mutations: [Mutation] = []
        applyDelta(delta, bytes, origin, &mutations)
        applyReadyBufferedDeltas(&mutations)
        return mutations
    }

    /// Returns the index of the replica that wrote the delta, and registers that replica if it is new. Returns nil if this store
    /// has seen all of the replica's changes and has dropped its id.
    private mutating func findOrRegisterOriginReplica(of delta: Delta) throws(DeltaApplicationError) -> Int? {
        if hasRetiredAndDroppedReplica(delta.origin) { return nil }
        if let position = replicas.position(of: delta.origin) { return position }
        // Once this store has dropped all ids of some departed replica, an unknown id could be a dropped one. Accept deltas from
        // an unknown replica only after it has appeared in a digest, the summary of seen changes that replicas exchange.
        if !isRestoring, horizon.raw > 0 { throw .sealed(delta.origin) }
        guard let position = registerReplica(delta.origin) else {
            statistics.refused += 1
            throw .tooManyReplicas(delta.origin)
        }
        return position
    }

    /// Returns whether more changes may still arrive from the replica at `index`.
    private func mayReceiveMoreChanges(fromReplicaAt index: Int) -> Bool {
        switch standings[index] {
        case .live, .left: true
        case .sealed, .retired, .free: false
        }
    }

    /// Returns whether this store has applied all the changes that the delta depends on.
    private func areDependenciesMet(_ delta: Delta, _ origin: Int) -> Bool {
        guard delta.from <= seen[origin] + 1 || mutant == .ignoresDependencies else { return false }
        if mutant == .ignoresDependencies { return true }
        return delta.dependencies.entries.allSatisfy { entry in
            guard let position = replicas.position(of: entry.replica) else {
                // The dependency names a replica that this store doesn't know. The dependency is met if the delta says that the
                // replica has made its final change, or if this store remembers dropping the replica's id. In both cases, this
                // store saw the replica's last change before it dropped the id.
                return delta.sealed.contains(entry.replica) || hasRetiredAndDroppedReplica(entry.replica)
            }
            if standings[position].isRetired { return true }
            return seen[position] >= entry.counter
        }
    }

    mutating func applyReadyBufferedDeltas(_ mutations: inout [Mutation]) {
        while let index = early.firstIndex(where: { delta in
            replicas.position(of: delta.origin).map { areDependenciesMet(delta, $0) } ?? false
        }) {
            let (delta, bytes) = early.remove(index)
            // Check the delta again, because the replica that wrote it may have been closed to further changes while the delta
            // was buffered.
            guard let origin = replicas.position(of: delta.origin),
                mayReceiveMoreChanges(fromReplicaAt: origin),
                delta.to > seen[origin],
                replicaWithDisputedLastChange(in: delta) == nil
            else { continue }
            applyDelta(delta, bytes, origin, &mutations)
        }
    }

    private mutating func applyDelta(
        _ delta: Delta, _ bytes: [UInt8], _ origin: Int, _ mutations: inout [Mutation]
    ) {
        for name in delta.others where replicas.position(of: name) == nil {
            guard delta.sealed.contains(name) || hasRetiredAndDroppedReplica(name),
                let position = registerReplica(name)
            else {
                continue
            }
            markReplicaAsRetired(at: position, sealTime: HybridTimestamp(raw: 0))
        }
        for entry in delta.dependencies.entries {
            guard let position = replicas.position(of: entry.replica) else { continue }
            raiseSeenCounter(of: origin, forOrigin: position, to: entry.counter)
        }
        addSealedChangesToCausalContext(ofReplicaAt: origin)
        for (index, operation) in delta.operations.enumerated() {
            let counter = delta.from + UInt64(index)
            // Skip operations that were already applied. This happens if a restored state includes only the first part of this delta.
            guard counter > seen[origin] || mutant == .joinsTwice else { continue }
            raiseSeenCounter(of: origin, forOrigin: origin, to: counter - 1)
            var context = CausalContext(counters: contexts[origin], actor: origin, own: 0)
            if mutant == .removesUnseen { context.counters = seen.map { _ in .max } }
            context.resets = operation.observedSumsByStartDot(replicas)
            let change = StampedCRDTOperation(
                operation: operation, dot: CompactChangeID(origin, counter), time: delta.time,
                context: context,
                replicas: replicas)
            apply(change, &mutations)
            seen[origin] = max(seen[origin], counter)
        }
        raiseSeenCounter(of: origin, forOrigin: origin, to: delta.to)
        if delta.origin.hash == replica.hash {
            hasReimportedLists = hasReimportedLists || delta.time.isReimported
            if !delta.time.isReimported, birth.raw == 0 || delta.time < birth { birth = delta.time }
        }
        if origin != 0, !advancedReplicas.contains(origin) { advancedReplicas.append(origin) }
        log.append(
            DeltaRetransmissionLog.EncodedDelta(from: delta.from, to: delta.to, bytes: bytes),
            forOrigin: origin)
        joined.append(bytes)
        statistics.joins += 1
    }

    mutating func raiseSeenCounter(of replica: Int, forOrigin index: Int, to counter: UInt64) {
        while contexts[replica].count <= index { contexts[replica].append(0) }
        if contexts[replica][index] < counter { contexts[replica][index] = counter }
    }
}

extension CRDTOperation {
    fileprivate func observedSumsByStartDot(_ replicas: ReplicaIndexTable) -> [CompactChangeID: (
        last: UInt64, total: UInt64
    )] {
        let resets: [ObservedCounterTotal]
        switch action {
        case .deleteAll(let some), .delete(let some), .expire(let some), .setString(_, let some),
            .setField(_, _, let some), .removeField(_, let some), .setScore(_, _, let some),
            .removeScored(_, let some):
            resets = some
        case .setExpiry, .addToString, .addToField, .addMember, .removeMember, .addToScore, .setEntry,
            .removeEntry, .insert,
            .setElement, .removeElements, .seal, .begin:
            return [:]
        }
        var byStart: [CompactChangeID: (last: UInt64, total: UInt64)] = [:]
        for reset in resets {
            let start = replicas.dotWithReplicaIndex(reset.start)
            if start != .none { byStart[start] = (reset.last, reset.total) }
        }
        return byStart
    }
}

/// A buffer, bounded in bytes, for deltas that arrived before their dependencies.
struct PendingDeltaBuffer: Sendable {
    private var deltas: [(delta: Delta, bytes: [UInt8])] = []
    private(set) var byteCount = 0
    var bytesMaximum = Limits.earlyDeltaBytesMaximum

    var count: Int { deltas.count }

    /// Buffers a delta. Returns false if the buffer is full.
    mutating func insert(_ delta: Delta, _ bytes: [UInt8]) -> Bool {
        if deltas.contains(where: { $0.delta.origin == delta.origin && $0.delta.from == delta.from }) {
            return true
        }
        guard byteCount + bytes.count <= bytesMaximum else { return false }
        // Keep the deltas sorted by origin and counter, so that the order of applying them doesn't depend on the order of arrival.
        var index = deltas.endIndex
        while index > 0,
            (delta.origin, delta.from) < (deltas[index - 1].delta.origin, deltas[index - 1].delta.from)
        {
            index -= 1
        }
        deltas.insert((delta, bytes), at: index)
        byteCount += bytes.count
        return true
    }

    func firstIndex(where isReady: (Delta) -> Bool) -> Int? {
        deltas.firstIndex { isReady($0.delta) }
    }

    mutating func remove(_ index: Int) -> (Delta, [UInt8]) {
        let taken = deltas.remove(at: index)
        byteCount -= taken.bytes.count
        return (taken.delta, taken.bytes)
    }

    mutating func removeAll(where isUseless: (Delta) -> Bool) {
        deltas.removeAll { isUseless($0.delta) }
        byteCount = deltas.reduce(0) { $0 + $1.bytes.count }
    }
}
