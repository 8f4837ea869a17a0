// The encoding of a stream in a DUMP payload.
//
// Theory of operation
//
//   Entries are grouped in nodes, each consisting of its first ID and a listpack. The listpack begins with the counts of live and
//   deleted entries, the number of common fields, those fields, and 0. Each entry has flags (1: deleted, 2: uses the common
//   fields), its ID relative to the node's, its fields and values, and its element count. The nodes are followed by the length,
//   the last ID, the counters (since Redis 7.0), and the groups, each with its pending entries and its consumers.

extension DumpWriter {
    mutating func writeStream(_ stream: StreamObject) {
        writeKind(.stream)
        let firsts = stride(from: 0, to: stream.count, by: 100)
        writeLength(firsts.underestimatedCount)
        for first in firsts {
            writeString(stream[first].id.bytes)
            writeString(
                DumpWriter.encodeListpackNode((first..<min(first + 100, stream.count)).map { stream[$0] }))
        }
        writeLength(stream.count)
        for id in [stream.last, stream.count > 0 ? stream[0].id : .least, stream.highestDeleted] {
            self.writeStreamID(id)
        }
        writeNumber(UInt64(bitPattern: stream.totalAddedCount))
        let groups = stream.sortedGroups.filter(\.exists)
        writeLength(groups.count)
        for group in groups { self.writeConsumerGroup(group, of: stream) }
    }

    private mutating func writeStreamID(_ id: EntryID) {
        writeNumber(id.milliseconds)
        writeNumber(id.sequence)
    }

    private mutating func writeConsumerGroup(_ group: StreamConsumerGroup, of stream: StreamObject) {
        var position = group.position
        // The dump format stores only one last-delivered ID per group. If an entry with a lower ID arrived late and is still
        // undelivered, store an ID just below that entry's, so that the entry isn't skipped.
        if let due = stream.undeliveredIndices(for: group, atMost: 1).first, stream[due].id <= position.id {
            position = StreamConsumerGroup.ReadPosition(id: stream[due].id.previous ?? .least, read: -1)
        }
        writeString(group.name)
        writeStreamID(position.id)
        writeNumber(UInt64(bitPattern: position.read))
        writeLength(group.pending.count)
        for index in 0..<group.pending.count {
            let delivery = group.delivery(of: group.pending[index])
            bytes += group.pending[index].bytes.bytes
            writeLittleEndian(delivery?.time ?? 0)
            writeNumber(UInt64(bitPattern: delivery?.count ?? 0))
        }
        writeLength(group.consumers.count)
        for (name, consumer) in group.sortedConsumers {
            writeString(name)
            writeLittleEndian(consumer.seen ?? 0)
            writeLength(consumer.pending.count)
            for index in 0..<consumer.pending.count { bytes += consumer.pending[index].bytes.bytes }
        }
    }

    /// Encodes entries as a listpack node without common fields.
    private static func encodeListpackNode(_ entries: [StreamObject.Entry]) -> ByteString {
        var (body, count) = (DumpWriter(), 0)
        func writeBackLength(_ width: Int) {
            let groups = RedisCompactEncodings.listpackBackLengthSize(forElementSize: width)
            for group in (0..<groups).reversed() {
                body.bytes.append(UInt8(width >> (7 * group) & 127) | (group == groups - 1 ? 0 : 128))
            }
            count += 1
        }
        func appendListpackInteger(_ number: UInt64) {
            body.bytes.append(number < 128 ? UInt8(number) : 0xF4)
            if number >= 128 { body.writeLittleEndian(number) }
            writeBackLength(number < 128 ? 1 : 9)
        }
        for number in [entries.count, 0, 0, 0] { appendListpackInteger(UInt64(number)) }
        for entry in entries {
            appendListpackInteger(0)
            appendListpackInteger(entry.id.milliseconds &- entries[0].id.milliseconds)
            appendListpackInteger(entry.id.sequence &- entries[0].id.sequence)
            appendListpackInteger(UInt64(entry.words.count / 2))
            for word in entry.words {
                body.bytes.append(word.count < 64 ? 0x80 | UInt8(word.count) : 0xF0)
                if word.count >= 64 { body.writeLittleEndian(UInt32(truncatingIfNeeded: word.count)) }
                body.bytes += word.bytes
                writeBackLength(word.count + (word.count < 64 ? 1 : 5))
            }
            appendListpackInteger(UInt64(entry.words.count + 4))
        }
        var head = DumpWriter()
        head.writeLittleEndian(UInt32(truncatingIfNeeded: body.bytes.count + 7))
        head.writeLittleEndian(UInt16(clamping: count))
        return ByteString(head.bytes + body.bytes + [0xFF])
    }
}

extension DumpReader {
    private typealias BadData = DumpPayload.MalformedPayload

    mutating func readStream(hasCounters: Bool) throws(DumpPayload.MalformedPayload) -> StreamObject {
        let stream = StreamObject()
        for _ in 0..<(try readCount()) {
            guard let first = EntryID(try readString()) else { throw BadData() }
            try DumpReader.decodeListpackNode(
                try RedisCompactEncodings.decodeListpack(try readString().bytes), firstID: first, into: stream
            )
            // Limit the decoded size, because common fields are stored once in the dump but repeated in each entry in memory.
            guard stream.footprint / 16 <= stringMaximum else { throw BadData() }
        }
        guard try readNumber() == UInt64(stream.count) else { throw BadData() }
        stream.setLastID(try readStreamID())
        if hasCounters {
            _ = try readStreamID()
            stream.highestDeleted = try readStreamID()
            stream.removed = Int64(bitPattern: try readNumber()) &- Int64(stream.count)
        }
        for _ in 0..<(try readCount()) {
            let name = try readString()
            let start = try readStreamID()
            let read =
                hasCounters
                ? Int64(bitPattern: try readNumber()) : stream.countOfEntriesEverAdded(through: start)
            guard stream.groups[name] == nil else { throw BadData() }
            stream.apply(.start(start, read: read), toGroup: name)
            try readPendingEntries(of: name, stream)
        }
        return stream
    }

    private mutating func readStreamID() throws(BadData) -> EntryID {
        EntryID(milliseconds: try readNumber(), sequence: try readNumber())
    }

    private mutating func readBigEndianStreamID() throws(BadData) -> EntryID {
        EntryID(milliseconds: try readBigEndian(8), sequence: try readBigEndian(8))
    }

    private mutating func readPendingEntries(of group: ByteString, _ stream: StreamObject) throws(BadData) {
        var ownerless: [EntryID: StreamConsumerGroup.Delivery] = [:]
        for _ in 0..<(try readCount()) {
            let id = try readBigEndianStreamID()
            let time = try readLittleEndian(8)
            let count = try readNumber()
            ownerless[id] = StreamConsumerGroup.Delivery(
                consumer: .empty, time: Int64(bitPattern: time), count: Int64(bitPattern: count),
                fingerprint: 0)
        }
        for _ in 0..<(try readCount()) {
            let name = try readString()
            stream.apply(.consumer(name, seen: Int64(bitPattern: try readLittleEndian(8))), toGroup: group)
            for _ in 0..<(try readCount()) {
                let id = try readBigEndianStreamID()
                guard var delivery = ownerless.removeValue(forKey: id) else { throw BadData() }
                delivery.consumer = name
                stream.apply(.delivery(id, delivery), toGroup: group)
            }
        }
        guard ownerless.isEmpty else { throw BadData() }
    }

    private static func decodeListpackNode(
        _ node: [ByteString], firstID first: EntryID, into stream: StreamObject
    )
        throws(BadData)
    {
        var rest = node[...]
        func number() throws(BadData) -> UInt64 {
            guard let number = rest.popFirst()?.integer else { throw BadData() }
            return UInt64(bitPattern: number)
        }
        func nextElements(_ count: UInt64) throws(BadData) -> [ByteString] {
            guard count <= rest.count else { throw BadData() }
            defer { rest = rest.dropFirst(Int(count)) }
            return Array(rest.prefix(Int(count)))
        }
        _ = try nextElements(2)
        let common = try nextElements(try number())
        guard try number() == 0 else { throw BadData() }
        while !rest.isEmpty {
            let flags = try number()
            let milliseconds = try number()
            let sequence = try number()
            let id = EntryID(
                milliseconds: first.milliseconds &+ milliseconds, sequence: first.sequence &+ sequence)
            let words: [ByteString] =
                flags & 2 == 0
                ? try nextElements(try number() &* 2)
                : zip(common, try nextElements(UInt64(common.count))).flatMap { [$0, $1] }
            _ = try number()
            guard flags & 1 == 0 else { continue }
            guard id > stream.last, !words.isEmpty else { throw BadData() }
            stream.setEntry(id, fieldsAndValues: words)
        }
    }
}
