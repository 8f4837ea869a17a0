// Reimport: turns a replica's visible data into the first changes of a new replica.
//
// Replicas reject a peer that they have forgotten, or may have forgotten. They can't tell which of its changes they have already
// seen and since removed. To recover that peer's data, an operator reimports it: a new replica writes all of the data, as a
// client would. Data that the other replicas have removed meanwhile comes back too. Their existing values win, because reimported
// values are dated 1970 (`HybridTime.isReimported`).

import Primitives

extension StateContents {
    /// Rewrites the visible data as the log of a new replica.
    ///
    /// - Parameters:
    ///   - name: the new replica's name, which must never have been used for a write.
    ///   - seed: a random seed for hashing keys.
    /// - Returns: A log of that replica's first epoch, without a snapshot.
    /// - Throws: `StateUnreadable` if these contents can't be decoded.
    package func reimported(
        as name: [UInt8], at now: Now, seed: UInt64
    ) throws(StateUnreadable) -> StateContents {
        let hash = SeededHash(k0: seed, k1: ~seed)
        let shown = try recoveredStore(ReplicaID(naming: name, epoch: 0), hash, at: now).visibleContents()
        return StateContents(showing: shown, group: group, as: name, at: now, seed: seed)
    }

    /// Creates the log of a new eventually consistent replica whose visible data is `shown`.
    init(showing shown: [Mutation], group: StateGroup, as name: [UInt8], at now: Now, seed: UInt64) {
        let hash = SeededHash(k0: seed, k1: ~seed)
        let replica = ReplicaID(naming: name, epoch: 1)
        var store = ReplicatedStore(replica: replica, hash: hash)
        var result = StateContents(group: group)
        var epoch: [UInt8] = []
        epoch.appendBigEndian(replica.epoch)
        result.append(epoch, StateReplica.RecordType.epoch)
        let then = Now(monotonic: now.monotonic, wall: WallTime(milliseconds: 1))
        var left = shown[...]
        while !left.isEmpty {
            let part = left.prefix(left.countFittingOneDelta)
            left = left.dropFirst(part.count)
            if store.commit(part, at: then) { result.append(store.committed, StateReplica.RecordType.delta) }
        }
        if store.writeNoOp(at: now) != nil { result.append(store.committed, StateReplica.RecordType.delta) }
        self = result
    }

    private mutating func append(_ payload: [UInt8], _ type: UInt8) {
        records.append(Record(sequence: UInt64(records.count) + 1, type: type, payload: payload))
    }

    /// Returns the store that a starting replica would recover from these contents.
    func recoveredStore(
        _ replica: ReplicaID, _ hash: SeededHash, at now: Now
    ) throws(StateUnreadable) -> ReplicatedStore {
        var store = ReplicatedStore(replica: replica, hash: hash)
        do {
            if !chunks.isEmpty {
                var snapshot = StateImport()
                for chunk in chunks { try snapshot.append(chunk) }
                store = try ReplicatedStore(replica: replica, hash: hash, restoring: snapshot)
            }
            for record in records where record.type == StateReplica.RecordType.delta {
                let delta = try Delta(encoded: record.payload)
                store.clock.restore(delta.time)
                _ = try store.join(delta, at: now)
                store.joined.removeAll(keepingCapacity: true)
            }
        } catch {
            throw StateUnreadable(description: "\(error)")
        }
        return store
    }
}

/// An error for a snapshot or log record that has an unsupported version or is malformed.
package struct StateUnreadable: Error, CustomStringConvertible {
    package let description: String
}
