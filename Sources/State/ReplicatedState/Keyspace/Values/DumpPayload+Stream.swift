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
            writeString(DumpWriter.encodeNode((first..<min(first + 100, stream.count)).map { stream[$0] }))
        }
        writeLength(stream.count)
        for id in [stream.last, stream.count > 0 ? stream[0].id : .least, stream.highestDeleted] {
            self.writeID(id)
        }
        writeNumber(UInt64(bitPattern: stream.totalAddedCount))
        let groups = stream.sortedGroups.filter(\.exists)
        writeLength(groups.count)
        for group in groups { self.writeGroup(group, of: stream) }
    }

    private mutating func writeID(_ id: EntryID) {
        writeNumber(id.milliseconds)
        writeNumber(id.sequence)
    }

    private mutating func writeGroup(_ group: StreamGroup, of stream: StreamObject) {
        var position = group.position
        // The dump format has only one last-delivered ID. If an entry with a lower ID arrived late and is still undelivered, move
        // the ID before that entry, so that it isn't skipped.
        if let due = stream.undeliveredIndices(for: group, atMost: 1).first, stream[due].id <= position.id {
            position = StreamGroup.Position(id: stream[due].id.previous ?? .least, read: -1)
        }
        writeString(group.name)
        writeID(position.id)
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
    private static func encodeNode(_ entries: [StreamObject.Entry]) -> ByteString {
        var (body, count) = (DumpWriter(), 0)
        func end(_ width: Int) {
            let groups = RedisCompactEncodings.backLengthSize(width)
            for group in (0..<groups).reversed() {
                body.bytes.append(UInt8(width >> (7 * group) & 127) | (group == groups - 1 ? 0 : 128))
            }
            count += 1
        }
        func add(_ number: UInt64) {
            body.bytes.append(number < 128 ? UInt8(number) : 0xF4)
            if number >= 128 { body.writeLittleEndian(number) }
            end(number < 128 ? 1 : 9)
        }
        for number in [entries.count, 0, 0, 0] { add(UInt64(number)) }
        for entry in entries {
            add(0)
            add(entry.id.milliseconds &- entries[0].id.milliseconds)
            add(entry.id.sequence &- entries[0].id.sequence)
            add(UInt64(entry.words.count / 2))
            for word in entry.words {
                body.bytes.append(word.count < 64 ? 0x80 | UInt8(word.count) : 0xF0)
                if word.count >= 64 { body.writeLittleEndian(UInt32(truncatingIfNeeded: word.count)) }
                body.bytes += word.bytes
                end(word.count + (word.count < 64 ? 1 : 5))
            }
            add(UInt64(entry.words.count + 4))
        }
        var head = DumpWriter()
        head.writeLittleEndian(UInt32(truncatingIfNeeded: body.bytes.count + 7))
        head.writeLittleEndian(UInt16(clamping: count))
        return ByteString(head.bytes + body.bytes + [0xFF])
    }
}

extension DumpReader {
    private typealias BadData = DumpPayload.BadData

    mutating func readStream(hasCounters: Bool) throws(DumpPayload.BadData) -> StreamObject {
        let stream = StreamObject()
        for _ in 0..<(try readCount()) {
            guard let first = EntryID(try readString()) else { throw BadData() }
            try DumpReader.decodeNode(
                try RedisCompactEncodings.decodeListpack(try readString().bytes), from: first, to: stream)
            // Limit the decoded size, because common fields are stored once in the dump but repeated in each entry in memory.
            guard stream.footprint / 16 <= stringMaximum else { throw BadData() }
        }
        guard try readNumber() == UInt64(stream.count) else { throw BadData() }
        stream.setLastID(try readID())
        if hasCounters {
            _ = try readID()
            stream.highestDeleted = try readID()
            stream.removed = Int64(bitPattern: try readNumber()) &- Int64(stream.count)
        }
        for _ in 0..<(try readCount()) {
            let name = try readString()
            let start = try readID()
            let read = hasCounters ? Int64(bitPattern: try readNumber()) : stream.countAdded(through: start)
            guard stream.groups[name] == nil else { throw BadData() }
            stream.apply(.start(start, read: read), to: name)
            try readPendingEntries(of: name, stream)
        }
        return stream
    }

    private mutating func readID() throws(BadData) -> EntryID {
        EntryID(milliseconds: try readNumber(), sequence: try readNumber())
    }

    private mutating func readRawID() throws(BadData) -> EntryID {
        EntryID(milliseconds: try readBigEndian(8), sequence: try readBigEndian(8))
    }

    private mutating func readPendingEntries(of group: ByteString, _ stream: StreamObject) throws(BadData) {
        var ownerless: [EntryID: StreamGroup.Delivery] = [:]
        for _ in 0..<(try readCount()) {
            let id = try readRawID()
            let time = try readLittleEndian(8)
            let count = try readNumber()
            ownerless[id] = StreamGroup.Delivery(
                consumer: .empty, time: Int64(bitPattern: time), count: Int64(bitPattern: count),
                fingerprint: 0)
        }
        for _ in 0..<(try readCount()) {
            let name = try readString()
            stream.apply(.consumer(name, seen: Int64(bitPattern: try readLittleEndian(8))), to: group)
            for _ in 0..<(try readCount()) {
                let id = try readRawID()
                guard var delivery = ownerless.removeValue(forKey: id) else { throw BadData() }
                delivery.consumer = name
                stream.apply(.delivery(id, delivery), to: group)
            }
        }
        guard ownerless.isEmpty else { throw BadData() }
    }

    private static func decodeNode(_ node: [ByteString], from first: EntryID, to stream: StreamObject)
        throws(BadData)
    {
        var rest = node[...]
        func number() throws(BadData) -> UInt64 {
            guard let number = rest.popFirst()?.integer else { throw BadData() }
            return UInt64(bitPattern: number)
        }
        func take(_ count: UInt64) throws(BadData) -> [ByteString] {
            guard count <= rest.count else { throw BadData() }
            defer { rest = rest.dropFirst(Int(count)) }
            return Array(rest.prefix(Int(count)))
        }
        _ = try take(2)
        let common = try take(try number())
        guard try number() == 0 else { throw BadData() }
        while !rest.isEmpty {
            let flags = try number()
            let milliseconds = try number()
            let sequence = try number()
            let id = EntryID(
                milliseconds: first.milliseconds &+ milliseconds, sequence: first.sequence &+ sequence)
            let words: [ByteString] =
                flags & 2 == 0
                ? try take(try number() &* 2)
                : zip(common, try take(UInt64(common.count))).flatMap { [$0, $1] }
            _ = try number()
            guard flags & 1 == 0 else { continue }
            guard id > stream.last, !words.isEmpty else { throw BadData() }
            stream.set(id, words)
        }
    }
}
