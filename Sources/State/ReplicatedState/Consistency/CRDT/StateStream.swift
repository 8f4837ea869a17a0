// Serializes a whole store, for the durable log's snapshots and for a replica that can't catch up from the logs.
//
// Theory of operation
//
//   The stream consists of a header (the format's version, and which replica has seen which changes) and one record per key, in
//   key order. Each part is length-prefixed, and the stream may be split into chunks at any byte. The stream doesn't depend on
//   the process's hash seed. An export holds a copy-on-write copy of the store.
//
//   An import collects the whole stream and is merged in one step, because a partial state would look like a state whose missing
//   keys were removed.

import Primitives

package struct StateStreamEncoder: Sendable {
    static let version: UInt8 = 2

    @Boxed private var store: ReplicatedStore
    private let keys: [ByteString]
    private var nextKey = 0
    private var ready: [UInt8]
    /// The number of bytes of `ready` that `nextChunk` has already returned.
    private var given = 0

    package init(_ store: ReplicatedStore) { self.init(store, keys: store.entries.keys) }

    /// Creates an export of only the given keys.
    init(_ store: ReplicatedStore, keys: [ByteString]) {
        self.store = store
        self.keys = keys.sorted()
        var head = CompactWriter()
        head.writeByte(StateStreamEncoder.version)
        store.encodeStreamHeader(into: &head, keyCount: keys.count)
        var framed = CompactWriter()
        framed.writeVarint(UInt64(head.bytes.count))
        ready = framed.bytes + head.bytes
    }

    /// Returns up to `maximum` further bytes of the stream, or nil at its end.
    package mutating func nextChunk(maximumSize maximum: Int) -> [UInt8]? {
        if ready.count - given < maximum {
            ready.removeFirst(given)
            given = 0
        }
        while ready.count < maximum, nextKey < keys.count {
            let key = keys[nextKey]
            nextKey += 1
            guard let entry = store.entries[key] else { continue }
            var record = CompactWriter()
            record.writeString(key)
            entry.contents.encode(into: &record, store.replicas)
            var framed = CompactWriter()
            framed.writeVarint(UInt64(record.bytes.count))
            ready += framed.bytes
            ready += record.bytes
        }
        guard !ready.isEmpty else { return nil }
        let piece = Array(ready[given...].prefix(maximum))
        given += piece.count
        return piece
    }
}

package struct StateStreamDecoder: Sendable {
    /// The stream's header, which records the changes that each replica has seen. The per-replica arrays use the indices of
    /// `replicas`, not those of the importing store.
    struct Header: Sendable {
        /// The replica IDs by index. An unused index holds `ReplicaIndexTable.nobody`.
        var replicas: [ReplicaID]
        var seen: [UInt64]
        var standings: [ReplicaLifecycle]
        /// For each replica that isn't retired, the change counters that it has seen.
        var contexts: [[UInt64]]
        var time: HybridTimestamp
        var birth: HybridTimestamp
        var lastSeal: HybridTimestamp
        var horizon: HybridTimestamp
        var forgotten: [ReplicaID]
        var removed: [UInt64]
        var keyCount: Int
    }

    private var waiting: [UInt8] = []
    private(set) var head: Header?
    /// The decoded keys with their contents, in key order. The change IDs in the contents refer to replicas by their index in
    /// `head.replicas`.
    private(set) var records: [(key: ByteString, contents: CRDTKeyEntry.Contents)] = []
    package private(set) var byteCount = 0

    package init() {}

    package mutating func append(_ bytes: [UInt8]) throws(CompactDecodingError) {
        byteCount += bytes.count
        waiting += bytes
        var reader = CompactReader(waiting)
        var consumed = 0
        while let record = try StateStreamDecoder.readRecord(&reader) {
            consumed = reader.offset
            try decodeRecord(record)
        }
        if consumed > 0 { waiting.removeFirst(consumed) }
    }

    /// Reads the next length-prefixed record. Returns nil if the record hasn't fully arrived.
    private static func readRecord(_ reader: inout CompactReader) throws(CompactDecodingError) -> [UInt8]? {
        guard reader.remaining > 0 else { return nil }
        let length: UInt64
        do { length = try reader.readVarint() } catch {
            if case .truncated = error { return nil }
            throw error
        }
        guard length <= UInt64(Limits.stateRecordBytesMaximum) else {
            throw .tooLarge(what: "record", count: length)
        }
        return length <= UInt64(reader.remaining) ? try reader.readBytes(Int(length)) : nil
    }

    private mutating func decodeRecord(_ record: [UInt8]) throws(CompactDecodingError) {
        var reader = CompactReader(record)
        guard let head else {
            let version = try reader.readByte()
            guard version == StateStreamEncoder.version else {
                throw .unknown(what: "version", value: UInt64(version))
            }
            self.head = try Header(from: &reader)
            return try reader.requireEnd()
        }
        let key = try reader.readString()
        guard records.last.map({ $0.key < key }) ?? true, records.count < head.keyCount else {
            throw .notCanonical(at: 0)
        }
        records.append((key, try CRDTKeyEntry.Contents(from: &reader, head.replicas)))
        try reader.requireEnd()
    }

    /// Whether the header and all of its records have arrived.
    package var isComplete: Bool { head.map { records.count == $0.keyCount } ?? false }
}
