// The XINFO command, which describes streams, consumer groups and consumers.

extension Keyspace {
    private mutating func existingStreamForXInfo() throws(RedisError) -> StreamObject {
        guard let stream = try findStreamForRead(arguments[2]) else { throw .noKey }
        return stream
    }

    private mutating func writeField(_ name: String, _ number: Int64?) {
        reply.writeBulk(name)
        if let number { reply.writeInteger(number) } else { reply.writeNull() }
    }

    private mutating func writeField(_ name: String, count: Int) { writeField(name, Int64(count)) }

    private mutating func writeField(_ name: String, text: ByteString) {
        reply.writeBulk(name)
        reply.writeBulk(text)
    }

    private mutating func writeField(_ name: String, id: EntryID) {
        writeField(name, text: ByteString(id.text))
    }

    private mutating func writeArrayFieldHeader(_ name: String, count: Int) {
        reply.writeBulk(name)
        reply.writeArrayHeader(count)
    }

    mutating func executeXInfoConsumers() throws(RedisError) {
        let stream = try existingStreamForXInfo()
        let consumers = try requireGroupNamedInXGroupArguments(of: stream).group.sortedConsumers
        reply.writeArrayHeader(consumers.count)
        for (name, consumer) in consumers {
            reply.writeMapHeader(3)
            writeField("name", text: name)
            writeField("pending", count: consumer.pending.count)
            writeField("idle", max(now &- (consumer.seen ?? now), 0))
        }
    }

    mutating func executeXInfoGroups() throws(RedisError) {
        let stream = try existingStreamForXInfo()
        let groups = stream.sortedGroups.filter(\.exists)
        reply.writeArrayHeader(groups.count)
        for group in groups {
            reply.writeMapHeader(6)
            writeField("name", text: group.name)
            writeField("consumers", count: group.consumers.count)
            writeField("pending", count: group.pending.count)
            writeGroupReadProgressFields(of: group, in: stream)
        }
    }

    private mutating func writeGroupReadProgressFields(of group: StreamConsumerGroup, in stream: StreamObject)
    {
        let position = group.position
        var (read, lag) = (
            position.read == StreamConsumerGroup.ReadPosition.unknown ? nil : position.read,
            stream.lag(of: group)
        )
        // Under eventual consistency, compute the lag by counting the undelivered entries, because the replicas' `entries-read`
        // counters can't be summed.
        if settings.hasReplicas, lag != nil {
            let due = Int64(stream.undeliveredCount(for: group))
            read = read.map { _ in stream.totalAddedCount &- due }
            lag = due
        }
        writeField("last-delivered-id", id: position.id)
        writeField("entries-read", read)
        writeField("lag", lag)
    }

    mutating func executeXInfoStream() throws(RedisError) {
        let stream = try existingStreamForXInfo()
        let isFull = arguments.count > 3
        if isFull {
            guard arguments[3].equalsKeyword("full"),
                arguments.count == 4 || arguments.count == 6 && arguments[4].equalsKeyword("count")
            else { throw subcommandSyntaxError }
        }
        let given: Int64 = arguments.count == 6 ? try integerArgument(5) : -1
        let most = given < 0 ? 10 : given == 0 ? Int.max : Int(given)
        let groups = stream.sortedGroups.filter(\.exists)
        // Redis stores a stream in a radix tree, but this store doesn't. Report the node count that approximate trimming (`~`) assumes.
        let nodes = (stream.count + streamNodeEntries - 1) / streamNodeEntries
        reply.writeMapHeader(isFull ? 9 : 10)
        writeField("length", count: stream.count)
        writeField("radix-tree-keys", count: nodes)
        writeField("radix-tree-nodes", count: nodes + 1)
        writeField("last-generated-id", id: stream.last)
        writeField("max-deleted-entry-id", id: stream.highestDeleted)
        writeField("entries-added", stream.totalAddedCount)
        writeField("recorded-first-entry-id", id: stream.count > 0 ? stream[0].id : .least)
        guard isFull else {
            writeField("groups", count: groups.count)
            for (name, position) in [("first-entry", 0), ("last-entry", stream.count - 1)] {
                reply.writeBulk(name)
                if stream.count > 0 { writeStreamEntry(stream[position]) } else { reply.writeNull() }
            }
            return
        }
        writeArrayFieldHeader("entries", count: min(stream.count, most))
        for index in 0..<min(stream.count, most) { writeStreamEntry(stream[index]) }
        writeArrayFieldHeader("groups", count: groups.count)
        for group in groups {
            reply.writeMapHeader(7)
            writeField("name", text: group.name)
            writeGroupReadProgressFields(of: group, in: stream)
            writePendingEntries(group.pending, of: group, most, withConsumer: true)
            writeArrayFieldHeader("consumers", count: group.consumers.count)
            for (name, consumer) in group.sortedConsumers {
                reply.writeMapHeader(4)
                writeField("name", text: name)
                writeField("seen-time", consumer.seen ?? now)
                writePendingEntries(consumer.pending, of: group, most, withConsumer: false)
            }
        }
    }

    private mutating func writePendingEntries(
        _ pending: SortedEntryIDSet, of group: StreamConsumerGroup, _ most: Int, withConsumer: Bool
    ) {
        writeField("pel-count", count: pending.count)
        writeArrayFieldHeader("pending", count: min(pending.count, most))
        for index in 0..<min(pending.count, most) {
            let delivery = group.delivery(of: pending[index])
            reply.writeArrayHeader(withConsumer ? 4 : 3)
            reply.writeBulk(pending[index].text)
            if withConsumer { reply.writeBulk(delivery?.consumer ?? .empty) }
            reply.writeInteger(delivery?.time ?? 0)
            reply.writeInteger(delivery?.count ?? 0)
        }
    }
}
