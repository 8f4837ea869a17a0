// The subcommands of CLIENT (Redis's networking.c).

extension StateServer {
    mutating func replyWithClientID() { keyspace.reply.writeInteger(Int(current.id.number)) }

    mutating func replyWithClientName() {
        if current.name.count > 0 {
            keyspace.reply.writeBulk(current.name)
        } else {
            keyspace.reply.writeNull()
        }
    }

    mutating func setClientName() throws(RedisError) {
        try setCurrentClientName(keyspace.arguments[2])
        keyspace.reply.writeOK()
    }

    /// Implements CLIENT SETINFO of Redis 7.2, because current client libraries send it when they connect.
    mutating func setClientInfo() throws(RedisError) {
        let option = keyspace.arguments[2]
        let value = keyspace.arguments[3]
        guard StateServer.isPrintableWithoutSpaces(value) else {
            throw RedisError(
                "", option.lowercased, " cannot contain spaces, newlines or special characters.")
        }
        if option.equalsKeyword("lib-name") {
            current.libraryName = value
        } else if option.equalsKeyword("lib-ver") {
            current.libraryVersion = value
        } else {
            throw RedisError("Unrecognized option '", option, "'")
        }
        keyspace.reply.writeOK()
    }

    mutating func replyWithClientInfo() {
        keyspace.reply.writeVerbatim(Array((clientListLine(for: current) + "\n").utf8))
    }

    mutating func listClients() throws(RedisError) {
        let arguments = keyspace.arguments
        var chosen = clients.keys.sorted()
        if arguments.count == 4, arguments[2].equalsKeyword("type") {
            let kind = try clientTypePredicate(arguments[3])
            chosen = chosen.filter { clients[$0].map(kind) ?? false }
        } else if arguments.count > 3, arguments[2].equalsKeyword("id") {
            chosen = []
            for index in 3..<arguments.count {
                guard let number = arguments[index].integer else { throw RedisError("Invalid client ID") }
                if number > 0 { chosen.append(ClientID(UInt64(number))) }
            }
        } else if arguments.count != 2 {
            throw .syntax
        }
        let lines = chosen.compactMap { clients[$0].map { clientListLine(for: $0) } }
        keyspace.reply.writeVerbatim(Array(lines.map { $0 + "\n" }.joined().utf8))
    }

    private func clientListLine(for client: StateClient) -> String {
        guard client === current else {
            return client.clientListLine(now: now, unreadBytes: client.parser.pendingBytes)
        }
        // Add the size of the current request to the unread bytes, because the reply reports this request as still being in the
        // query buffer.
        var request = RESPWriter()
        request.writeArrayHeader(keyspace.arguments.count)
        for word in keyspace.arguments { request.writeBulk(word) }
        return client.clientListLine(now: now, unreadBytes: parser.pendingBytes + request.bytes.count)
    }

    private func clientTypePredicate(_ word: ByteString) throws(RedisError) -> (StateClient) -> Bool {
        if word.equalsKeyword("normal") { return { $0.subscriptions == 0 } }
        if word.equalsKeyword("pubsub") { return { $0.subscriptions > 0 } }
        if word.equalsKeyword("master") || word.equalsKeyword("replica") || word.equalsKeyword("slave") {
            return { _ in false }
        }
        throw RedisError("Unknown client type '", word, "'")
    }

    mutating func setClientReplyMode() throws(RedisError) {
        let word = keyspace.arguments[2]
        if word.equalsKeyword("on") {
            current.replies = .all
            keyspace.reply.writeOK()
        } else if word.equalsKeyword("off") {
            current.replies = .none
        } else if word.equalsKeyword("skip") {
            if current.replies != .none { current.replies = .allButNext }
        } else {
            throw .syntax
        }
    }

    mutating func executeClientNoEvict() throws(RedisError) {
        current.noEvict = try parseOnOrOff(keyspace.arguments[2])
        keyspace.reply.writeOK()
    }

    private func parseOnOrOff(_ word: ByteString) throws(RedisError) -> Bool {
        if word.equalsKeyword("on") { return true }
        if word.equalsKeyword("off") { return false }
        throw .syntax
    }

    mutating func unblockClient() throws(RedisError) {
        let arguments = keyspace.arguments
        var isError = false
        if arguments.count == 4 {
            isError = arguments[3].equalsKeyword("error")
            guard isError || arguments[3].equalsKeyword("timeout") else {
                throw RedisError("CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
            }
        } else if arguments.count > 4 {
            throw .syntax
        }
        let number = try keyspace.integerArgument(2)
        guard number > 0, let client = clients[ClientID(UInt64(number))], client.blocked != nil else {
            return keyspace.reply.writeInteger(0)
        }
        let origin = current
        setCurrentClient(client)
        if isError {
            let text: ByteString = "UNBLOCKED client unblocked via CLIENT UNBLOCK"
            countError(text)
            if let command = client.lastCommand { statistics.calls[command.number].failed += 1 }
            keyspace.reply.writeError(text)
        } else {
            keyspace.reply.writeNullArray()
        }
        unblock(client)
        setCurrentClient(origin)
        keyspace.reply.writeInteger(1)
    }

    // MARK: CLIENT KILL

    private struct ClientKillFilter {
        var id: UInt64?
        var address: ByteString?
        var localAddress: ByteString?
        var user: ByteString?
        var kind: ((StateClient) -> Bool)?
        var skipsOwn = true

        func matches(_ client: StateClient) -> Bool {
            if let id, client.id.number != id { return false }
            if let address, address != ByteString(client.address) { return false }
            if let localAddress, localAddress != ByteString(client.localAddress) { return false }
            if let user, user != client.user { return false }
            return kind?(client) ?? true
        }
    }

    mutating func killClients() throws(RedisError) {
        var filter = ClientKillFilter()
        let isOld = keyspace.arguments.count == 3
        if isOld {
            filter.address = keyspace.arguments[2]
            filter.skipsOwn = false
        } else {
            filter = try parseKillFilter()
        }
        var count = 0
        for id in clients.keys.sorted() {
            guard let client = clients[id], filter.matches(client) else { continue }
            if client === current, filter.skipsOwn { continue }
            count += 1
            if client === current { current.isClosing = true } else { closeAfterOutput(client) }
        }
        guard isOld else { return keyspace.reply.writeInteger(count) }
        if count == 0 { throw RedisError("No such client") }
        keyspace.reply.writeOK()
    }

    private func parseKillFilter() throws(RedisError) -> ClientKillFilter {
        var filter = ClientKillFilter()
        let arguments = keyspace.arguments
        guard arguments.count > 3 else { throw .syntax }
        var position = 2
        while position < arguments.count {
            guard position + 1 < arguments.count else { throw .syntax }
            let word = arguments[position]
            let value = arguments[position + 1]
            if word.equalsKeyword("id") {
                guard let number = value.integer, number >= 1 else {
                    throw RedisError("client-id should be greater than 0")
                }
                filter.id = UInt64(number)
            } else if word.equalsKeyword("type") {
                filter.kind = try clientTypePredicate(value)
            } else if word.equalsKeyword("addr") {
                filter.address = value
            } else if word.equalsKeyword("laddr") {
                filter.localAddress = value
            } else if word.equalsKeyword("user") {
                guard user(named: value) != nil else { throw RedisError("No such user '", value, "'") }
                filter.user = value
            } else if word.equalsKeyword("skipme") {
                guard value.equalsKeyword("yes") || value.equalsKeyword("no") else { throw .syntax }
                filter.skipsOwn = value.equalsKeyword("yes")
            } else {
                throw .syntax
            }
            position += 2
        }
        return filter
    }
}
