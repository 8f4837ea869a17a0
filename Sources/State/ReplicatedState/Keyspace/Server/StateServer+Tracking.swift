// CLIENT TRACKING and related commands for client-side caching; see `ClientTrackingTable`.

import Primitives

/// A pending notice to a client that keys have changed.
struct KeyInvalidationNotice {
    let client: ClientID
    /// The changed keys, or nil to invalidate all keys.
    var keys: [ByteString]?
}

extension StateServer {
    // MARK: Commands

    mutating func executeClientTracking() throws(RedisError) {
        let options = try parseClientTrackingArguments()
        if keyspace.arguments[2].equalsKeyword("on") {
            try validateTrackingOptions(options)
            startTracking(options)
        } else if keyspace.arguments[2].equalsKeyword("off") {
            stopTracking(current)
        } else {
            throw .syntax
        }
        keyspace.reply.writeOK()
    }

    private func parseClientTrackingArguments() throws(RedisError) -> (ClientTrackingOptions, hasBoth: Bool) {
        let arguments = keyspace.arguments
        var options = ClientTrackingOptions()
        var optsIn = false
        var optsOut = false
        var position = 3
        while position < arguments.count {
            let hasMore = position + 1 < arguments.count
            if arguments[position].equalsKeyword("redirect"), hasMore {
                position += 1
                guard options.redirection == nil else {
                    throw RedisError("A client can only redirect to a single other client")
                }
                guard let number = arguments[position].integer else { throw .notInteger }
                guard number > 0, clients[ClientID(UInt64(number))] != nil else {
                    throw RedisError("The client ID you want redirect to does not exist")
                }
                options.redirection = ClientID(UInt64(number))
            } else if arguments[position].equalsKeyword("bcast") {
                options.isBroadcast = true
            } else if arguments[position].equalsKeyword("optin") {
                optsIn = true
            } else if arguments[position].equalsKeyword("optout") {
                optsOut = true
            } else if arguments[position].equalsKeyword("noloop") {
                options.skipsOwn = true
            } else if arguments[position].equalsKeyword("prefix"), hasMore {
                position += 1
                options.prefixes.append(arguments[position])
            } else {
                throw .syntax
            }
            position += 1
        }
        options.choice = optsIn ? .optIn : optsOut ? .optOut : .everything
        return (options, optsIn && optsOut)
    }

    /// Rejects tracking options that conflict with each other, or with the client's current options.
    private func validateTrackingOptions(_ wanted: (ClientTrackingOptions, hasBoth: Bool)) throws(RedisError)
    {
        let options = wanted.0
        let old = current.tracking
        let again =
            "before disabling tracking for this client, and then re-enabling it with a different mode."
        if !options.isBroadcast, !options.prefixes.isEmpty {
            throw RedisError("PREFIX option requires BCAST mode to be enabled")
        }
        if let old, old.isBroadcast != options.isBroadcast {
            throw RedisError("You can't switch BCAST mode on/off " + again)
        }
        if options.isBroadcast, options.choice != .everything {
            throw RedisError("OPTIN and OPTOUT are not compatible with BCAST")
        }
        if wanted.hasBoth { throw RedisError("You can't specify both OPTIN mode and OPTOUT mode") }
        if let old, old.choice != .everything, options.choice != .everything, old.choice != options.choice {
            throw RedisError("You can't switch OPTIN/OPTOUT mode " + again)
        }
        if options.isBroadcast {
            try validateTrackingPrefixes(options.prefixes, existing: old?.prefixes ?? [])
        }
    }

    private func validateTrackingPrefixes(_ added: [ByteString], existing old: [ByteString])
        throws(RedisError)
    {
        guard added.count + old.count <= Limits.trackedPrefixesMaximum else {
            throw RedisError("a client can track at most \(Limits.trackedPrefixesMaximum) prefixes")
        }
        func prefixesOverlap(_ a: ByteString, _ b: ByteString) -> Bool {
            zip(a.bytes, b.bytes).allSatisfy { $0 == $1 }
        }
        func prefixOverlapError(_ a: ByteString, _ b: ByteString, _ kind: String) -> RedisError {
            let text =
                Array("Prefix '".utf8) + a.bytes + Array("' overlaps with \(kind) prefix '".utf8) + b.bytes
            return RedisError(
                "", ByteString(text), "'. Prefixes for a single client must not overlap.")
        }
        for (index, prefix) in added.enumerated() {
            if let other = old.first(where: { prefixesOverlap($0, prefix) }) {
                throw prefixOverlapError(prefix, other, "an existing")
            }
            if let other = added[(index + 1)...].first(where: { prefixesOverlap($0, prefix) }) {
                throw prefixOverlapError(prefix, other, "another provided")
            }
        }
    }

    private mutating func startTracking(_ wanted: (ClientTrackingOptions, hasBoth: Bool)) {
        var options = wanted.0
        let old = current.tracking?.prefixes ?? []
        if options.isBroadcast, options.prefixes.isEmpty, old.isEmpty { options.prefixes = [.empty] }
        tracking.addClient(current.id, prefixes: options.prefixes)
        options.prefixes = old + options.prefixes
        current.tracking = options
        keyspace.isTracked = true
    }

    mutating func stopTracking(_ client: StateClient) {
        guard let options = client.tracking else { return }
        client.tracking = nil
        tracking.removeClient(client.id, prefixes: options.prefixes)
        guard tracking.clients.isEmpty else { return }
        keyspace.isTracked = false
        keyspace.isEmptied = false
        keyspace.touched = []
    }

    mutating func executeClientGetRedir() { keyspace.reply.writeInteger(current.redirectClientID) }

    mutating func executeClientTrackingInfo() {
        var flags: [String] = []
        if let options = current.tracking {
            flags.append("on")
            if options.isBroadcast { flags.append("bcast") }
            switch options.choice {
            case .everything: break
            case .optIn: flags += options.caching == true ? ["optin", "caching-yes"] : ["optin"]
            case .optOut: flags += options.caching == false ? ["optout", "caching-no"] : ["optout"]
            }
            if options.skipsOwn { flags.append("noloop") }
            if options.isBroken { flags.append("broken_redirect") }
        } else {
            flags.append("off")
        }
        keyspace.reply.writeMapHeader(3)
        keyspace.reply.writeBulk("flags")
        keyspace.reply.writeSetHeader(flags.count)
        for flag in flags { keyspace.reply.writeBulk(flag) }
        keyspace.reply.writeBulk("redirect")
        keyspace.reply.writeInteger(current.redirectClientID)
        keyspace.reply.writeBulk("prefixes")
        let prefixes = current.tracking?.prefixes ?? []
        keyspace.reply.writeArrayHeader(prefixes.count)
        for prefix in prefixes { keyspace.reply.writeBulk(prefix) }
    }

    mutating func executeClientCaching() throws(RedisError) {
        guard let options = current.tracking else {
            throw RedisError(
                "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode "
                    + "enabled")
        }
        let word = keyspace.arguments[2]
        guard word.equalsKeyword("yes") || word.equalsKeyword("no") else { throw .syntax }
        let isWanted = word.equalsKeyword("yes")
        guard options.choice == (isWanted ? .optIn : .optOut) else {
            throw RedisError(
                isWanted
                    ? "CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."
                    : "CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
        }
        current.tracking?.caching = isWanted
        current.tracking?.isCachingNew = true
        keyspace.reply.writeOK()
    }

    // MARK: Tracking reads and sending invalidations

    /// Updates client tracking after a command, also within transactions and scripts. Queues invalidations for the keys that the
    /// command changed, and records the keys that it read.
    mutating func updateClientTracking(after command: RedisCommand) {
        invalidateChangedKeys(by: current)
        guard let options = current.tracking, options.tracksReads, command.flags.contains(.readonly),
            command.group != .scripting
        else { return }
        // As in Redis 7.0, a read command inside a script also counts as a read of every key that the script declared.
        for key in keyArguments(of: command) + (keyspace.isInScript ? administration.scriptKeys : []) {
            tracking.recordRead(by: current.id, of: key)
        }
        evictExcessTrackedKeys()
    }

    /// Queues an invalidation for each key that a command may have read after being forwarded to the Raft leader. Such reads
    /// can't be tracked, because the leader doesn't know that the client caches keys.
    mutating func invalidateKeysReadByForwardedCall(
        _ words: ContiguousArray<ByteString>, of client: StateClient
    ) {
        guard client.tracking?.isBroadcast == false else { return }
        client.tracking?.caching = nil
        let queued = words[0].equalsKeyword("exec") ? client.transaction?.calls.map(\.arguments) : nil
        for words in queued ?? [words] {
            guard let command = table.command(forArguments: words),
                command.flags.contains(.readonly) || command.group == .scripting
            else { continue }
            keyspace.arguments = words
            for key in keyArguments(of: command) { queueInvalidation(client.id, of: key) }
        }
    }

    /// Evicts tracked keys beyond `tracking-table-max-keys`, and invalidates them as if they had changed.
    mutating func evictExcessTrackedKeys() {
        let most = integerSetting("tracking-table-max-keys")
        while let key = tracking.nextKeyToEvict(maximumKeyCount: most) {
            for id in tracking.takeReaders(of: key) { queueInvalidation(id, of: key) }
        }
    }

    private func keyArguments(of command: RedisCommand) -> [ByteString] {
        let arguments = keyspace.arguments
        let (first, last, step) = command.keys
        if first > 0, first == last { return first < arguments.count ? [arguments[first]] : [] }
        if first > 0 {
            let end = last < 0 ? arguments.count + last : last
            return stride(from: first, through: min(end, arguments.count - 1), by: max(step, 1)).map {
                arguments[$0]
            }
        }
        return KeySpec.parseAll(command.specs).flatMap { $0.keyPositions(in: arguments) ?? [] }.map {
            arguments[$0]
        }
    }

    /// Queues invalidations for the keys changed since the last call.
    ///
    /// - Parameter client: the client whose command changed the keys, or nil if no local client did.
    private mutating func invalidateChangedKeys(by client: StateClient?) {
        if keyspace.isEmptied {
            keyspace.isEmptied = false
            keyspace.touched = []
            tracking.removeAllReaders()
            invalidations += tracking.clients.map { KeyInvalidationNotice(client: $0) }
        }
        guard !keyspace.touched.isEmpty else { return }
        var touched: [TrackedKeyChange] = []
        swap(&touched, &keyspace.touched)
        for change in touched {
            let author = change.hasExpired ? nil : client
            for id in tracking.takeReaders(of: change.key) where clients[id]?.tracking?.isBroadcast == false {
                if author?.id != id || author?.tracking?.skipsOwn == false {
                    queueInvalidation(id, of: change.key)
                }
            }
            for id in tracking.broadcastClients(matching: change.key) {
                if author?.id != id || author?.tracking?.skipsOwn == false {
                    queueInvalidation(id, of: change.key)
                }
            }
        }
    }

    /// Queues an invalidation of `key` for a client. In broadcasting mode, a command's keys are merged into one message per
    /// prefix, as in Redis.
    private mutating func queueInvalidation(_ id: ClientID, of key: ByteString) {
        if let options = clients[id]?.tracking, options.isBroadcast {
            let prefix = options.prefixes.first { key.starts(with: $0.bytes) } ?? .empty
            if let position = broadcasts[id]?[prefix] {
                if invalidations[position].keys?.last != key { invalidations[position].keys?.append(key) }
                return
            }
            broadcasts[id, default: [:]][prefix] = invalidations.count
        }
        invalidations.append(KeyInvalidationNotice(client: id, keys: [key]))
    }

    /// Finishes client tracking for a request: sends the invalidations that had to wait for its reply, and resets a CLIENT
    /// CACHING choice that has been used.
    mutating func finishTrackingAfterRequest(_ client: StateClient) {
        sendInvalidations()
        // CLIENT CACHING applies to the client's next request, so reset the setting only after that request has run. Under strong
        // consistency, that request may still be postponed.
        guard client.tracking?.caching != nil, !client.isInTransaction, isDeciding || client.postponed.isEmpty
        else { return }
        if client.tracking?.isCachingNew == false { client.tracking?.caching = nil }
        client.tracking?.isCachingNew = false
    }

    /// Sends the pending invalidations. Changes since the last command belong to no local client: they come from expiry, from
    /// serving a blocked client, or from another replica.
    mutating func sendInvalidations() {
        invalidateChangedKeys(by: nil)
        guard !invalidations.isEmpty else { return }
        var told: [KeyInvalidationNotice] = []
        swap(&told, &invalidations)
        broadcasts.removeAll()
        for invalidation in told { send(invalidation) }
    }

    private mutating func send(_ invalidation: KeyInvalidationNotice) {
        guard let client = clients[invalidation.client], let options = client.tracking else { return }
        var target = client
        if let id = options.redirection {
            guard let other = clients[id], !other.isClosing else {
                client.tracking?.isBroken = true
                guard client.version == 3 else { return }
                return sendPushMessage(to: client) { reply in
                    reply.writePushHeader(2)
                    reply.writeBulk("tracking-redir-broken")
                    reply.writeInteger(Int(id.number))
                }
            }
            target = other
        }
        let isRESP3 = target.version == 3
        // RESP2 has no invalidation message, so a RESP2 client gets invalidations only by redirection to a connection that has
        // subscribed to a channel.
        guard isRESP3 || options.redirection != nil && target.subscriptions > 0 else { return }
        sendPushMessage(to: target) { reply in
            reply.writePushHeader(isRESP3 ? 2 : 3)
            reply.writeBulk(isRESP3 ? "invalidate" : "message")
            if !isRESP3 { reply.writeBulk("__redis__:invalidate") }
            guard let keys = invalidation.keys else { return reply.writeNull() }
            reply.writeArrayHeader(keys.count)
            for key in keys { reply.writeBulk(key) }
        }
    }
}

extension StateClient {
    /// The value that CLIENT GETREDIR returns: the target's client ID, 0 without redirection, or -1 without tracking.
    var redirectClientID: Int {
        guard let tracking else { return -1 }
        return Int(tracking.redirection?.number ?? 0)
    }
}

extension Limits {
    /// The default maximum number of keys tracked for client-side caching. Excess keys are invalidated as if they had changed.
    static let trackedKeysMaximum = 1_000_000
    /// Tracked keys may use 1/`trackedKeysPart` of the `memory` limit. Each key has an overhead of `trackedKeyBytes`.
    static let trackedKeysPart = 8
    static let trackedKeyBytes = 96
    /// The memory limit of the tracking table if `memory` isn't set.
    static let trackedBytesMaximum = 256 << 20
    static let trackedPrefixesMaximum = 4_096
    /// The maximum number of keys per command that are invalidated by name. Beyond it, all keys are invalidated.
    static let touchedKeysMaximum = 1 << 18
}
