// Publish and subscribe commands (Redis's pubsub.c).

import Primitives

/// The channels of SSUBSCRIBE and SPUBLISH. This server has no shards, so they are ordinary channels with a marker prefix, and
/// pattern subscriptions don't match them.
enum ShardChannelNaming {
    private static let marker = Array("\0mesh-shard:".utf8)

    static func internalChannelName(_ name: ByteString, isShard: Bool) -> ByteString {
        isShard ? ByteString(marker + name.bytes) : name
    }

    /// Returns a shard channel's name without the marker, or nil for an ordinary channel.
    static func shardChannelName(of channel: ByteString) -> ByteString? {
        channel.starts(with: marker) ? ByteString(Array(channel.bytes[marker.count...])) : nil
    }
}

extension StateServer {
    // MARK: Subscribing

    mutating func subscribe(isPattern: Bool, isShard: Bool = false) throws(RedisError) {
        for index in 1..<keyspace.arguments.count {
            let name = ShardChannelNaming.internalChannelName(keyspace.arguments[index], isShard: isShard)
            let has = isPattern ? current.patterns.contains(name) : current.channels.contains(name)
            if !has {
                guard current.subscriptions < Limits.stateSubscriptionsMaximum else {
                    throw RedisError(
                        "a client can subscribe to at most \(Limits.stateSubscriptionsMaximum) channels")
                }
                if isPattern { current.patterns.append(name) } else { current.channels.append(name) }
                addSubscriber(current.id, to: name, isPattern: isPattern)
            }
            writeSubscriptionReply(
                isPattern ? "psubscribe" : isShard ? "ssubscribe" : "subscribe", name, isShard)
        }
    }

    mutating func unsubscribe(isPattern: Bool, isShard: Bool = false) {
        var names = keyspace.arguments.dropFirst().map {
            ShardChannelNaming.internalChannelName($0, isShard: isShard)
        }
        if names.isEmpty {
            names =
                isPattern
                ? current.patterns
                : current.channels.filter { (ShardChannelNaming.shardChannelName(of: $0) != nil) == isShard }
        }
        let kind = isPattern ? "punsubscribe" : isShard ? "sunsubscribe" : "unsubscribe"
        if names.isEmpty { return writeSubscriptionReply(kind, nil, isShard) }
        for name in names {
            removeSubscriber(current, from: name, isPattern: isPattern)
            if isPattern {
                current.patterns.removeAll { $0 == name }
            } else {
                current.channels.removeAll { $0 == name }
            }
            writeSubscriptionReply(kind, name, isShard)
        }
    }

    private mutating func writeSubscriptionReply(_ kind: String, _ name: ByteString?, _ isShard: Bool) {
        keyspace.reply.writePushHeader(3)
        keyspace.reply.writeBulk(kind)
        if let name {
            keyspace.reply.writeBulk(ShardChannelNaming.shardChannelName(of: name) ?? name)
        } else {
            keyspace.reply.writeNull()
        }
        keyspace.reply.writeInteger(
            isShard ? current.shardChannelCount : current.subscriptions - current.shardChannelCount)
    }

    private mutating func addSubscriber(_ id: ClientID, to name: ByteString, isPattern: Bool) {
        if isPattern {
            patterns.set(name, (patterns[name] ?? []) + [id])
        } else {
            channels.set(name, (channels[name] ?? []) + [id])
        }
    }

    mutating func removeSubscriber(_ client: StateClient, from name: ByteString, isPattern: Bool) {
        guard var rest = isPattern ? patterns[name] : channels[name] else { return }
        rest.removeAll { $0 == client.id }
        switch (isPattern, rest.isEmpty) {
        case (true, true): patterns.remove(name)
        case (true, false): patterns.set(name, rest)
        case (false, true): channels.remove(name)
        case (false, false): channels.set(name, rest)
        }
    }

    // MARK: Publishing

    mutating func executePUBLISH(isShard: Bool = false) {
        let channel = ShardChannelNaming.internalChannelName(keyspace.arguments[1], isShard: isShard)
        let message = keyspace.arguments[2]
        let count = publish(message, to: channel)
        keyspace.reply.writeInteger(count)
        hooks.published(channel, message)
    }

    /// Sends a message to the local subscribers, and returns their number.
    @discardableResult
    package mutating func publish(_ message: ByteString, to channel: ByteString) -> Int {
        var count = 0
        let shard = ShardChannelNaming.shardChannelName(of: channel)
        for id in channels[channel] ?? [] {
            deliverPubSubMessage(
                to: id, [(shard == nil ? "message" : "smessage", shard ?? channel), ("", message)])
            count += 1
        }
        for index in 0..<patterns.count where shard == nil {
            let pattern = patterns[index].key
            guard GlobPattern(pattern).matches(channel) else { continue }
            for id in patterns[index].value {
                deliverPubSubMessage(to: id, [("pmessage", pattern), ("", channel), ("", message)])
                count += 1
            }
        }
        return count
    }

    /// Publishes the pending keyspace events to their subscribers.
    mutating func publishKeyspaceEvents() {
        if keyspace.events.isEmpty { return }
        let events = keyspace.takeKeyEvents()
        if channels.isEmpty, patterns.isEmpty { return }
        let classes = keyspace.settings.events
        for event in events {
            if classes.contains(.keyspace) {
                let prefix = Array("__keyspace@\(event.database)__:".utf8)
                publish(ByteString(event.name), to: ByteString(prefix + event.key.bytes))
            }
            if classes.contains(.keyevent) {
                publish(event.key, to: ByteString("__keyevent@\(event.database)__:\(event.name)"))
            }
        }
    }

    private mutating func deliverPubSubMessage(to id: ClientID, _ parts: [(kind: String, value: ByteString)])
    {
        guard let client = clients[id] else { return }
        sendPushMessage(to: client) { reply in
            reply.writePushHeader(parts.count + 1)
            for (kind, value) in parts {
                if !kind.isEmpty { reply.writeBulk(kind) }
                reply.writeBulk(value)
            }
        }
    }

    /// Appends a push message to the client's output. Closes the connection instead if it has too much unsent output.
    mutating func sendPushMessage(to client: StateClient, _ write: (inout RESPWriter) -> Void) {
        if client.isClosing { return }
        let origin = current
        let selected = keyspace.selected
        setCurrentClient(client)
        write(&keyspace.reply)
        // Drop a subscriber that doesn't read its messages, before they take all memory.
        let most = client.isPaused ? unreadPushMaximum : Limits.statePushBytesMaximum
        if keyspace.reply.bytes.count > most, client !== origin {
            keyspace.reply.bytes = []
            keyspace.reply.isTooLong = false
            client.isClosing = true
        }
        setCurrentClient(origin)
        keyspace.selected = selected
    }

    private var unreadPushMaximum: Int {
        guard memoryGranted > 0 else { return Limits.statePushBytesMaximum }
        let share = memoryGranted / Limits.stateUnreadPushPart / max(clients.count, 1)
        return min(max(share, Limits.stateUnreadPushBytesMinimum), Limits.statePushBytesMaximum)
    }

    // MARK: PUBSUB

    mutating func listChannels(isShard: Bool = false) {
        let pattern = keyspace.arguments.count > 2 ? GlobPattern(keyspace.arguments[2]) : nil
        replyWithArray(channelNames(isShard: isShard).filter { pattern?.matches($0) ?? true })
    }

    func channelNames(isShard: Bool) -> [ByteString] {
        isShard
            ? channels.keys.compactMap(ShardChannelNaming.shardChannelName)
            : channels.keys.filter { ShardChannelNaming.shardChannelName(of: $0) == nil }
    }

    mutating func countSubscribers(isShard: Bool = false) {
        // Reply with a flat array of pairs rather than a map, even in RESP3.
        keyspace.reply.writeArrayHeader(2 * (keyspace.arguments.count - 2))
        for index in 2..<max(keyspace.arguments.count, 2) {
            let name = keyspace.arguments[index]
            keyspace.reply.writeBulk(name)
            keyspace.reply.writeInteger(
                channels[ShardChannelNaming.internalChannelName(name, isShard: isShard)]?.count ?? 0)
        }
    }

    mutating func countPatternSubscriptions() { keyspace.reply.writeInteger(patterns.count) }
}
