// Reimport: turns a replica's visible data into the first changes of a new replica.
//
// Replicas reject a peer that they have forgotten, or may have forgotten. They can't tell which of its changes they have already
// seen and since removed. To recover that peer's data, an operator reimports it: a new replica writes all of the data, as a
// client would. Data that the other replicas have removed meanwhile comes back too. Their existing values win, because reimported
// values are dated 1970 (`HybridTimestamp.isReimported`).

import Primitives

extension StateLogContents {
    /// Returns the log of a new replica, in which that replica writes all data that clients can see in these contents.
    ///
    /// - Parameters:
    ///   - name: the new replica's name, which must never have been used for a write.
    ///   - seed: a random seed for hashing keys.
    /// - Returns: A log without a snapshot. The replica's ID in the log has the first value of its restart counter (epoch).
    /// - Throws: `UnreadableStateError` if these contents can't be decoded.
    package func rewrittenAsNewReplicaLog(
        named name: [UInt8], at now: Now, seed: UInt64
    ) throws(UnreadableStateError) -> StateLogContents {
        let hash = SeededHash(k0: seed, k1: ~seed)
        let shown = try recoveredStore(ReplicaID(naming: name, epoch: 0), hash, at: now)
            .mutationsToPopulateKeyspace()
        return StateLogContents(showing: shown, group: group, as: name, at: now, seed: seed)
    }

    /// Creates the log of a new eventually consistent replica whose visible data is `shown`.
    init(showing shown: [Mutation], group: StateGroupID, as name: [UInt8], at now: Now, seed: UInt64) {
        let hash = SeededHash(k0: seed, k1: ~seed)
        let replica = ReplicaID(naming: name, epoch: 1)
        var store = ReplicatedStore(replica: replica, hash: hash)
        var result = StateLogContents(group: group)
        var epoch: [UInt8] = []
        epoch.appendBigEndian(replica.epoch)
        result.appendRecord(epoch, type: StateReplica.LogRecordType.epoch)
        let then = Now(monotonic: now.monotonic, wall: WallTime(milliseconds: 1))
        var left = shown[...]
        while !left.isEmpty {
            let part = left.prefix(left.countFittingOneDelta)
            left = left.dropFirst(part.count)
            if store.commitMutations(part, at: then) {
                result.appendRecord(store.committed, type: StateReplica.LogRecordType.delta)
            }
        }
        if store.writeNoOp(at: now) != nil {
            result.appendRecord(store.committed, type: StateReplica.LogRecordType.delta)
        }
        self = result
    }

    private mutating func appendRecord(_ payload: [UInt8], type: UInt8) {
        records.append(LogRecord(sequence: UInt64(records.count) + 1, type: type, payload: payload))
    }

    /// Returns a store with the data that a starting replica would recover from these contents. Only the snapshot and the delta
    /// records are replayed.
    func recoveredStore(
        _ replica: ReplicaID, _ hash: SeededHash, at now: Now
    ) throws(UnreadableStateError) -> ReplicatedStore {
        var store = ReplicatedStore(replica: replica, hash: hash)
        do {
            if !chunks.isEmpty {
                var snapshot = StateStreamDecoder()
                for chunk in chunks { try snapshot.append(chunk) }
                store = try ReplicatedStore(replica: replica, hash: hash, restoring: snapshot)
            }
            for record in records where record.type == StateReplica.LogRecordType.delta {
                let delta = try Delta(encoded: record.payload)
                store.clock.restoreTimestamp(delta.time)
                _ = try store.mergeDelta(delta, at: now)
                store.joined.removeAll(keepingCapacity: true)
            }
        } catch {
            throw UnreadableStateError(description: "\(error)")
        }
        return store
    }
}

/// An error for a snapshot or log record that has an unsupported version or is malformed.
package struct UnreadableStateError: Error, CustomStringConvertible {
    package let description: String
}
