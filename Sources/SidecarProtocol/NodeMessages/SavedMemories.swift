// The records that a node saves about announced instances that have exited. A record is kept for as long as another host may
// still consider its instance alive.
//
// Each record is a CBOR array with a 4-byte big-endian length prefix, and is appended when an instance exits. Release 0.1.0 wrote
// a single array with a version number and all records; that format can still be read. The file's first byte distinguishes the
// formats: it is at least 0x80 for an array, and less for a length prefix.

import Identity
import Primitives

package struct ExitedInstanceRecord: Hashable, Sendable {
    package struct SavedTombstone: Hashable, Sendable {
        package var bytes: [UInt8]
        package var leaf: [UInt8]
        package var issuer: [UInt8]
    }

    package var instance: InstanceID
    package var incarnation: UInt64
    package var until: WallTime
    package var tombstone: SavedTombstone?

    package init(_ instance: InstanceID, _ memory: AnnouncementStore.InstanceIncarnationRecord, at now: Now) {
        self.instance = instance
        incarnation = memory.incarnation
        until = now.wall + (memory.until > now.monotonic ? memory.until - now.monotonic : .seconds(0))
        tombstone = memory.tombstone.map { SavedTombstone(bytes: $0.bytes, leaf: $0.leaf, issuer: $0.issuer) }
    }
}

extension ExitedInstanceRecord {
    package func encoded() -> [UInt8] {
        let left = tombstone.map { [$0.bytes, $0.leaf, $0.issuer] } ?? []
        let body = CBOR.array(
            [
                .bytes(instance.bytes), .unsigned(incarnation),
                until.item,
            ] + left.map { .bytes($0) }
        ).encoded()
        return (0..<4).map { UInt8(truncatingIfNeeded: body.count >> (24 - 8 * $0)) } + body
    }

    /// Returns the records that can be decoded, and whether they make up the whole file. A crash may have truncated the last record.
    package static func decodeList(_ bytes: [UInt8]) throws(CBORError) -> (
        memories: [ExitedInstanceRecord], isWhole: Bool
    ) {
        guard (bytes.first ?? 0) < 0x80 else { return (try decodeLegacyFormat(bytes), true) }
        var memories: [ExitedInstanceRecord] = []
        var start = 0
        while start + 4 <= bytes.count {
            let count = bytes[start..<start + 4].reduce(0) { $0 << 8 | Int($1) }
            let end = start + 4 + count
            guard end <= bytes.count, let item = try? CBOR(canonical: Array(bytes[(start + 4)..<end])),
                let memory = try? ExitedInstanceRecord(item)
            else { break }
            memories.append(memory)
            start = end
        }
        return (memories, start == bytes.count)
    }

    private static func decodeLegacyFormat(_ bytes: [UInt8]) throws(CBORError) -> [ExitedInstanceRecord] {
        let (version, fields) = try CBORFields.decodeMessage(bytes, of: "version")
        try fields.require(version == 1)
        return try fields.elements.map(ExitedInstanceRecord.init)
    }

    private init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "instance", atMost: 6)
        instance = try fields.bytes(0, as: InstanceID.init)
        incarnation = try fields.unsigned(1)
        until = try fields.wallTime(2)
        guard fields.has(3) else { return }
        try fields.require(fields.count == 6)
        tombstone = try SavedTombstone(
            bytes: fields.bytes(3, "tombstone"), leaf: fields.bytes(4, "tombstone"),
            issuer: fields.bytes(5, "tombstone"))
    }
}
