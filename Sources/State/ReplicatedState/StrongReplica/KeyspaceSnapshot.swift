// Converts a whole keyspace into the mutations that recreate it.

import Primitives

extension Keyspace {
    /// Passes the mutations that recreate the keyspace to `take`, in batches. A batch ends as soon as it reaches `bytes`.
    func forEachSnapshotBatch(batchBytes bytes: Int, _ take: ([Mutation]) -> Void) {
        var piece: [Mutation] = []
        var size = 0
        func add(_ mutation: Mutation) {
            piece.append(mutation)
            size += mutation.valueBytes
            if size >= bytes {
                take(piece)
                piece = []
                size = 0
            }
        }
        for (number, database) in databases.enumerated() {
            for index in 0..<database.items.count {
                let entry = database.items[index]
                Keyspace.emitMutationsRecreating(
                    entry.value.value, key: Keyspace.databaseQualifiedKey(entry.key, in: number), to: add)
                guard entry.value.expiry != Item.never else { continue }
                add(
                    .setExpiry(
                        Keyspace.databaseQualifiedKey(entry.key, in: number),
                        WallTime(milliseconds: entry.value.expiry)))
            }
        }
        for mutation in catalog.snapshot { add(mutation) }
        if !piece.isEmpty { take(piece) }
    }

    private static func emitMutationsRecreating(_ value: Value, key: ByteString, to add: (Mutation) -> Void) {
        switch value {
        case .integer, .text, .raw: add(.setString(key, value.string ?? .empty))
        case .list(let list):
            for offset in 0..<list.ring.count {
                add(.insertElements(key, index: offset, [list.ring[offset]]))
            }
        case .hash(let hash):
            for entry in hash.table.entries { add(.setField(key, field: entry.key, entry.value)) }
        case .set(let set): for offset in 0..<set.count { add(.addMember(key, set[offset])) }
        case .sorted(let sorted):
            for entry in sorted.table.entries { add(.setScore(key, member: entry.key, entry.value)) }
        case .stream(let stream):
            for offset in 0..<stream.count {
                add(
                    .setEntry(
                        key, id: stream[offset].id.bytes, StreamEntryCoding.encodeFields(stream[offset].words)
                    ))
            }
            for mutation in stream.metadataMutations(of: key) { add(mutation) }
        }
    }
}
