import Primitives

/// A stream entry's ID: a time in milliseconds, and a sequence number within that millisecond.
package struct EntryID: Hashable, Comparable, Sendable {
    package var milliseconds: UInt64
    package var sequence: UInt64

    static let least = EntryID(milliseconds: 0, sequence: 0)
    static let greatest = EntryID(milliseconds: .max, sequence: .max)

    package init(milliseconds: UInt64, sequence: UInt64) {
        self.milliseconds = milliseconds
        self.sequence = sequence
    }

    /// Decodes an ID from sixteen big-endian bytes. Returns nil for any other length.
    package init?(_ bytes: ByteString) {
        guard bytes.count == 16 else { return nil }
        self.init(milliseconds: 0, sequence: 0)
        for index in 0..<8 {
            milliseconds = milliseconds << 8 | UInt64(bytes[index])
            sequence = sequence << 8 | UInt64(bytes[8 + index])
        }
    }

    /// The stored form of the ID: sixteen bytes that sort in ID order.
    package var bytes: ByteString {
        var writer = CompactWriter()
        writer.writeEntryID(self)
        return ByteString(writer.bytes)
    }

    package static func < (left: EntryID, right: EntryID) -> Bool {
        left.milliseconds == right.milliseconds
            ? left.sequence < right.sequence : left.milliseconds < right.milliseconds
    }

    /// The next higher ID, or nil if this is the greatest.
    var next: EntryID? {
        if sequence < .max { return EntryID(milliseconds: milliseconds, sequence: sequence + 1) }
        return milliseconds < .max ? EntryID(milliseconds: milliseconds + 1, sequence: 0) : nil
    }

    var previous: EntryID? {
        if sequence > 0 { return EntryID(milliseconds: milliseconds, sequence: sequence - 1) }
        return milliseconds > 0 ? EntryID(milliseconds: milliseconds - 1, sequence: .max) : nil
    }

    var text: String { "\(milliseconds)-\(sequence)" }
}

/// A Redis stream: entries sorted by ID. An empty stream still remembers the last ID that it assigned.
final class StreamObject {
    struct Entry {
        let id: EntryID
        /// The entry's fields and values, alternating.
        let words: [ByteString]

        fileprivate var footprint: Int { words.reduce(64) { $0 &+ $1.count &+ 32 } }

        /// A nonzero hash of the entry's fields and values, which is the same in every release.
        var fingerprint: UInt64 {
            var hash = StableHash()
            for word in words { hash.combine(word) }
            return hash.value >> 29 | 1
        }
    }

    private var entries: ContiguousArray<Entry> = []
    /// The index of the first entry. Trimming advances it, and the slots of trimmed entries are removed later in bulk.
    private var start = 0
    /// The stream's last ID. An entry that XADD adds must have a higher one.
    private(set) var last = EntryID.least
    /// The value that was explicitly set as the stream's last ID, regardless of the IDs of its entries.
    private var said = EntryID.least
    private(set) var footprint = 0
    /// The number of entries deleted or trimmed, and the highest ID that XDEL has deleted. Adding an entry changes neither.
    /// XSETID can set both.
    var removed: Int64 = 0
    var highestDeleted = EntryID.least
    /// The consumer groups by name. Includes groups that have leftover data but no start position; clients don't see those groups.
    private(set) var groups: [ByteString: StreamConsumerGroup] = [:]

    init() {}

    init(copying other: StreamObject) {
        entries = ContiguousArray(other.entries[other.start...])
        last = other.last
        said = other.last
        removed = other.removed
        highestDeleted = other.highestDeleted
        footprint = other.footprint
        groups = other.groups.mapValues { StreamConsumerGroup(copying: $0) }
    }

    var count: Int { entries.count - start }
    /// The total number of entries ever added to the stream.
    var totalAddedCount: Int64 { removed &+ Int64(count) }

    subscript(index: Int) -> Entry { entries[start + index] }

    /// Returns the index of the first entry whose ID is at least `id`, or `count` if there is none.
    func position(of id: EntryID) -> Int {
        var low = start
        var high = entries.count
        if let end = entries.last, end.id < id { return count }
        while low < high {
            let middle = low + (high - low) / 2
            if entries[middle].id < id { low = middle + 1 } else { high = middle }
        }
        return low - start
    }

    func entry(_ id: EntryID) -> Entry? {
        let position = position(of: id)
        return position < count && self[position].id == id ? self[position] : nil
    }

    func contains(_ id: EntryID) -> Bool { entry(id) != nil }

    /// Adds an entry, or replaces the one of the same id.
    func setEntry(_ id: EntryID, fieldsAndValues words: [ByteString]) {
        let entry = Entry(id: id, words: words)
        let position = start + self.position(of: id)
        if position < entries.count, entries[position].id == id {
            footprint &-= entries[position].footprint
            entries[position] = entry
        } else {
            entries.insert(entry, at: position)
        }
        footprint &+= entry.footprint
        last = max(last, id)
        for group in groups.values { group.searchFrom = min(group.searchFrom, id) }
    }

    /// Removes the entry with `id`. Returns false if there is none.
    @discardableResult
    func remove(_ id: EntryID) -> Bool {
        let position = position(of: id)
        guard position < count, self[position].id == id else { return false }
        footprint &-= self[position].footprint
        if position <= count / 2 {
            // Shift the shorter side, because consumers usually delete near the front of a long stream.
            for index in (start..<start + position).reversed() { entries.swapAt(index, index + 1) }
            entries[start] = Entry(id: id, words: [])
            start += 1
            if start > 64, start > entries.count / 2 {
                entries.removeFirst(start)
                start = 0
            }
        } else {
            entries.remove(at: start + position)
        }
        return true
    }

    /// Sets the stream's last ID explicitly. If an entry has a higher ID, that entry's ID counts as the last ID instead.
    func setLastID(_ id: EntryID) {
        said = id
        recomputeLastID()
    }

    /// Sets `last` to the explicitly set ID (`said`) or the last entry's ID, whichever is higher. The IDs of removed entries
    /// don't count; otherwise the result would depend on the order in which a replica received the changes.
    func recomputeLastID() { last = count > 0 ? max(said, self[count - 1].id) : said }

    // MARK: Consumer groups

    func consumerGroup(named name: ByteString) -> StreamConsumerGroup? {
        groups[name].flatMap { $0.exists ? $0 : nil }
    }

    var sortedGroups: [StreamConsumerGroup] { groups.values.sorted { $0.name < $1.name } }

    func apply(_ record: ConsumerGroupRecord, toGroup name: ByteString) {
        let known = groups[name]
        let group = known ?? StreamConsumerGroup(name: name)
        footprint -= known?.footprint ?? 0
        group.apply(record)
        switch record {
        case .delivery(let id, _) where id < group.searchFrom, .done(let id, _) where id < group.searchFrom:
            if let entry = entry(id), group.needsDelivery(entry) { group.searchFrom = id }
        default: break
        }
        if group.isEmpty { groups[name] = nil } else { footprint += group.footprint }
        if known == nil, !group.isEmpty { groups[name] = group }
    }

    // MARK: Encoding as mutations

    /// The placeholder entry ID under which a mutation stores the stream's deletion counters, `removed` and `highestDeleted`.
    static let removalsName: ByteString = "-"

    func removalCountersMutation(of key: ByteString) -> Mutation {
        var writer = CompactWriter()
        writer.writeEntryID(highestDeleted)
        writer.writeSignedVarint(removed)
        return .setEntry(key, id: StreamObject.removalsName, ByteString(writer.bytes))
    }

    func decodeDeletionCounters(from value: ByteString?) {
        var reader = CompactReader(value?.bytes ?? [])
        highestDeleted = (try? reader.readEntryID()) ?? .least
        removed = (try? reader.readSignedVarint()) ?? 0
    }

    /// Returns the mutations that recreate the stream, except for its entries.
    func metadataMutations(of key: ByteString) -> [Mutation] {
        var all: [Mutation] = [.setEntry(key, id: EntryID.least.bytes, last.bytes)]
        if removed != 0 || highestDeleted != .least { all.append(removalCountersMutation(of: key)) }
        for group in sortedGroups {
            all += group.allRecords().map { $0.asMutation(streamKey: key, groupName: group.name) }
        }
        return all
    }
}

/// Encodes an entry's fields and values as a single byte string, as used in mutations and by replicas.
enum StreamEntryCoding {
    static func encodeFields(_ words: [ByteString]) -> ByteString {
        var writer = CompactWriter()
        for word in words { writer.writeString(word) }
        return ByteString(writer.bytes)
    }

    /// Decodes an entry's fields and values. Returns nil if the bytes are malformed.
    static func decodeFields(_ value: ByteString) -> [ByteString]? {
        var reader = CompactReader(value.bytes)
        var words: [ByteString] = []
        while reader.remaining > 0 {
            guard let word = try? reader.readString() else { return nil }
            words.append(word)
        }
        return words.isEmpty || words.count % 2 == 1 ? nil : words
    }
}
