// Parses client input and dispatches commands (Redis's networking.c and server.c).
//
// Methods on the usual per-command path are `mutating`. To call a non-mutating method on a server that is being modified, the
// compiler would copy the whole server, about a kilobyte, for the duration of the call.

import Primitives

extension StateServer {
    /// Makes `client` the current client, to which replies are written.
    mutating func setCurrentClient(_ client: StateClient) {
        guard client !== current else { return }
        swap(&current.output, &keyspace.reply.bytes)
        scheduleOutputFlush(for: current)
        current = client
        swap(&current.output, &keyspace.reply.bytes)
        keyspace.reply.version = client.version
        keyspace.selected = client.database
    }

    mutating func scheduleOutputFlush(for client: StateClient) {
        guard !client.isListed, !client.output.isEmpty || client.isClosing, client !== nobody,
            client !== guest
        else { return }
        client.isListed = true
        listed.append(client.id)
    }

    /// Runs a connection's requests until none is left or the connection has to wait.
    mutating func processRequests(_ client: StateClient) {
        if client.isStalled, !resumeRequestHeldByClientPause(client) { return }
        setCurrentClient(client)
        swap(&parser, &client.parser)
        defer {
            swap(&parser, &client.parser)
            if !client.isHungry || client.unreadInput > 0 { updateUnreadInputCount(client) }
        }
        parser.bulkBytesMaximum = keyspace.settings.stringBytesMaximum
        parser.requestBytesMaximum = keyspace.settings.requestBytesMaximum
        if memoryGranted > 0 {
            parser.argumentsMaximum = max(
                memoryGranted / Limits.stateArgumentBytes, Limits.stateArgumentsMinimum)
        }
        parser.isUnauthenticated = !client.isAuthenticated
        while client.blocked == nil, !client.isStalled, !client.isClosing, !client.isPaused,
            keyspace.reply.bytes.count < Limits.stateUnreadReplyBytesMaximum
        {
            client.isHungry = false
            if isTurnFull { return deferClientToNextLoopIteration(client) }
            switch parser.next() {
            case .incomplete:
                client.isHungry = true
                parser.releaseExcessCapacity()
                if keyspace.arguments.capacity > Limits.stateArgumentsKept { keyspace.arguments = [] }
                return
            case .violation(let text):
                keyspace.reply.writeError("ERR Protocol error: " + text)
                client.isClosing = true
                return
            case .request:
                swap(&keyspace.arguments, &parser.arguments)
                if keyspace.large.locksKeys || keyspace.large.holdsWriters,
                    mustWaitForBackgroundJobLock(client)
                {
                    return stallUntilUnlocked(client)
                }
                runCurrentRequest(client)
                if parser.isUnauthenticated { parser.isUnauthenticated = !client.isAuthenticated }
            }
        }
    }

    /// Updates the count of bytes that the client has sent and the server hasn't executed yet.
    private mutating func updateUnreadInputCount(_ client: StateClient) {
        let unread = client.isHungry || clients[client.id] == nil ? 0 : client.parser.pendingBytes
        unreadInput += unread - client.unreadInput
        client.unreadInput = unread
    }

    private mutating func deferClientToNextLoopIteration(_ client: StateClient) {
        guard !client.isWaiting else { return }
        client.isWaiting = true
        waiting.append(client.id)
    }

    /// Runs the pending requests of the clients that the current event has unblocked (`woken`). Afterwards no client is current.
    mutating func processWokenClients() {
        if keyspace.isTracked { sendInvalidations() }
        // This loop terminates, because a client that is woken again has consumed some of its input.
        while !woken.isEmpty {
            let id = woken.removeFirst()
            tick = configuration.system.clock()
            if let client = clients[id] { processRequests(client) }
        }
        setCurrentClient(nobody)
        keyspace.reply.bytes.removeAll(keepingCapacity: true)
    }

    /// Runs the request that is in the keyspace's arguments.
    mutating func runCurrentRequest(_ client: StateClient) {
        if isGuarded, holdRequestIfPaused(client) { return }
        statistics.commands &+= 1
        let start = keyspace.reply.bytes.count
        let mode = client.replies
        let elements = keyspace.large.elements
        dispatchCurrentRequest()
        if keyspace.large.isDeferred { startCommandJob(for: client) }
        if keyspace.large.elements != elements, !isShared { client.seen = keyspace.large.batch }
        if keyspace.reply.isTooLong { replaceOversizedReplyWithError(startingAt: start) }
        if mode != .all || client.replies != .all {
            discardReplyIfSuppressed(for: client, previousMode: mode, replyStart: start)
        }
        if !keyspace.disturbed.isEmpty { markWatchersDirty() }
        if !keyspace.ready.isEmpty { serveBlockedClients() }
        if !keyspace.events.isEmpty { publishKeyspaceEvents() }
        if keyspace.isTracked { finishTrackingAfterRequest(client) }
        if isGuarded { flushMonitorLines() }
    }

    /// Replaces the incomplete reply that was written since `start` with an error.
    mutating func replaceOversizedReplyWithError(startingAt start: Int) {
        keyspace.reply.isTooLong = false
        keyspace.reply.bytes = Array(keyspace.reply.bytes.prefix(start))
        keyspace.reply.writeError(
            "ERR the reply is longer than \(keyspace.reply.bytesMaximum) bytes: request less data"
                + (keyspace.isInScript ? "" : ", or raise `memory` in the workload's config"))
    }

    /// Discards the reply if CLIENT REPLY has suppressed it. The confirmations of SUBSCRIBE and related commands are sent regardless.
    private mutating func discardReplyIfSuppressed(
        for client: StateClient, previousMode mode: StateClient.ReplyMode, replyStart start: Int
    ) {
        switch (mode, client.replies) {
        case (_, .none), (.allButThis, .allButThis):
            if client.lastCommand?.name.hasSuffix("subscribe") != true {
                keyspace.reply.bytes.removeLast(keyspace.reply.bytes.count - start)
            }
            if client.replies == .allButThis { client.replies = .all }
        // CLIENT REPLY SKIP has just run. That command gets no reply, and also suppresses the reply to the next command.
        case (_, .allButNext): client.replies = .allButThis
        default: break
        }
    }

    private mutating func dispatchCurrentRequest() {
        let isPostponed = isShared && !isDeciding
        if isPostponed, postponeBehindEarlierRequests() { return }
        let command: RedisCommand
        do {
            command = try lookUpCurrentCommand()
            try checkCommandAllowed(command)
        } catch {
            return isHTTPRequest ? refuseHTTPRequest() : rejectCommand(error)
        }
        if current.isInTransaction, !Self.bypassesTransactionQueue(command) {
            return queueInTransaction(command)
        }
        if isPostponed, let way = strongConsistencyRoute(for: command) {
            return postponeCurrentRequest(command, route: way)
        }
        executeValidatedCommand(command)
    }

    /// Whether the request looks like HTTP (`POST` or `Host:`). A program that fetches URLs for others can be tricked into
    /// sending such a request, followed by Redis commands.
    private var isHTTPRequest: Bool {
        keyspace.arguments[0].equalsKeyword("post") || keyspace.arguments[0].equalsKeyword("host:")
    }

    private mutating func refuseHTTPRequest() {
        current.isClosing = true
        guard now.monotonic >= nextNotice else { return }
        nextNotice = now.monotonic + Limits.stateNoticeInterval
        notices.append(
            "the client at \(current.address) sent an HTTP request and was disconnected: a program of this"
                + " workload may have been tricked into fetching a URL that points to its state store")
    }

    /// Rejects the current command with `error`, and makes its transaction fail, if there is one.
    private mutating func rejectCommand(_ error: RedisError) {
        guard keyspace.arguments[0].equalsKeyword("exec") else {
            countRejectedCall(error.text)
            current.transaction?.hasFailed = true
            return keyspace.reply.writeError(error.text)
        }
        endTransaction(current)
        let prefix = Array("ERR ".utf8)
        let reason =
            error.text.starts(with: prefix) ? error.text.bytes.dropFirst(4) : error.text.bytes[...]
        let text = Array("EXECABORT Transaction discarded because of: ".utf8) + reason
        countRejectedCall(ByteString(text))
        keyspace.reply.writeError(ByteString(text))
    }

    /// Looks up the command or subcommand named by the current arguments, and checks their count.
    mutating func lookUpCurrentCommand() throws(RedisError) -> RedisCommand {
        if keyspace.arguments[0] != called.word {
            guard let index = table.index(of: keyspace.arguments[0]) else { throw unknownCommandError() }
            called = (keyspace.arguments[0], table.commands[index])
        }
        var command = called.command
        let count = keyspace.arguments.count
        if !command.subcommands.isEmpty, count > 1 {
            let word = keyspace.arguments[1]
            guard let subcommand = command.subcommand(word) else {
                let name = command.name.uppercased()
                throw RedisError(
                    "unknown subcommand '", ByteString(Array(word.bytes.prefix(128))),
                    "'. Try \(name) HELP.")
            }
            command = subcommand
        }
        guard command.acceptsArgumentCount(count) else { throw .wrongArgumentCount(command.name) }
        return command
    }

    private mutating func unknownCommandError() -> RedisError {
        // Cut each argument at its first zero byte, as Redis's C strings do.
        func truncatedAtZeroByte(_ argument: ByteString) -> ArraySlice<UInt8> {
            argument.bytes.prefix { $0 != 0 }
        }
        var text = Array("unknown command '".utf8) + truncatedAtZeroByte(keyspace.arguments[0]).prefix(128)
        text += Array("', with args beginning with: ".utf8)
        var left = 128
        for argument in keyspace.arguments.dropFirst() where left > 0 {
            let quoted = [UInt8(ascii: "'")] + truncatedAtZeroByte(argument).prefix(left) + Array("' ".utf8)
            text += quoted
            left -= quoted.count
        }
        return RedisError("", ByteString(text))
    }

    /// Throws unless the command may run now on this connection.
    private mutating func checkCommandAllowed(_ command: RedisCommand) throws(RedisError) {
        if !current.isAuthenticated, !command.flags.contains(.noAuth) {
            throw RedisError(coded: "NOAUTH Authentication required.")
        }
        if current.isInTransaction, command.flags.contains(.noMulti) {
            throw RedisError("Command not allowed inside a transaction")
        }
        if isGuarded { try checkUserPermissions(command) }
        if command.flags.contains(.protected), !configuration.allowsDebug {
            throw RedisError(
                "DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can "
                    + "run it from a local connection, otherwise you need to set this option in the "
                    + "configuration file, and then restart the server.")
        }
        if configuration.consistency != .none { try enforceConsistencyRestrictions(on: command) }
        if configuration.memoryMaximum > 0 { try rejectIfOverMemoryLimit(command) }
        if writeRefusal != nil { try rejectWriteIfDiskIsFull(command) }
        if current.subscriptions > 0, current.version == 2, !Self.isAllowedInSubscriberMode(command) {
            throw RedisError(
                "Can't execute '\(command.name)': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / "
                    + "RESET are allowed in this context")
        }
    }

    private mutating func rejectWriteIfDiskIsFull(_ command: RedisCommand) throws(RedisError) {
        guard let writeRefusal else { return }
        var mayWrite = !command.flags.isDisjoint(with: [.write, .writesCatalog])
        if command.name == "exec", let transaction = current.transaction {
            mayWrite = transaction.calls.contains {
                !$0.command.flags.isDisjoint(with: [.write, .writesCatalog])
            }
        }
        if mayWrite { throw RedisError(coded: writeRefusal) }
    }

    private mutating func rejectIfOverMemoryLimit(_ command: RedisCommand) throws(RedisError) {
        guard countedMemory > configuration.memoryMaximum else { return }
        var isRefused = command.flags.contains(.denyoom)
        if let transaction = current.transaction {
            isRefused =
                command.name == "exec"
                ? transaction.calls.contains { $0.command.flags.contains(.denyoom) }
                : !["discard", "quit", "reset"].contains(command.name)
        }
        if isRefused { throw .noMemory }
    }

    /// Throws if the store's `consistency` setting doesn't support the command. Under eventual consistency, a conditional write
    /// is atomic only on this replica, so the `conditional` setting then allows it, warns about it or denies it.
    private mutating func enforceConsistencyRestrictions(on command: RedisCommand) throws(RedisError) {
        guard command.modes.contains(configuration.consistency.mode) else {
            throw RedisError(
                "\(command.name.uppercased()) is not available under `consistency: "
                    + "\(configuration.consistency.rawValue)`")
        }
        guard configuration.consistency == .eventual, command.isConditionalWrite(keyspace.arguments) else {
            return
        }
        statistics.conditionalCommands &+= 1
        switch configuration.conditional {
        case .allow: break
        case .warn: if warned.insert(command.name).inserted { warnings.append(command.name) }
        case .deny:
            throw RedisError(
                "\(command.name.uppercased()) would be atomic on this replica only, and the configuration "
                    + "says `conditional: deny`")
        }
    }

    private static func isAllowedInSubscriberMode(_ command: RedisCommand) -> Bool {
        switch command.name {
        case "ping", "subscribe", "unsubscribe", "psubscribe", "punsubscribe", "quit", "reset": true
        case "ssubscribe", "sunsubscribe": true
        default: false
        }
    }

    private static func bypassesTransactionQueue(_ command: RedisCommand) -> Bool {
        switch command.name {
        case "exec", "discard", "multi", "watch", "quit", "reset": true
        default: false
        }
    }

    /// Runs a command that has passed all checks.
    mutating func executeValidatedCommand(_ command: RedisCommand) {
        // Assign only if the command has changed. The command is usually the same as the last one, and an assignment costs
        // reference counting.
        if keyspace.command !== command { keyspace.command = command }
        if current.lastCommand !== command { current.lastCommand = command }
        let start = tick
        do throws(RedisError) {
            switch command.run {
            case .data(let body): try body(&keyspace)
            case .server(let body): try body(&self)
            case .container: throw .wrongArgumentCount(command.name)
            }
        } catch {
            countError(error.text)
            statistics.calls[command.number].failed += 1
            keyspace.reply.writeError(error.text)
        }
        recordCallStatistics(command, since: start)
        if keyspace.isTracked { updateClientTracking(after: command) }
        if keyspace.wait != nil { blockCurrentClient() }
    }
}

extension RedisCommand {
    /// Returns whether this call's effect depends on the existing data, as with SET NX; see `ConditionalWriteKind`.
    func isConditionalWrite(_ arguments: ContiguousArray<ByteString>) -> Bool {
        switch conditional {
        case .never: return false
        case .always: return true
        case .withWords(let words):
            return arguments.dropFirst(abs(arity)).contains { words.contains(where: $0.equalsKeyword) }
        case .withLeadingWords(let words, let others):
            let first = arguments.dropFirst(2).first { !others.contains(where: $0.equalsKeyword) }
            return first.map { words.contains(where: $0.equalsKeyword) } ?? false
        }
    }

    func subcommand(_ word: ByteString) -> RedisCommand? {
        subcommands.first { command in
            let part = command.name.utf8.drop { $0 != UInt8(ascii: "|") }.dropFirst()
            guard part.count == word.count else { return false }
            return zip(part, word.bytes).allSatisfy { $0 == ByteString.lowercased($1) }
        }
    }
}
