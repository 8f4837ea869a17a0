// XREAD and XREADGROUP, blocking and non-blocking.

/// The XREADGROUP options that apply to each of its streams.
struct ConsumerGroupReadOptions {
    var group: ByteString
    var consumer: ByteString
    var count: Int
    var needsAcknowledgement: Bool
}

extension Keyspace {
    private struct StreamReadOptions {
        /// The COUNT option, or 0 for no limit.
        var count = 0
        var block: Int64?
        var member: (group: ByteString, consumer: ByteString)?
        var needsAcknowledgement = true
        /// The index of the first key in the arguments.
        var keys = 0
    }

    /// The maximum number of entries that a blocked read returns if it has no COUNT option.
    private static let entriesAfterWait = 1_000

    private func parseStreamReadOptions(asGroup: Bool) throws(RedisError) -> StreamReadOptions {
        var (options, position) = (StreamReadOptions(), 1)
        while options.keys == 0 {
            guard position < arguments.count else { throw .syntax }
            let word = arguments[position]
            let more = arguments.count - position - 1
            if word.equalsKeyword("count"), more > 0 {
                options.count = Int(max(try integerArgument(position + 1), 0))
            } else if word.equalsKeyword("block"), more > 0 {
                if isInScript {
                    throw RedisError(
                        "", arguments[0], " command is not allowed with BLOCK option from scripts")
                }
                guard let given = arguments[position + 1].integer else {
                    throw RedisError("timeout is not an integer or out of range")
                }
                guard given >= 0 else { throw RedisError("timeout is negative") }
                options.block = given
            } else if word.equalsKeyword("streams"), more > 0 {
                guard more % 2 == 0 else {
                    throw RedisError(
                        "Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified."
                    )
                }
                options.keys = position + 1
            } else if word.equalsKeyword("noack") || word.equalsKeyword("group") && more > 1 {
                guard asGroup else {
                    throw RedisError(
                        "The \(word.text.uppercased()) option is only supported by XREADGROUP. "
                            + "You called XREAD instead.")
                }
                if word.equalsKeyword("group") {
                    options.member = (arguments[position + 1], arguments[position + 2])
                    position += 1
                } else {
                    options.needsAcknowledgement = false
                    position -= 1
                }
            } else {
                throw .syntax
            }
            position += 2
        }
        if asGroup, options.member == nil { throw RedisError("Missing GROUP option for XREADGROUP") }
        return options
    }

    /// Returns the consumer group that the command `words` reads with, or nil if it isn't a valid XREADGROUP.
    mutating func consumerGroupName(inCommand words: ContiguousArray<ByteString>) -> ByteString? {
        guard words.first?.equalsKeyword("xreadgroup") == true else { return nil }
        let before = arguments
        defer { arguments = before }
        arguments = words
        return (try? parseStreamReadOptions(asGroup: true))?.member?.group
    }

    mutating func executeXREAD(isXREADGROUP asGroup: Bool) throws(RedisError) {
        let options = try parseStreamReadOptions(asGroup: asGroup)
        let number = (arguments.count - options.keys) / 2
        let keys = Array(arguments[options.keys..<options.keys + number])
        var streams: [(key: ByteString, object: StreamObject?, after: EntryID)] = []
        for (key, position) in zip(keys, arguments.suffix(number)) {
            let object = try findStreamForRead(key)
            if let member = options.member, object?.consumerGroup(named: member.group) == nil {
                throw .noSuchConsumerGroup(key, member.group, " in XREADGROUP with GROUP option")
            }
            streams.append((key, object, try Keyspace.parseStartID(position, object, asGroup: asGroup)))
        }
        let most = options.count == 0 ? Int.max : options.count
        var read = options.member.map {
            ConsumerGroupReadOptions(
                group: $0.group, consumer: $0.consumer, count: most,
                needsAcknowledgement: options.needsAcknowledgement)
        }
        // Insert the reply's header afterwards, because the number of streams served isn't known in advance: a key may be named twice.
        let start = reply.bytes.count
        var served = 0
        for (key, object, after) in streams {
            guard let object else { continue }
            if let read {
                if deliverEntriesToConsumer(read, key: key, stream: object, after: after) { served += 1 }
            } else if writeStreamEntries(object, of: key, after: after, count: most) {
                served += 1
            }
        }
        guard served == 0 else { return insertStreamsReplyHeader(streamCount: served, atOffset: start) }
        guard let block = options.block, mayWait else { return reply.writeNullArray() }
        let count = options.count == 0 ? Keyspace.entriesAfterWait : most
        read?.count = count
        let after: [ByteString: EntryID] = Dictionary(streams.map { ($0.key, $0.after) }) { first, _ in first
        }
        wait = BlockedCommandCondition(
            keys: keys, purpose: read.map { .readGroup($0) } ?? .read(after: after, count: count),
            timeout: block)
    }

    /// Parses the ID after which to read. `$` is the stream's last ID, and `>` is represented by the greatest ID.
    private static func parseStartID(
        _ text: ByteString, _ object: StreamObject?, asGroup: Bool
    ) throws(RedisError) -> EntryID {
        if text == "$" {
            guard asGroup else { return object?.last ?? .least }
            throw RedisError(
                "The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this "
                    + "consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just "
                    + "return an empty result set.")
        }
        guard text == ">" else { return try parseStreamID(text, defaultSequence: 0) }
        guard !asGroup else { return .greatest }
        throw RedisError(
            "The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option."
        )
    }

    // MARK: Replies

    private mutating func insertStreamsReplyHeader(streamCount streams: Int, atOffset start: Int) {
        reply.bytes.insert(contentsOf: "\(reply.isRESP3 ? "%" : "*")\(streams)\r\n".utf8, at: start)
    }

    private mutating func writeStreamHeader(of key: ByteString, entries: Int) {
        if !reply.isRESP3 { reply.writeArrayHeader(2) }
        reply.writeBulk(key)
        reply.writeArrayHeader(entries)
    }

    /// Writes up to `count` entries with IDs above `after` to the reply. Returns false if there are none.
    private mutating func writeStreamEntries(
        _ object: StreamObject, of key: ByteString, after: EntryID, count: Int
    )
        -> Bool
    {
        let positions = ((after.next.map(object.position) ?? object.count)..<object.count).prefix(count)
        guard !positions.isEmpty else { return false }
        writeStreamHeader(of: key, entries: positions.count)
        for position in positions { writeStreamEntry(object[position]) }
        return true
    }

    /// Delivers new entries for `>`, and otherwise the consumer's pending entries above `after`. Returns false if there are no
    /// new entries for `>`.
    private mutating func deliverEntriesToConsumer(
        _ read: ConsumerGroupReadOptions, key: ByteString, stream object: StreamObject, after: EntryID
    ) -> Bool {
        guard let group = object.consumerGroup(named: read.group) else { return false }
        let open = ConsumerGroupContext(key: key, stream: object, group: group)
        if let first = after.next {
            updateConsumerSeenTime(read.consumer, in: open)
            redeliverPendingEntries(options: read, startingAt: first, context: open)
        } else {
            let positions = object.undeliveredIndices(for: group, atMost: read.count)
            guard !positions.isEmpty else { return false }
            updateConsumerSeenTime(read.consumer, in: open)
            deliverNewEntries(atIndices: positions, options: read, context: open)
        }
        countGroupChangeAndUpdateFootprint(open)
        return true
    }

    private mutating func deliverNewEntries(
        atIndices positions: [Int], options read: ConsumerGroupReadOptions, context open: ConsumerGroupContext
    ) {
        let stream = open.stream
        let unknown = StreamConsumerGroup.ReadPosition.unknown
        var position = open.group.position
        writeStreamHeader(of: open.key, entries: positions.count)
        for index in positions {
            let entry = stream[index]
            writeStreamEntry(entry)
            if entry.id > position.id {
                let isCounted = position.read != unknown && !stream.mayHaveDeletedEntries(from: entry.id)
                position.read =
                    isCounted ? position.read &+ 1 : stream.countOfEntriesEverAdded(through: entry.id)
                position.id = entry.id
            }
            let fingerprint = settings.hasReplicas ? entry.fingerprint : 0
            if read.needsAcknowledgement {
                let delivery = StreamConsumerGroup.Delivery(
                    consumer: read.consumer, time: now, count: 1, fingerprint: fingerprint)
                applyAndRecordConsumerGroupChange(open, .delivery(entry.id, delivery))
            } else if settings.hasReplicas {
                applyAndRecordConsumerGroupChange(open, .done(entry.id, fingerprint: fingerprint))
            }
        }
        if settings.hasReplicas { return applyAndRecordConsumerGroupChange(open, .progress(position)) }
        // Set the consumer group's position to the last entry that this call delivered, even if that moves it backwards. If the
        // store used to be eventually consistent, there may be undelivered entries before the old position.
        position.id = stream[positions[positions.count - 1]].id
        setGroupPosition(open, to: position)
    }

    private mutating func redeliverPendingEntries(
        options read: ConsumerGroupReadOptions, startingAt first: EntryID, context open: ConsumerGroupContext
    ) {
        let pending = open.group.consumers[read.consumer]?.pending ?? SortedEntryIDSet()
        let positions = pending.positions(from: first).prefix(read.count)
        writeStreamHeader(of: open.key, entries: positions.count)
        for id in positions.map({ pending[$0] }) {
            guard let entry = open.stream.entry(id), var delivery = open.group.delivery(of: id) else {
                reply.writeArrayHeader(2)
                reply.writeBulk(id.text)
                reply.writeNullArray()
                continue
            }
            writeStreamEntry(entry)
            (delivery.time, delivery.count) = (now, delivery.count &+ 1)
            applyAndRecordConsumerGroupChange(open, .delivery(id, delivery))
        }
    }

    // MARK: Serving blocked reads

    /// Replies to a blocked XREAD. Returns false if there are no entries for it yet.
    mutating func serveBlockedXREAD(stream object: StreamObject, key: ByteString, after: EntryID, count: Int)
        -> Bool
    {
        let start = reply.bytes.count
        guard writeStreamEntries(object, of: key, after: after, count: count) else { return false }
        insertStreamsReplyHeader(streamCount: 1, atOffset: start)
        return true
    }

    /// Replies to a blocked XREADGROUP. Returns false if it must keep waiting.
    mutating func serveBlockedXREADGROUP(_ read: ConsumerGroupReadOptions, key: ByteString) -> Bool {
        let start = reply.bytes.count
        if let index = findItemIndex(key), case .stream(let object) = value(at: index),
            object.consumerGroup(named: read.group) != nil
        {
            guard deliverEntriesToConsumer(read, key: key, stream: object, after: .greatest) else {
                return false
            }
            insertStreamsReplyHeader(streamCount: 1, atOffset: start)
        } else {
            // The lookup failed, but the stream may not have been deleted. An expired key stays in place while a background job
            // has locked it.
            guard let error = deletedStreamOrGroupError(group: read.group, key: key, database: selected)
            else { return false }
            reply.writeError(error.text)
        }
        return true
    }

    /// Returns the error for a blocked reader whose stream or group was deleted, or nil if both exist.
    func deletedStreamOrGroupError(group: ByteString, key: ByteString, database: Int) -> RedisError? {
        guard case .stream(let object)? = databases[database].items[key]?.value else {
            return RedisError(coded: "UNBLOCKED the stream key no longer exists")
        }
        guard object.consumerGroup(named: group) == nil else { return nil }
        return RedisError(coded: "NOGROUP the consumer group this client was blocked on no longer exists")
    }
}
