// XGROUP, and the basic operations that all consumer group commands use.

/// A consumer group that a command is working on, with its stream and the stream's key.
struct StreamGroupContext {
    let key: ByteString
    let stream: StreamObject
    let group: StreamGroup
}

extension Keyspace {
    // MARK: Basic operations on consumer groups

    mutating func applyGroupChange(_ open: StreamGroupContext, _ change: ConsumerGroupRecord) {
        open.stream.apply(change, to: open.group.name)
        if isRecording { record(change.mutation(of: mutationKey(open.key), open.group.name)) }
    }

    /// Counts a command's change to the group, and updates the key's memory footprint. As in Redis, clients that watch or track
    /// the key aren't notified.
    mutating func noteGroupChanged(_ open: StreamGroupContext) {
        changes &+= 1
        if let index = databases[selected].items.index(of: open.key) { updateFootprint(at: index) }
    }

    /// Marks the consumer as seen now, and creates it if needed.
    mutating func touchConsumer(_ consumer: ByteString, _ open: StreamGroupContext) {
        if open.group.consumers[consumer] == nil { notify(.stream, "xgroup-createconsumer", open.key) }
        if open.group.consumers[consumer]?.seen != now {
            applyGroupChange(open, .consumer(consumer, seen: now))
        }
    }

    /// Sets the group's last-delivered position, so that no entry up to it remains to be delivered.
    mutating func setGroupPosition(_ open: StreamGroupContext, to position: StreamGroup.Position) {
        let starts = open.group.starts
        applyGroupChange(open, .start(position.id, read: position.read))
        for start in starts where start.id != position.id {
            applyGroupChange(open, .start(start.id, read: nil))
        }
        if open.group.progress != nil { applyGroupChange(open, .progress(nil)) }
    }

    /// Removes an entry from the pending list, without making it deliverable again. Returns false if it wasn't pending.
    @discardableResult
    mutating func removePendingEntry(_ id: EntryID, _ open: StreamGroupContext) -> Bool {
        guard let delivery = open.group.delivery(of: id) else { return false }
        if delivery.fingerprint != 0, open.stream.entry(id)?.fingerprint == delivery.fingerprint {
            applyGroupChange(open, .done(id, fingerprint: delivery.fingerprint))
        }
        applyGroupChange(open, .delivery(id, nil))
        return true
    }

    /// Removes the group's record that an entry was acknowledged. Also removes the entry's delivery record if the acknowledgement
    /// was hiding it.
    mutating func removeDoneRecord(_ id: EntryID, _ open: StreamGroupContext) {
        guard let done = open.group.done[id] else { return }
        if open.group.deliveries[id]?.fingerprint == done { applyGroupChange(open, .delivery(id, nil)) }
        applyGroupChange(open, .done(id, fingerprint: nil))
    }

    /// Applies a stream's metadata record, such as consumer group state, from another replica or the log. A nil `value` removes
    /// the record.
    mutating func applyStreamMetadata(
        _ name: ByteString, _ value: ByteString?, to key: ByteString, at index: Int, _ stream: StreamObject
    ) {
        if name == StreamObject.removalsName { return stream.loadRemovalCounters(value) }
        guard let (group, record) = ConsumerGroupRecord.decode(name, value) else { return }
        let before = stream.group(group).map { (start: $0.start, consumers: $0.consumers.count) }
        stream.apply(record, to: group)
        changes &+= 1
        updateFootprint(at: index)
        markKeyReady(key)
        switch (record, before, stream.group(group)) {
        case (_, nil, _?): notify(.stream, "xgroup-create", key)
        case (_, _?, nil): notify(.stream, "xgroup-destroy", key)
        case (.consumer, let old?, let new?) where new.consumers.count != old.consumers:
            notify(.stream, value == nil ? "xgroup-delconsumer" : "xgroup-createconsumer", key)
        // Notify only under eventual consistency. Under strong consistency, every delivery moves the group's start position,
        // which isn't an XGROUP SETID.
        case (.start, let old?, let new?) where new.start != old.start && settings.hasReplicas:
            notify(.stream, "xgroup-setid", key)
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
    func namedGroup(of stream: StreamObject) throws(RedisError) -> StreamGroupContext {
        guard let group = stream.group(arguments[3]) else {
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
        var read = StreamGroup.Position.unknown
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
        if !creates, let stream { open = try namedGroup(of: stream) }
        guard arguments.count <= (creates ? 8 : 7) else { throw subcommandSyntaxError }
        let id: EntryID =
            arguments[4] == "$"
            ? stream?.last ?? .least : try Keyspace.streamID(arguments[4], sequence: 0, knowsEnds: !creates)
        let position = StreamGroup.Position(id: id, read: read)
        if let open { resetGroup(open, to: position) } else { try createGroup(at: position, stream) }
        reply.ok()
    }

    var subcommandSyntaxError: RedisError {
        RedisError(
            "unknown subcommand or wrong number of arguments for '", arguments[1],
            "'. Try \(arguments[0].text.uppercased()) HELP.")
    }

    private mutating func createGroup(at position: StreamGroup.Position, _ found: StreamObject?)
        throws(RedisError)
    {
        let key = arguments[2]
        let name = arguments[3]
        let stream = found ?? StreamObject()
        guard stream.group(name) == nil else {
            throw RedisError(coded: "BUSYGROUP Consumer Group name already exists")
        }
        try checkConsumerGroupSupport()
        if found == nil { put(.stream(stream), under: key, expiry: Item.never) }
        let open = StreamGroupContext(
            key: key, stream: stream, group: stream.groups[name] ?? StreamGroup(name: name))
        // Remove leftover records, which one replica may have written while another destroyed an earlier group of this name.
        for removal in open.group.records(removing: true) { applyGroupChange(open, removal) }
        applyGroupChange(open, .start(position.id, read: position.read))
        noteGroupChanged(open)
        notify(.stream, "xgroup-create", key)
    }

    /// Resets the group to `position`, so that all later entries are delivered again.
    private mutating func resetGroup(_ open: StreamGroupContext, to position: StreamGroup.Position) {
        for id in open.group.done.keys.filter({ $0 > position.id }).sorted() { removeDoneRecord(id, open) }
        for index in open.group.pending.positions(from: position.id) {
            let id = open.group.pending[index]
            guard id > position.id, var delivery = open.group.delivery(of: id), delivery.fingerprint != 0
            else { continue }
            delivery.fingerprint = 0
            applyGroupChange(open, .delivery(id, delivery))
        }
        setGroupPosition(open, to: position)
        noteGroupChanged(open)
        markKeyReady(open.key)
        notify(.stream, "xgroup-setid", open.key)
    }

    mutating func destroyGroup() throws(RedisError) {
        let stream = try existingStreamForXGroup()
        guard let open = try? namedGroup(of: stream) else { return reply.integer(0) }
        for removal in open.group.records(removing: true) { applyGroupChange(open, removal) }
        noteGroupChanged(open)
        markKeyReady(open.key)
        notify(.stream, "xgroup-destroy", open.key)
        reply.integer(1)
    }

    mutating func createConsumer() throws(RedisError) {
        let stream = try existingStreamForXGroup()
        let open = try namedGroup(of: stream)
        guard open.group.consumers[arguments[4]] == nil else { return reply.integer(0) }
        touchConsumer(arguments[4], open)
        noteGroupChanged(open)
        reply.integer(1)
    }

    mutating func deleteConsumer() throws(RedisError) {
        let stream = try existingStreamForXGroup()
        let open = try namedGroup(of: stream)
        guard let pending = open.group.consumers[arguments[4]]?.pending else { return reply.integer(0) }
        for index in 0..<pending.count { removePendingEntry(pending[index], open) }
        applyGroupChange(open, .consumer(arguments[4], seen: nil))
        noteGroupChanged(open)
        notify(.stream, "xgroup-delconsumer", open.key)
        reply.integer(pending.count)
    }
}

extension RedisError {
    /// Concatenates an error code and `parts`. Each part is cut at its first zero byte, like a C string.
    fileprivate init(code: String, _ parts: ByteString...) {
        text = ByteString(Array((code + " ").utf8) + parts.flatMap { $0.bytes.prefix { $0 != 0 } })
    }

    static func noGroup(_ key: ByteString, _ group: ByteString, _ more: ByteString = "") -> RedisError {
        RedisError(code: "NOGROUP", "No such key '", key, "' or consumer group '", group, "'", more)
    }
}
