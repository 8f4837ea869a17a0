// XGROUP, and the basic operations that all consumer group commands use.

/// A consumer group that a command is working on, with its stream and the stream's key.
struct ConsumerGroupContext {
    let key: ByteString
    let stream: StreamObject
    let group: StreamConsumerGroup
}

extension Keyspace {
    // MARK: Basic operations on consumer groups

    mutating func applyAndRecordConsumerGroupChange(
        _ open: ConsumerGroupContext, _ change: ConsumerGroupRecord
    ) {
        open.stream.apply(change, toGroup: open.group.name)
        if isRecording {
            recordMutation(
                change.asMutation(streamKey: databaseQualifiedKey(open.key), groupName: open.group.name))
        }
    }

    /// Counts a command's change to the group, and updates the key's memory footprint. As in Redis, clients that watch or track
    /// the key aren't notified.
    mutating func countGroupChangeAndUpdateFootprint(_ open: ConsumerGroupContext) {
        changes &+= 1
        if let index = databases[selected].items.index(of: open.key) { updateMemoryFootprint(at: index) }
    }

    /// Marks the consumer as seen now, and creates it if needed.
    mutating func updateConsumerSeenTime(_ consumer: ByteString, in open: ConsumerGroupContext) {
        if open.group.consumers[consumer] == nil {
            notifyKeyEvent(.stream, "xgroup-createconsumer", open.key)
        }
        if open.group.consumers[consumer]?.seen != now {
            applyAndRecordConsumerGroupChange(open, .consumer(consumer, seen: now))
        }
    }

    /// Sets the group's last-delivered position, so that no entry up to it remains to be delivered.
    mutating func setGroupPosition(
        _ open: ConsumerGroupContext, to position: StreamConsumerGroup.ReadPosition
    ) {
        let starts = open.group.starts
        applyAndRecordConsumerGroupChange(open, .start(position.id, read: position.read))
        for start in starts where start.id != position.id {
            applyAndRecordConsumerGroupChange(open, .start(start.id, read: nil))
        }
        if open.group.progress != nil { applyAndRecordConsumerGroupChange(open, .progress(nil)) }
    }

    /// Removes an entry from the pending list, without making it deliverable again. Returns false if it wasn't pending.
    @discardableResult
    mutating func removePendingEntry(_ id: EntryID, _ open: ConsumerGroupContext) -> Bool {
        guard let delivery = open.group.delivery(of: id) else { return false }
        if delivery.fingerprint != 0, open.stream.entry(id)?.fingerprint == delivery.fingerprint {
            applyAndRecordConsumerGroupChange(open, .done(id, fingerprint: delivery.fingerprint))
        }
        applyAndRecordConsumerGroupChange(open, .delivery(id, nil))
        return true
    }

    /// Makes the consumer group forget that the entry `id` was acknowledged. If the group still stores the delivery that was
    /// acknowledged, that delivery is removed too.
    mutating func forgetAcknowledgement(of id: EntryID, in open: ConsumerGroupContext) {
        guard let done = open.group.done[id] else { return }
        if open.group.deliveries[id]?.fingerprint == done {
            applyAndRecordConsumerGroupChange(open, .delivery(id, nil))
        }
        applyAndRecordConsumerGroupChange(open, .done(id, fingerprint: nil))
    }

    /// Applies a stream's metadata record, such as consumer group state, from another replica or the log. A nil `value` removes
    /// the record.
    mutating func applyStreamMetadataRecord(
        named name: ByteString, value: ByteString?, to key: ByteString, at index: Int, stream: StreamObject
    ) {
        if name == StreamObject.removalsName { return stream.decodeDeletionCounters(from: value) }
        guard let (group, record) = ConsumerGroupRecord.decode(name, value) else { return }
        let before = stream.consumerGroup(named: group).map {
            (start: $0.start, consumers: $0.consumers.count)
        }
        stream.apply(record, toGroup: group)
        changes &+= 1
        updateMemoryFootprint(at: index)
        scheduleRetryOfClientsBlocked(on: key)
        switch (record, before, stream.consumerGroup(named: group)) {
        case (_, nil, _?): notifyKeyEvent(.stream, "xgroup-create", key)
        case (_, _?, nil): notifyKeyEvent(.stream, "xgroup-destroy", key)
        case (.consumer, let old?, let new?) where new.consumers.count != old.consumers:
            notifyKeyEvent(.stream, value == nil ? "xgroup-delconsumer" : "xgroup-createconsumer", key)
        // Send the `xgroup-setid` event only under eventual consistency. Under strong consistency, the group's start position
        // changes with every delivered entry, so a change doesn't mean that XGROUP SETID was run.
        case (.start, let old?, let new?) where new.start != old.start && settings.hasReplicas:
            notifyKeyEvent(.stream, "xgroup-setid", key)
        default: break
        }
    }

    func requireAllReplicasSupportGroups() throws(RedisError) {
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
    func requireGroupNamedInXGroupArguments(of stream: StreamObject) throws(RedisError)
        -> ConsumerGroupContext
    {
        guard let group = stream.consumerGroup(named: arguments[3]) else {
            throw RedisError(
                code: "NOGROUP", "No such consumer group '", arguments[3], "' for key name '", arguments[2],
                "'")
        }
        return ConsumerGroupContext(key: arguments[2], stream: stream, group: group)
    }

    /// Implements XGROUP CREATE and XGROUP SETID.
    mutating func createOrRepositionGroup(creates: Bool) throws(RedisError) {
        var index = 5
        var makes = false
        var read = StreamConsumerGroup.ReadPosition.unknown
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
        var open: ConsumerGroupContext?
        if !creates, let stream { open = try requireGroupNamedInXGroupArguments(of: stream) }
        guard arguments.count <= (creates ? 8 : 7) else { throw subcommandSyntaxError }
        let id: EntryID =
            arguments[4] == "$"
            ? stream?.last ?? .least
            : try Keyspace.parseStreamID(arguments[4], defaultSequence: 0, allowsMinAndMax: !creates)
        let position = StreamConsumerGroup.ReadPosition(id: id, read: read)
        if let open {
            resetConsumerGroupPosition(open, to: position)
        } else {
            try createGroup(at: position, stream)
        }
        reply.writeOK()
    }

    var subcommandSyntaxError: RedisError {
        RedisError(
            "unknown subcommand or wrong number of arguments for '", arguments[1],
            "'. Try \(arguments[0].text.uppercased()) HELP.")
    }

    private mutating func createGroup(at position: StreamConsumerGroup.ReadPosition, _ found: StreamObject?)
        throws(RedisError)
    {
        let key = arguments[2]
        let name = arguments[3]
        let stream = found ?? StreamObject()
        guard stream.consumerGroup(named: name) == nil else {
            throw RedisError(coded: "BUSYGROUP Consumer Group name already exists")
        }
        try requireAllReplicasSupportGroups()
        if found == nil { insertValueAndRecordMutations(.stream(stream), under: key, expiry: Item.never) }
        let open = ConsumerGroupContext(
            key: key, stream: stream, group: stream.groups[name] ?? StreamConsumerGroup(name: name))
        // Remove records left over from an earlier group of this name. A replica may have written them while another replica
        // destroyed that group.
        for removal in open.group.allRecords(asRemovals: true) {
            applyAndRecordConsumerGroupChange(open, removal)
        }
        applyAndRecordConsumerGroupChange(open, .start(position.id, read: position.read))
        countGroupChangeAndUpdateFootprint(open)
        notifyKeyEvent(.stream, "xgroup-create", key)
    }

    /// Resets the group to `position`, so that all later entries are delivered again.
    private mutating func resetConsumerGroupPosition(
        _ open: ConsumerGroupContext, to position: StreamConsumerGroup.ReadPosition
    ) {
        for id in open.group.done.keys.filter({ $0 > position.id }).sorted() {
            forgetAcknowledgement(of: id, in: open)
        }
        for index in open.group.pending.positions(from: position.id) {
            let id = open.group.pending[index]
            guard id > position.id, var delivery = open.group.delivery(of: id), delivery.fingerprint != 0
            else { continue }
            delivery.fingerprint = 0
            applyAndRecordConsumerGroupChange(open, .delivery(id, delivery))
        }
        setGroupPosition(open, to: position)
        countGroupChangeAndUpdateFootprint(open)
        scheduleRetryOfClientsBlocked(on: open.key)
        notifyKeyEvent(.stream, "xgroup-setid", open.key)
    }

    mutating func destroyConsumerGroup() throws(RedisError) {
        let stream = try existingStreamForXGroup()
        guard let open = try? requireGroupNamedInXGroupArguments(of: stream) else {
            return reply.writeInteger(0)
        }
        for removal in open.group.allRecords(asRemovals: true) {
            applyAndRecordConsumerGroupChange(open, removal)
        }
        countGroupChangeAndUpdateFootprint(open)
        scheduleRetryOfClientsBlocked(on: open.key)
        notifyKeyEvent(.stream, "xgroup-destroy", open.key)
        reply.writeInteger(1)
    }

    mutating func createConsumer() throws(RedisError) {
        let stream = try existingStreamForXGroup()
        let open = try requireGroupNamedInXGroupArguments(of: stream)
        guard open.group.consumers[arguments[4]] == nil else { return reply.writeInteger(0) }
        updateConsumerSeenTime(arguments[4], in: open)
        countGroupChangeAndUpdateFootprint(open)
        reply.writeInteger(1)
    }

    mutating func deleteConsumer() throws(RedisError) {
        let stream = try existingStreamForXGroup()
        let open = try requireGroupNamedInXGroupArguments(of: stream)
        guard let pending = open.group.consumers[arguments[4]]?.pending else { return reply.writeInteger(0) }
        for index in 0..<pending.count { removePendingEntry(pending[index], open) }
        applyAndRecordConsumerGroupChange(open, .consumer(arguments[4], seen: nil))
        countGroupChangeAndUpdateFootprint(open)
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
