// Commands on the entries of streams (Redis's t_stream.c).
//
// Theory of operation
//
//   Under `eventual` consistency, an entry is a value keyed by its ID, with the same observed-remove semantics as a hash field. A
//   stream retains its last ID even if all entries are removed. That ID is stored under the ID 0-0, which no entry has, and is
//   written when the entry that carried it is removed. IDs generated from the time (`*`) end in a number specific to the replica,
//   so that two replicas rarely generate the same ID. If two replicas concurrently add different entries with the same ID, the
//   later entry keeps the ID. The other entry's replica moves that entry to a new ID.
//
//   Entries from other replicas have IDs from those replicas' clocks. So a reader that requests the entries after the last ID
//   that it saw can miss such an entry. A consumer group doesn't; see `StreamConsumerGroup`.

import Primitives

extension Keyspace {
    // MARK: Lookup

    mutating func findStreamForRead(_ key: ByteString) throws(RedisError) -> StreamObject? {
        guard let index = findItemIndexForRead(key) else { return nil }
        guard case .stream(let object) = value(at: index) else { throw .wrongType }
        return object
    }

    mutating func findStreamForWrite(
        _ key: ByteString
    ) throws(RedisError) -> (index: Int, object: StreamObject)? {
        guard let index = findItemIndex(key) else { return nil }
        guard case .stream(let object) = value(at: index) else { throw .wrongType }
        return (index, object)
    }

    // MARK: Adding

    mutating func addStreamEntry() throws(RedisError) {
        let key = arguments[1]
        var position = 2
        var makes = true
        let trimming = try parseTrimOptions(&position) { argument in
            guard argument.equalsKeyword("nomkstream") else { return false }
            makes = false
            return true
        }
        guard position < arguments.count else { throw .wrongArgumentCount(commandName) }
        let wanted = try NewStreamID(arguments[position])
        guard arguments.count - position >= 3, (arguments.count - position) % 2 == 1 else {
            throw .wrongArgumentCount(commandName)
        }
        if wanted == .exact(.least) {
            throw RedisError("The ID specified in XADD must be greater than 0-0")
        }
        let found = try findStreamForWrite(key)
        if found == nil, !makes { return reply.writeNull() }
        let object = found?.object ?? StreamObject()
        let id = try nextStreamEntryID(wanted, after: object.last, isNewStream: found == nil)
        let index = found?.index ?? addItem(key, .stream(object))
        let words = Array(arguments[(position + 1)...])
        object.setEntry(id, fieldsAndValues: words)
        recordMutation(
            .setEntry(databaseQualifiedKey(key), id: id.bytes, StreamEntryCoding.encodeFields(words)))
        notifyKeyEvent(.stream, "xadd", key)
        if let trimming, trimStreamEntries(key, object, trimming) > 0 {
            notifyKeyEvent(.stream, "xtrim", key)
        }
        didModifyItem(at: index)
        scheduleRetryOfClientsBlocked(on: key)
        reply.writeBulk(id.text)
    }

    private enum NewStreamID: Equatable {
        case time
        case within(milliseconds: UInt64)
        case exact(EntryID)

        init(_ text: ByteString) throws(RedisError) {
            if text.bytes == [UInt8(ascii: "*")] {
                self = .time
            } else if text.bytes.suffix(2) == [UInt8(ascii: "-"), UInt8(ascii: "*")] {
                guard let milliseconds = Keyspace.parseUnsigned(text.bytes.dropLast(2)) else {
                    throw .streamID
                }
                self = .within(milliseconds: milliseconds)
            } else {
                self = .exact(try Keyspace.parseStreamID(text, defaultSequence: 0))
            }
        }
    }

    private func nextStreamEntryID(
        _ wanted: NewStreamID, after last: EntryID, isNewStream isNew: Bool
    ) throws(RedisError) -> EntryID {
        let small = RedisError(
            "The ID specified in XADD is equal or smaller than the target stream top item")
        if last == .greatest {
            throw RedisError("The stream has exhausted the last possible ID, unable to add more items")
        }
        switch wanted {
        case .time:
            let milliseconds = max(UInt64(max(now, 0)), last.milliseconds)
            let own = settings.streamSequence
            if milliseconds > last.milliseconds { return EntryID(milliseconds: milliseconds, sequence: own) }
            // The new ID has the same millisecond as the last one, so it needs a higher sequence number. If there are other
            // writers, the numbers that this replica generates are `streamSequenceStep` apart.
            let step = KeyspaceSettings.streamSequenceStep
            let (sum, over) = last.sequence.addingReportingOverflow(own == 0 ? 1 : step)
            guard !over else { return EntryID(milliseconds: milliseconds &+ 1, sequence: own) }
            return EntryID(milliseconds: milliseconds, sequence: own == 0 ? sum : sum / step * step + own)
        case .within(let milliseconds):
            if isNew || milliseconds > last.milliseconds {
                return EntryID(milliseconds: milliseconds, sequence: milliseconds == 0 ? 1 : 0)
            }
            guard milliseconds == last.milliseconds, last.sequence < .max else { throw small }
            return EntryID(milliseconds: milliseconds, sequence: last.sequence + 1)
        case .exact(let id):
            guard id > last else { throw small }
            return id
        }
    }

    // MARK: Trimming

    private struct StreamTrimOptions {
        var least: EntryID?
        var count: Int?
        var isApproximate = false
        var limit: Int?
    }

    /// Parses MAXLEN or MINID with their options, and advances `index` past them. Returns nil if neither is given.
    ///
    /// - Parameter other: accepts additional options. Parsing stops at the first argument that it rejects. If `other` is nil, any
    ///   other argument is a syntax error.
    private func parseTrimOptions(
        _ index: inout Int, other: ((ByteString) -> Bool)? = nil
    ) throws(RedisError) -> StreamTrimOptions? {
        var (trimming, isGiven) = (StreamTrimOptions(), false)
        while index < arguments.count {
            let isCount = arguments[index].equalsKeyword("maxlen")
            if isCount || arguments[index].equalsKeyword("minid"), index + 1 < arguments.count {
                if isGiven {
                    throw RedisError(
                        "syntax error, MAXLEN and MINID options at the same time are not compatible")
                }
                isGiven = true
                index += 1
                let sign = index + 1 < arguments.count ? arguments[index].bytes : []
                trimming.isApproximate = sign == [UInt8(ascii: "~")]
                if trimming.isApproximate || sign == [UInt8(ascii: "=")] { index += 1 }
                if isCount {
                    guard let count = arguments[index].integer else { throw .notInteger }
                    guard count >= 0 else { throw RedisError("The MAXLEN argument must be >= 0.") }
                    trimming.count = Int(count)
                } else {
                    trimming.least = try Keyspace.parseStreamID(arguments[index], defaultSequence: 0)
                }
            } else if arguments[index].equalsKeyword("limit"), index + 1 < arguments.count {
                index += 1
                guard let limit = arguments[index].integer else { throw .notInteger }
                guard limit >= 0 else { throw RedisError("The LIMIT argument must be >= 0.") }
                trimming.limit = Int(limit)
            } else if let other {
                if !other(arguments[index]) { break }
            } else {
                throw .syntax
            }
            index += 1
        }
        if trimming.limit != nil, !isGiven {
            throw RedisError("syntax error, LIMIT cannot be used without specifying a trimming strategy")
        }
        if trimming.limit != nil, !trimming.isApproximate {
            throw RedisError("syntax error, LIMIT cannot be used without the special ~ option")
        }
        return isGiven ? trimming : nil
    }

    /// Trims the stream, and returns the number of removed entries. Approximate trimming removes whole nodes, as if the stream
    /// had always been divided into nodes of `streamNodeEntries` entries.
    private mutating func trimStreamEntries(
        _ key: ByteString, _ object: StreamObject, _ trimming: StreamTrimOptions
    ) -> Int {
        var excess = 0
        if let count = trimming.count { excess = max(object.count - count, 0) }
        if let least = trimming.least { excess = object.position(of: least) }
        if trimming.isApproximate {
            let limit = trimming.limit ?? 100 * streamNodeEntries
            if limit > 0 { excess = min(excess, limit) }
            // Round the number of removed entries down to whole nodes of `streamNodeEntries` entries. Don't round if all entries
            // are removed, so that a partly filled last node is removed too.
            if excess < object.count {
                let gone = Int(object.removed.magnitude % UInt64(streamNodeEntries))
                excess = max(excess - (gone + excess) % streamNodeEntries, 0)
            }
        }
        for _ in 0..<excess { removeStreamEntry(object[0].id, key: key, from: object) }
        if excess > 0 { updateStreamRemovalCounters(adding: excess, key: key, stream: object) }
        return excess
    }

    var streamNodeEntries: Int {
        settings.streamNodeEntries == 0 ? 100 : min(settings.streamNodeEntries, 10_000)
    }

    mutating func trimStream() throws(RedisError) {
        var position = 2
        guard let trimming = try parseTrimOptions(&position), position == arguments.count else {
            throw .syntax
        }
        guard let (index, object) = try findStreamForWrite(arguments[1]) else { return reply.writeInteger(0) }
        let count = trimStreamEntries(arguments[1], object, trimming)
        if count > 0 {
            didModifyItem(at: index)
            notifyKeyEvent(.stream, "xtrim", arguments[1])
        }
        reply.writeInteger(count)
    }

    /// Removes an entry. The stream's last ID is preserved, even if it belongs to that entry.
    private mutating func removeStreamEntry(_ id: EntryID, key: ByteString, from object: StreamObject) {
        if id == object.last || object.count == 1 {
            recordMutation(.setEntry(databaseQualifiedKey(key), id: EntryID.least.bytes, object.last.bytes))
            object.setLastID(object.last)
        }
        object.remove(id)
        recordMutation(.removeEntry(databaseQualifiedKey(key), id: id.bytes))
        guard object.groups.values.contains(where: { $0.done[id] != nil }) else { return }
        for group in object.sortedGroups {
            forgetAcknowledgement(of: id, in: ConsumerGroupContext(key: key, stream: object, group: group))
        }
    }

    /// Adds `count` to the stream's count of removed entries. Does nothing if another replica of a strongly consistent store runs
    /// release 0.1.0, because that replica would lose the count.
    private mutating func updateStreamRemovalCounters(
        adding count: Int, key: ByteString, stream object: StreamObject,
        highestDeletedID deleted: EntryID = .least
    ) {
        guard !strong.hasOlder else { return }
        object.removed &+= Int64(count)
        object.highestDeleted = max(object.highestDeleted, deleted)
        recordMutation(object.removalCountersMutation(of: databaseQualifiedKey(key)))
        // Remove the acknowledgements of entries that no longer exist, once a group has more than twice as many acknowledgements
        // as the stream has entries. They are left behind when one replica acknowledges an entry while another replica removes
        // it.
        for group in object.sortedGroups where group.done.count > 2 * object.count {
            for id in group.done.keys.sorted() where !object.contains(id) {
                forgetAcknowledgement(
                    of: id, in: ConsumerGroupContext(key: key, stream: object, group: group))
            }
        }
    }

    mutating func deleteStreamEntries() throws(RedisError) {
        guard let (index, object) = try findStreamForWrite(arguments[1]) else { return reply.writeInteger(0) }
        var ids: [EntryID] = []
        for index in 2..<arguments.count {
            ids.append(try Keyspace.parseStreamID(arguments[index], defaultSequence: 0))
        }
        var (count, highest) = (0, EntryID.least)
        for id in ids where object.contains(id) {
            removeStreamEntry(id, key: arguments[1], from: object)
            count = count + 1
            highest = max(highest, id)
        }
        if count > 0 {
            updateStreamRemovalCounters(
                adding: count, key: arguments[1], stream: object, highestDeletedID: highest)
            didModifyItem(at: index)
            notifyKeyEvent(.stream, "xdel", arguments[1])
        }
        reply.writeInteger(count)
    }

    mutating func executeXSETID() throws(RedisError) {
        func valueTooSmallError(_ what: String, _ than: String) -> RedisError {
            RedisError("The \(what) specified in XSETID is smaller than the \(than)")
        }
        let id = try Keyspace.parseStreamID(arguments[2], defaultSequence: 0)
        var (added, deleted): (Int64?, EntryID) = (nil, .least)
        for index in stride(from: 3, to: arguments.count, by: 2) {
            guard index + 1 < arguments.count else { throw .syntax }
            if arguments[index].equalsKeyword("entriesadded") {
                added = try integerArgument(index + 1)
                guard added ?? 0 >= 0 else { throw RedisError("entries_added must be positive") }
            } else if arguments[index].equalsKeyword("maxdeletedid") {
                deleted = try Keyspace.parseStreamID(arguments[index + 1], defaultSequence: 0)
                guard id >= deleted else { throw valueTooSmallError("ID", "provided max_deleted_entry_id") }
            } else {
                throw .syntax
            }
        }
        guard let (index, object) = try findStreamForWrite(arguments[1]) else { throw .noKey }
        if object.count > 0, id < object[object.count - 1].id {
            throw valueTooSmallError("ID", "target stream top item")
        }
        if let added, added < object.count {
            throw valueTooSmallError("entries_added", "target stream length")
        }
        object.setLastID(id)
        recordMutation(.setEntry(databaseQualifiedKey(arguments[1]), id: EntryID.least.bytes, id.bytes))
        if added != nil || deleted != .least, !strong.hasOlder {
            if let added { object.removed = added - Int64(object.count) }
            if deleted != .least { object.highestDeleted = deleted }
            recordMutation(object.removalCountersMutation(of: databaseQualifiedKey(arguments[1])))
        }
        didModifyItem(at: index)
        notifyKeyEvent(.stream, "xsetid", arguments[1])
        reply.writeOK()
    }

    // MARK: Reading

    mutating func countStreamEntries() throws(RedisError) {
        reply.writeInteger(try findStreamForRead(arguments[1])?.count ?? 0)
    }

    mutating func replyWithStreamRange(reversed: Bool) throws(RedisError) {
        let start = try parseStreamBound(reversed ? 3 : 2, isStart: true)
        let end = try parseStreamBound(reversed ? 2 : 3, isStart: false)
        var most = Int.max
        for index in stride(from: 4, to: arguments.count, by: 2) {
            guard index + 1 < arguments.count, arguments[index].equalsKeyword("count") else { throw .syntax }
            most = Int(max(try integerArgument(index + 1), 0))
        }
        guard let object = try findStreamForRead(arguments[1]) else { return reply.writeEmptyArray() }
        if most == 0 { return reply.writeNullArray() }
        guard start <= end else { return reply.writeEmptyArray() }
        let first = object.position(of: start)
        let past = end.next.map { object.position(of: $0) } ?? object.count
        let positions =
            reversed ? Array((first..<past).suffix(most).reversed()) : Array((first..<past).prefix(most))
        reply.writeArrayHeader(positions.count)
        for position in positions { writeStreamEntry(object[position]) }
    }

    mutating func writeStreamEntry(_ entry: StreamObject.Entry) {
        reply.writeArrayHeader(2)
        reply.writeBulk(entry.id.text)
        reply.writeArrayHeader(entry.words.count)
        for word in entry.words { reply.writeBulk(word) }
    }

    /// Parses a bound of XRANGE: an id, an exclusive id, `-` or `+`.
    func parseStreamBound(_ index: Int, isStart: Bool) throws(RedisError) -> EntryID {
        let text = arguments[index]
        guard text.first == UInt8(ascii: "(") else {
            return try Keyspace.parseStreamID(
                text, defaultSequence: isStart ? 0 : .max, allowsMinAndMax: true)
        }
        let id = try Keyspace.parseStreamID(
            ByteString(Array(text.bytes.dropFirst())), defaultSequence: isStart ? 0 : .max)
        guard let inner = isStart ? id.next : id.previous else {
            throw RedisError("invalid \(isStart ? "start" : "end") ID for the interval")
        }
        return inner
    }

    // MARK: Parsing entry IDs

    /// Parses a stream ID of the form `ms-seq`. If `-seq` is missing, the ID gets the sequence number `sequence`. If `knowsEnds`
    /// is true, `-` and `+` are accepted as the least and the greatest ID.
    static func parseStreamID(
        _ text: ByteString, defaultSequence sequence: UInt64, allowsMinAndMax knowsEnds: Bool = false
    ) throws(RedisError) -> EntryID {
        let bytes = text.bytes
        if bytes == [UInt8(ascii: "-")], knowsEnds { return .least }
        if bytes == [UInt8(ascii: "+")], knowsEnds { return .greatest }
        let dash = bytes.firstIndex(of: UInt8(ascii: "-")) ?? bytes.count
        guard let milliseconds = parseUnsigned(bytes[..<dash]) else { throw .streamID }
        if dash == bytes.count { return EntryID(milliseconds: milliseconds, sequence: sequence) }
        guard let sequence = parseUnsigned(bytes[(dash + 1)...]) else { throw .streamID }
        return EntryID(milliseconds: milliseconds, sequence: sequence)
    }

    /// Parses a decimal number. Returns nil unless `digits` consists of 1 to 20 digits and the number fits in 64 bits.
    private static func parseUnsigned(_ digits: ArraySlice<UInt8>) -> UInt64? {
        guard !digits.isEmpty, digits.count <= 20 else { return nil }
        var value: UInt64 = 0
        for digit in digits {
            guard digit >= UInt8(ascii: "0"), digit <= UInt8(ascii: "9") else { return nil }
            let (tens, over) = value.multipliedReportingOverflow(by: 10)
            let (sum, under) = tens.addingReportingOverflow(UInt64(digit - UInt8(ascii: "0")))
            guard !over, !under else { return nil }
            value = sum
        }
        return value
    }
}

extension RedisError {
    fileprivate static let streamID = RedisError("Invalid stream ID specified as stream command argument")
}
