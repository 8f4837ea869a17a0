// XGROUP, and the basic operations that all consumer group commands use.

/// A consumer group that a command is working on, with its stream and the stream's key.
struct StreamGroupContext {
    let key: ByteString
    let stream: StreamObject
    let group: StreamGroup
}

extension Keyspace {
    // MARK: Basic operations on consumer groups

    mutating func applyConsumerGroupChange(_ open: StreamGroupContext, _ change: ConsumerGroupRecord) {
        open.stream.apply(change, toGroup: open.group.name)
        if isRecording {
            record(change.asMutation(streamKey: mutationKey(open.key), groupName: open.group.name))
        }
    }

    /// Counts a command's change to the group, and updates the key's memory footprint. As in Redis, clients that watch or track
    /// the key aren't notified.
    mutating func recordConsumerGroupChanged(_ open: StreamGroupContext) {
        changes &+= 1
        if let index = databases[selected].items.index(of: open.key) { updateFootprint(at: index) }
    }

    /// Marks the consumer as seen now, and creates it if needed.
    mutating func markConsumerSeen(_ consumer: ByteString, _ open: StreamGroupContext) {
        if open.group.consumers[consumer] == nil {
            notifyKeyEvent(.stream, "xgroup-createconsumer", open.key)
        }
        if open.group.consumers[consumer]?.seen != now {
            applyConsumerGroupChange(open, .consumer(consumer, seen: now))
        }
    }

    /// Sets the group's last-delivered position, so that no entry up to it remains to be delivered.
    mutating func setGroupPosition(_ open: StreamGroupContext, to position: StreamGroup.ReadPosition) {
        let starts = open.group.starts
        applyConsumerGroupChange(open, .start(position.id, read: position.read))
        for start in starts where start.id != position.id {
            applyConsumerGroupChange(open, .start(start.id, read: nil))
        }
        if open.group.progress != nil { applyConsumerGroupChange(open, .progress(nil)) }
    }

    /// Removes an entry from the pending list, without making it deliverable again. Returns false if it wasn't pending.
    @discardableResult
    mutating func removePendingEntry(_ id: EntryID, _ open: StreamGroupContext) -> Bool {
        guard let delivery = open.group.delivery(of: id) else { return false }
        if delivery.fingerprint != 0, open.stream.entry(id)?.fingerprint == delivery.fingerprint {
            applyConsumerGroupChange(open, .done(id, fingerprint: delivery.fingerprint))
        }
        applyConsumerGroupChange(open, .delivery(id, nil))
        return true
    }

    /// Makes the consumer group forget that the entry `id` was acknowledged. If the acknowledgement applies to the entry's stored
    /// delivery record, that record is removed too.
    mutating func removeAcknowledgementRecord(_ id: EntryID, _ open: StreamGroupContext) {
        guard let done = open.group.done[id] else { return }
        if open.group.deliveries[id]?.fingerprint == done {
            applyConsumerGroupChange(open, .delivery(id, nil))
        }
        applyConsumerGroupChange(open, .done(id, fingerprint: nil))
    }

    /// Applies a stream's metadata record, such as consumer group state, from another replica or the log. A nil `value` removes
    /// the record.
    mutating func applyStreamMetadata(
        _ name: ByteString, _ value: ByteString?, to key: ByteString, at index: Int, _ stream: StreamObject
    ) {
        if name == StreamObject.removalsName { return stream.loadRemovalCounters(value) }
        guard let (group, record) = ConsumerGroupRecord.decode(name, value) else { return }
        let before = stream.consumerGroup(named: group).map {
            (start: $0.start, consumers: $0.consumers.count)
        }
        stream.apply(record, toGroup: group)
        changes &+= 1
        updateFootprint(at: index)
        markKeyReady(key)
        switch (record, before, stream.consumerGroup(named: group)) {
        case (_, nil, _?): notifyKeyEvent(.stream, "xgroup-create", key)
        case (_, _?, nil): notifyKeyEvent(.stream, "xgroup-destroy", key)
        case (.consumer, let old?, let new?) where new.consumers.count != old.consumers:
            notifyKeyEvent(.stream, value == nil ? "xgroup-delconsumer" : "xgroup-createconsumer", key)
        // Send the event only under eventual consistency. Under strong consistency, every delivery moves the group's start
        // position, so a move doesn't mean that XGROUP SETID was run.
        case (.start, let old?, let new?) where new.start != old.start && settings.hasReplicas:
            notifyKeyEvent(.stream, "xgroup-setid", key)
        default: break
        }
    }

    func checkConsumerGroupSupport() throws(RedisError) {
        guard strong.hasOlder else { return }
        throw RedisError(
            "a replica of this state runs mesh 0.1.0, which has no consumer groups: upgrade all replicas first"
        )
    }

    // MARK: XGROUP

    private mutating func existingStreamForXGroup() throws(RedisError) -> StreamObject {
        if let found = try findStreamForWrite(arguments[2]) { return found.object }
        throw RedisError(
            "The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the "
                + "MKSTREAM option to create an empty stream automatically.")
    }

    /// Returns the consumer group named by `arguments[3]`, or throws NOGROUP.
    func consumerGroupFromArguments(of stream: StreamObject) throws(RedisError) -> StreamGroupContext {
        guard let group = stream.consumerGroup(named: arguments[3]) else {
            throw RedisError(
                code: "NOGROUP", "No such consumer group '", arguments[3], "' for key name '", arguments[2],
                "'")
        }
        return StreamGroupContext(key: arguments[2], stream: stream, group: group)
    }

    /// Implements XGROUP CREATE and XGROUP SETID.
    mutating func createOrRepositionGroup(creates: Bool) throws(RedisError) {
        var index = 5
        var makes = false
        var read = StreamGroup.ReadPosition.unknown
        while index < arguments.count {
            if creates, arguments[index].equalsKeyword("mkstream") {
                makes = true
            } else if arguments[index].equalsKeyword("entriesread"), index + 1 < arguments.count {
                index += 1
                read = try integerArgument(index)
                guard read >= -1 else { throw RedisError("value for ENTRIESREAD must be positive or -1") }
            } else {
                throw subcommandSyntaxError
            }
            index += 1
        }
        let stream: StreamObject? =
            makes ? try findStreamForWrite(arguments[2])?.object : try existingStreamForXGroup()
        var open: StreamGroupContext?
        if !creates, let stream { open = try consumerGroupFromArguments(of: stream) }
        guard arguments.count <= (creates ? 8 : 7) else { throw subcommandSyntaxError }
        let id: EntryID =
            arguments[4] == "$"
            ? stream?.last ?? .least
            : try Keyspace.parseStreamID(arguments[4], defaultSequence: 0, allowsMinAndMax: !creates)
        let position = StreamGroup.ReadPosition(id: id, read: read)
        if let open { resetGroup(open, to: position) } else { try createGroup(at: position, stream) }
        reply.writeOK()
    }

    var subcommandSyntaxError: RedisError {
        RedisError(
            "unknown subcommand or wrong number of arguments for '", arguments[1],
            "'. Try \(arguments[0].text.uppercased()) HELP.")
    }

    private mutating func createGroup(at position: StreamGroup.ReadPosition, _ found: StreamObject?)
        throws(RedisError)
    {
        let key = arguments[2]
        let name = arguments[3]
        let stream = found ?? StreamObject()
        guard stream.consumerGroup(named: name) == nil else {
            throw RedisError(coded: "BUSYGROUP Consumer Group name already exists")
        }
        try checkConsumerGroupSupport()
        if found == nil { insertValue(.stream(stream), under: key, expiry: Item.never) }
        let open = StreamGroupContext(
            key: key, stream: stream, group: stream.groups[name] ?? StreamGroup(name: name))
        // Remove records left over from an earlier group of this name. A replica may have written them while another replica
        // destroyed that group.
        for removal in open.group.records(asRemovals: true) { applyConsumerGroupChange(open, removal) }
        applyConsumerGroupChange(open, .start(position.id, read: position.read))
        recordConsumerGroupChanged(open)
        notifyKeyEvent(.stream, "xgroup-create", key)
    }

    /// Resets the group to `position`, so that all later entries are delivered again.
    private mutating func resetGroup(_ open: StreamGroupContext, to position: StreamGroup.ReadPosition) {
        for id in open.group.done.keys.filter({ $0 > position.id }).sorted() {
            removeAcknowledgementRecord(id, open)
        }
        for index in open.group.pending.positions(from: position.id) {
            let id = open.group.pending[index]
            guard id > position.id, var delivery = open.group.delivery(of: id), delivery.fingerprint != 0
            else { continue }
            delivery.fingerprint = 0
            applyConsumerGroupChange(open, .delivery(id, delivery))
        }
        setGroupPosition(open, to: position)
        recordConsumerGroupChanged(open)
        markKeyReady(open.key)
        notifyKeyEvent(.stream, "xgroup-setid", open.key)
    }

    mutating func destroyConsumerGroup() throws(RedisError) {
        let stream = try existingStreamForXGroup()
        guard let open = try? consumerGroupFromArguments(of: stream) else { return reply.writeInteger(0) }
        for removal in open.group.records(asRemovals: true) { applyConsumerGroupChange(open, removal) }
        recordConsumerGroupChanged(open)
        markKeyReady(open.key)
        notifyKeyEvent(.stream, "xgroup-destroy", open.key)
        reply.writeInteger(1)
    }

    mutating func createConsumer() throws(RedisError) {
        let stream = try existingStreamForXGroup()
        let open = try consumerGroupFromArguments(of: stream)
        guard open.group.consumers[arguments[4]] == nil else { return reply.writeInteger(0) }
        markConsumerSeen(arguments[4], open)
        recordConsumerGroupChanged(open)
        reply.writeInteger(1)
    }

    mutating func deleteConsumer() throws(RedisError) {
        let stream = try existingStreamForXGroup()
        let open = try consumerGroupFromArguments(of: stream)
        guard let pending = open.group.consumers[arguments[4]]?.pending else { return reply.writeInteger(0) }
        for index in 0..<pending.count { removePendingEntry(pending[index], open) }
        applyConsumerGroupChange(open, .consumer(arguments[4], seen: nil))
        recordConsumerGroupChanged(open)
        notifyKeyEvent(.stream, "xgroup-delconsumer", open.key)
        reply.writeInteger(pending.count)
    }
}

extension RedisError {
    /// Concatenates an error code and `parts`. Each part is cut at its first zero byte, like a C string.
    fileprivate init(code: String, _ parts: ByteString...) {
        text = ByteString(Array((code + " ").utf8) + parts.flatMap { $0.bytes.prefix { $0 != 0 } })
    }

    static func noSuchConsumerGroup(_ key: ByteString, _ group: ByteString, _ more: ByteString = "")
        -> RedisError
    {
        RedisError(code: "NOGROUP", "No such key '", key, "' or consumer group '", group, "'", more)
    }
}
