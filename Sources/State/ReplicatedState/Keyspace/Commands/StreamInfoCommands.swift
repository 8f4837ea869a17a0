// The XINFO command, which describes streams, consumer groups and consumers.

extension Keyspace {
    private mutating func describedStream() throws(RedisError) -> StreamObject {
        guard let stream = try streamToRead(arguments[2]) else { throw .noKey }
        return stream
    }

    private mutating func field(_ name: String, _ number: Int64?) {
        reply.bulk(name)
        if let number { reply.integer(number) } else { reply.null() }
    }

    private mutating func field(_ name: String, count: Int) { field(name, Int64(count)) }

    private mutating func field(_ name: String, text: ByteString) {
        reply.bulk(name)
        reply.bulk(text)
    }

    private mutating func field(_ name: String, id: EntryID) { field(name, text: ByteString(id.text)) }

    private mutating func field(_ name: String, list count: Int) {
        reply.bulk(name)
        reply.array(count)
    }

    mutating func describeConsumers() throws(RedisError) {
        let stream = try describedStream()
        let consumers = try namedGroup(of: stream).group.sortedConsumers
        reply.array(consumers.count)
        for (name, consumer) in consumers {
            reply.map(3)
            field("name", text: name)
            field("pending", count: consumer.pending.count)
            field("idle", max(now &- (consumer.seen ?? now), 0))
        }
    }

    mutating func describeGroups() throws(RedisError) {
        let stream = try describedStream()
        let groups = stream.sortedGroups.filter(\.exists)
        reply.array(groups.count)
        for group in groups {
            reply.map(6)
            field("name", text: group.name)
            field("consumers", count: group.consumers.count)
            field("pending", count: group.pending.count)
            describePosition(of: group, stream)
        }
    }

    private mutating func describePosition(of group: StreamGroup, _ stream: StreamObject) {
        let position = group.position
        var (read, lag) = (
            position.read == StreamGroup.Position.unknown ? nil : position.read, stream.lag(of: group)
        )
        // Count the undelivered entries directly, because the read counters of several replicas can't be summed.
        if settings.hasReplicas, lag != nil {
            let due = Int64(stream.countDue(for: group))
            read = read.map { _ in stream.added &- due }
            lag = due
        }
        field("last-delivered-id", id: position.id)
        field("entries-read", read)
        field("lag", lag)
    }

    mutating func describeStream() throws(RedisError) {
        let stream = try describedStream()
        let isFull = arguments.count > 3
        if isFull {
            guard arguments[3].isWord("full"),
                arguments.count == 4 || arguments.count == 6 && arguments[4].isWord("count")
            else { throw subcommandSyntax }
        }
        let given: Int64 = arguments.count == 6 ? try integer(5) : -1
        let most = given < 0 ? 10 : given == 0 ? Int.max : Int(given)
        let groups = stream.sortedGroups.filter(\.exists)
        // Streams here have no radix tree, so report the number of nodes that approximate trimming assumes.
        let nodes = (stream.count + streamNodeEntries - 1) / streamNodeEntries
        reply.map(isFull ? 9 : 10)
        field("length", count: stream.count)
        field("radix-tree-keys", count: nodes)
        field("radix-tree-nodes", count: nodes + 1)
        field("last-generated-id", id: stream.last)
        field("max-deleted-entry-id", id: stream.highestDeleted)
        field("entries-added", stream.added)
        field("recorded-first-entry-id", id: stream.count > 0 ? stream[0].id : .least)
        guard isFull else {
            field("groups", count: groups.count)
            for (name, position) in [("first-entry", 0), ("last-entry", stream.count - 1)] {
                reply.bulk(name)
                if stream.count > 0 { write(stream[position]) } else { reply.null() }
            }
            return
        }
        field("entries", list: min(stream.count, most))
        for index in 0..<min(stream.count, most) { write(stream[index]) }
        field("groups", list: groups.count)
        for group in groups {
            reply.map(7)
            field("name", text: group.name)
            describePosition(of: group, stream)
            describe(group.pending, of: group, most, withConsumer: true)
            field("consumers", list: group.consumers.count)
            for (name, consumer) in group.sortedConsumers {
                reply.map(4)
                field("name", text: name)
                field("seen-time", consumer.seen ?? now)
                describe(consumer.pending, of: group, most, withConsumer: false)
            }
        }
    }

    private mutating func describe(
        _ pending: EntryIDs, of group: StreamGroup, _ most: Int, withConsumer: Bool
    ) {
        field("pel-count", count: pending.count)
        field("pending", list: min(pending.count, most))
        for index in 0..<min(pending.count, most) {
            let delivery = group.delivery(of: pending[index])
            reply.array(withConsumer ? 4 : 3)
            reply.bulk(pending[index].text)
            if withConsumer { reply.bulk(delivery?.consumer ?? .empty) }
            reply.integer(delivery?.time ?? 0)
            reply.integer(delivery?.count ?? 0)
        }
    }
}
