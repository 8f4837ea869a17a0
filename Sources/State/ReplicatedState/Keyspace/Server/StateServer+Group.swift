// Requests under `consistency: strong`.
//
// Theory of operation
//
//   Commands that need no replicated data, such as PING, SELECT, INFO and MULTI, are answered immediately. The others are
//   postponed, and the replica collects them at the end of the event loop turn (`takeRaftRequests`), in one batch per connection.
//   If any request of a batch may write, the Raft leader runs them all (`executeForwardedCalls`) and sends back the answers
//   (`deliverOrDeferLeaderReply`). If they only read, they run locally once this replica has applied all previously acknowledged
//   writes (`runPendingReads`). Meanwhile the connection's next requests wait, so that replies stay in order.
//
//   A blocking command doesn't wait at the leader. The leader replies with the keys that it is blocked on, and it is sent again
//   once one of them has data on this replica.
//
//   Only the leader expires keys, so keys expire here only while `executeForwardedCalls` or `expireKeysAsLeader` runs.
//
//   The leader's keyspace is ahead of the committed state. Replies that reflect uncommitted changes stay in the client's output
//   until those changes are committed (`committed`).

import Primitives

/// A client request that must wait for the Raft group before it is answered.
struct PostponedCall {
    enum ExecutionMode {
        /// The request is forwarded to the leader, which runs it.
        case leader
        /// The request runs on this replica, once the replica has applied all writes that were already acknowledged to clients.
        case here
        /// The request runs locally, after the client's earlier requests have been answered.
        case behind
    }

    let words: ContiguousArray<ByteString>
    let way: ExecutionMode
    /// Whether the reply is suppressed by CLIENT REPLY.
    var isSilent = false
    /// Whether this request ends its batch.
    var isLast = false
}

/// The progress of a client's postponed requests.
enum PostponedCallsProgress {
    case nothing
    /// The client's requests are queued. They will be collected for the Raft group at the end of this event loop iteration.
    case listed
    /// The first requests in the queue have been sent to the Raft group. The value is their count.
    case sent(Int)
}

package enum RaftClientRequest {
    case calls(ClientID, ForwardedCalls)
    case read(ClientID)
}

extension StateServer {
    // MARK: Postponing

    /// Queues the current request behind the client's postponed requests, if there are any. Returns whether it was queued.
    mutating func postponeBehindEarlierRequests() -> Bool {
        guard !current.postponed.isEmpty else { return false }
        if let command = try? lookUpCurrentCommand(), let way = strongConsistencyRoute(for: command),
            !mustRunUnbatched(command)
        {
            postponeCurrentRequest(command, route: way)
        } else {
            // Queue the request even if it is invalid, because its reply must follow the replies of the earlier requests.
            current.postponed.append(PostponedCall(words: keyspace.arguments, way: .behind))
            current.isStalled = true
        }
        return true
    }

    /// Returns whether the command may change the connection's state, so that it can't be batched with other requests.
    private func mustRunUnbatched(_ command: RedisCommand) -> Bool {
        command.group == .transactions || command.group == .connection
    }

    /// Returns how the command must be run under strong consistency, or nil if it can be answered immediately.
    mutating func strongConsistencyRoute(for command: RedisCommand) -> PostponedCall.ExecutionMode? {
        switch command.name {
        case "watch", "auth": return .here
        case "hello": return keyspace.arguments.contains { $0.equalsKeyword("auth") } ? .here : nil
        case "exec":
            guard let transaction = current.transaction, !transaction.hasFailed, !current.isDisturbed else {
                return nil
            }
            let ways = transaction.calls.map { call in
                ["eval", "evalsha"].contains(call.command.name)
                    ? .leader : strongConsistencyRoute(for: call.command)
            }
            return ways.contains(.leader) ? .leader : ways.contains(.here) ? .here : nil
        case "eval", "evalsha": return ensureScriptCached(named: command.name) ? .leader : nil
        default: break
        }
        if !command.flags.isDisjoint(with: [.write, .needsLeader, .writesCatalog]) { return .leader }
        return command.flags.isDisjoint(with: [.readonly, .readsCatalog]) ? nil : .here
    }

    mutating func postponeCurrentRequest(_ command: RedisCommand, route way: PostponedCall.ExecutionMode) {
        let client = current
        var call = PostponedCall(words: keyspace.arguments, way: way)
        call.isSilent = client.replies == .none || client.replies == .allButThis
        call.isLast = command.flags.contains(.blocking) || mustRunUnbatched(command)
        client.isStalled = call.isLast || client.postponed.count >= Limits.groupCallsMaximum
        client.postponed.append(call)
        if case .nothing = client.asking { enqueueClientForRaftSubmission(client) }
    }

    mutating func enqueueClientForRaftSubmission(_ client: StateClient) {
        client.asking = .listed
        askers.append(client.id)
    }

    /// Adds a valid EVAL script to the cache, and returns whether the request's script is now cached. This replica needs the
    /// script's text to forward it, because the leader may not have it. If the result is false, the request is rejected locally.
    private mutating func ensureScriptCached(named name: String) -> Bool {
        if name == "evalsha" { return scripts[keyspace.arguments[1]] != nil }
        let script = keyspace.arguments[1]
        let digest = ScriptCache.sha1Hex(script)
        if scripts[digest] != nil { return true }
        guard (try? ScriptShebang(script)) != nil, hooks.scriptEngine?.validationError(of: script) == nil,
            scripts.count < Limits.stateScriptsMaximum
        else { return false }
        scripts.add(script, digest)
        return true
    }

    private func expandingEvalSHA(_ words: ContiguousArray<ByteString>) -> [ByteString] {
        var words = Array(words)
        if words[0].equalsKeyword("evalsha"), words.count > 1, let script = scripts[words[1]] {
            words.replaceSubrange(0...1, with: ["EVAL", script])
        }
        return words
    }

    // MARK: Calls from the replica

    /// Removes and returns the batches of requests that clients have queued since the last call.
    package mutating func takeRaftRequests() -> [RaftClientRequest] {
        guard !askers.isEmpty else { return [] }
        let ids = askers
        askers.removeAll(keepingCapacity: true)
        return ids.compactMap { id in
            guard let client = clients[id], case .listed = client.asking else { return nil }
            return makeRaftRequest(of: client)
        }
    }

    private func makeRaftRequest(of client: StateClient) -> RaftClientRequest {
        var count = 0
        var needsLeader = false
        var wakes = false
        while count < client.postponed.count, client.postponed[count].way != .behind {
            if wakes, client.postponed[count].way == .here { break }
            wakes = wakes || writeMayUnblockLocalClient(client.postponed[count], inDatabase: client.database)
            needsLeader = needsLeader || client.postponed[count].way == .leader
            count += 1
            if client.postponed[count - 1].isLast { break }
        }
        client.asking = .sent(count)
        client.isStalled = true
        guard needsLeader else { return .read(client.id) }
        var calls = ForwardedCalls(version: client.version, database: client.database)
        for call in client.postponed.prefix(count) {
            if call.words[0].equalsKeyword("exec"), let transaction = client.transaction {
                let watched = client.watched.map { Keyspace.databaseQualifiedKey($0.key, in: $0.database) }
                var call = ForwardedCalls.Call(words: watched)
                call.transaction = transaction.calls.map { expandingEvalSHA($0.arguments) }
                call.isDisturbed = client.isDisturbed
                calls.calls.append(call)
            } else {
                calls.calls.append(.init(words: expandingEvalSHA(call.words)))
            }
        }
        return .calls(client.id, isGuarded ? addingUserPrefix(to: calls, for: client) : calls)
    }

    /// Appends the leader's replies to the client's output, and continues with its next requests; see `deliverOrDeferLeaderReply`.
    mutating func deliverLeaderReply(_ answer: ForwardedCallsReply, to id: ClientID) {
        guard let client = clients[id], case .sent(let count) = client.asking else { return }
        let expected = count - (answer.waiting == nil ? 0 : 1)
        guard answer.replies.count == expected else { return disconnectPartlyAnsweredClient(client) }
        setCurrentClient(client)
        for (call, reply) in zip(client.postponed, answer.replies) {
            if !call.isSilent { keyspace.reply.bytes += reply }
            if isGuarded { handleLeaderReply(reply, toCommand: call.words) }
            if keyspace.isTracked { invalidateKeysReadByForwardedCall(call.words, of: client) }
            if call.words[0].equalsKeyword("exec") { endTransaction(client) }
        }
        client.database = answer.database
        keyspace.selected = answer.database
        if isGuarded { flushMonitorLines() }
        if keyspace.isTracked { sendInvalidations() }
        client.postponed.removeFirst(expected)
        client.asking = .nothing
        if let waiting = answer.waiting {
            blockClientUntilKeysReady(client, blockedCall: waiting)
        } else {
            client.waitDeadline = nil
            continuePostponedCalls(client)
        }
    }

    /// Fails a client's requests that the Raft group won't answer.
    ///
    /// - Parameter text: the error message, including its error code.
    mutating func failPendingRequests(_ id: ClientID, _ text: String) {
        guard let client = clients[id], case .sent(let count) = client.asking else { return }
        let error = Array("-\(text)\r\n".utf8)
        deliverOrDeferLeaderReply(
            to: id,
            reply: ForwardedCallsReply(
                database: client.database, replies: Array(repeating: error, count: count)),
            now: now)
    }

    /// Runs these clients' reads. The keyspace must have every write that was acknowledged before the reads arrived.
    package mutating func runPendingReads(_ ids: [ClientID], now: Now) {
        setTime(now)
        for id in ids {
            guard let client = clients[id], case .sent(let count) = client.asking else { continue }
            client.asking = .nothing
            setCurrentClient(client)
            client.seen = max(client.seen, position)
            var done = 0
            while done < count, client.blocked == nil, !client.isClosing,
                keyspace.reply.bytes.count < Limits.stateUnreadReplyBytesMaximum
            {
                runNextPostponedCall(client)
                done += 1
            }
            if client.blocked == nil { continuePostponedCalls(client) }
            if !wakeups.woken.isEmpty { cancelWakeup(of: id) }
        }
        processWokenClients()
    }

    private mutating func runNextPostponedCall(_ client: StateClient) {
        let call = client.postponed.removeFirst()
        keyspace.arguments = call.words
        // Apply the CLIENT REPLY mode that was in effect when the request arrived.
        let replies = client.replies
        client.replies = call.isSilent ? .none : .all
        isDeciding = true
        runCurrentRequest(client)
        isDeciding = false
        client.replies = replies
    }

    /// Continues with the client's queued requests after earlier ones have been answered. Runs them locally until one needs the
    /// Raft group, and then queues the client for submission to the group.
    mutating func continuePostponedCalls(_ client: StateClient) {
        while let next = client.postponed.first, !client.isClosing, client.blocked == nil {
            guard next.way == .behind else { return enqueueClientForRaftSubmission(client) }
            setCurrentClient(client)
            // Temporarily take the remaining requests out of the queue, because running this request may postpone it again for
            // the Raft group, as with EXEC.
            let words = client.postponed.removeFirst().words
            let rest = client.postponed
            client.postponed = []
            keyspace.arguments = words
            client.isStalled = false
            runCurrentRequest(client)
            client.postponed += rest
            if case .listed = client.asking { return }
        }
        client.isStalled = client.heldCall != nil
        woken.append(client.id)
    }

    private mutating func disconnectPartlyAnsweredClient(_ client: StateClient) {
        notices.append(
            "disconnected a client whose requests were only partly answered: update all replicas")
        closeAfterOutput(client)
    }

    // MARK: Blocking commands

    private mutating func blockClientUntilKeysReady(
        _ client: StateClient, blockedCall waiting: ForwardedCallsReply.BlockedCall
    ) {
        if client.waitDeadline == nil, waiting.timeout > 0 {
            client.waitDeadline = now.monotonic + .milliseconds(UInt64(min(waiting.timeout, 1 << 53)))
        }
        keyspace.selected = client.database
        let group = client.postponed.first.flatMap { keyspace.consumerGroupName(inCommand: $0.words) }
        keyspace.wait = BlockedCommandCondition(
            keys: waiting.keys, purpose: .ask(waiting.kind, group: group), timeout: 0)
        blockCurrentClient()
        if let timeout = client.waitDeadline { timeouts.set(client.id, at: timeout) }
        // Retry the blocked command now if one of its keys has received data since the Raft leader answered. XREAD is always
        // retried immediately, and then blocks on this replica.
        let isRead = waiting.kind == .stream && group == nil
        if isRead
            || waiting.keys.contains(where: {
                servableBlockedClientCount(of: $0, in: client.database, waiting.kind, group) > 0
            })
        {
            retryBlockedRequest(client)
        }
    }

    // MARK: Running requests on the leader

    /// Runs a batch of requests on the leader, which may come from any replica, and returns the replies.
    ///
    /// - Parameter isDisturbed: returns whether one of the given keys has changed since the client watched it.
    package mutating func executeForwardedCalls(
        _ asked: ForwardedCalls, now: Now, watchedKeysChanged isDisturbed: ([ByteString]) -> Bool
    ) -> ForwardedCallsReply {
        setTime(now)
        let asked = applyAndStripUserPrefix(asked)
        keyspace.ends = keyspace.now
        keyspace.beginReplicatingKeyspaceEvents()
        defer { keyspace.ends = .min }
        guest.version = asked.version
        guest.database = asked.database
        guest.isClosing = false
        setCurrentClient(guest)
        isDeciding = true
        var answer = ForwardedCallsReply(database: asked.database, replies: [])
        for call in asked.calls {
            let start = keyspace.reply.bytes.count
            if let transaction = call.transaction {
                queueForwardedTransaction(transaction)
                guest.isDisturbed =
                    call.isDisturbed
                    || !call.words.isEmpty
                        && (currentBatchHasChanged(anyOf: call.words) || isDisturbed(call.words))
                keyspace.arguments = ["EXEC"]
            } else {
                keyspace.arguments = ContiguousArray(call.words)
            }
            runCurrentRequest(guest)
            if let wait = guestWait {
                guestWait = nil
                answer.waiting = .init(keys: wait.keys, kind: wait.purpose.kind, timeout: wait.timeout)
                break
            }
            answer.replies.append(Array(keyspace.reply.bytes[start...]))
        }
        answer.database = guest.database
        keyspace.strong.sharedEvents = []
        isDeciding = false
        keyspace.reply.bytes.removeAll(keepingCapacity: keyspace.reply.bytes.capacity <= 1 << 16)
        processWokenClients()
        return answer
    }

    /// Whether an earlier call for the same Raft log entry may have changed one of the keys. Changes to consumer groups don't count.
    private func currentBatchHasChanged(anyOf keys: [ByteString]) -> Bool {
        keyspace.mutations.contains { !$0.changesConsumerGroup && $0.key.map(keys.contains) ?? true }
    }

    private mutating func queueForwardedTransaction(_ calls: [[ByteString]]) {
        guest.transaction = StateClient.Transaction()
        for words in calls {
            keyspace.arguments = ContiguousArray(words)
            do {
                let command = try lookUpCurrentCommand()
                if changesConnectionState(command) {
                    throw RedisError(
                        "\(command.name) is not allowed in a transaction under `consistency: strong`")
                }
                guest.transaction?.calls.append((command, keyspace.arguments))
            } catch {
                guest.transaction?.hasFailed = true
            }
        }
    }

    /// Returns whether this is a connection or pub/sub command that the leader refuses to run, because the client's connection
    /// may be on another replica. SELECT, PING, ECHO and publishing are allowed.
    private func changesConnectionState(_ command: RedisCommand) -> Bool {
        guard command.group == .connection || command.group == .pubsub else { return false }
        return !["select", "ping", "echo", "publish", "spublish"].contains(command.name)
    }

    /// Removes expired keys, which only the leader does.
    package mutating func expireKeysAsLeader(now: Now) {
        setTime(now)
        keyspace.ends = keyspace.now
        keyspace.beginReplicatingKeyspaceEvents()
        _ = keyspace.removeExpiredKeys(atMost: Limits.stateExpiriesAtOnce)
        keyspace.ends = .min
        keyspace.strong.sharedEvents = []
        serveBlockedClients()
        processWokenClients()
    }

    // MARK: Rolling back a deposed leader

    /// Disconnects the clients whose replies depend on Raft log entries at or after `index`, because those entries were discarded.
    package mutating func disconnectClientsOfDiscardedEntries(fromLogIndex index: UInt64, now: Now) {
        setTime(now)
        for id in clients.keys.sorted() {
            guard let client = clients[id], client.seen >= index else { continue }
            client.output = []
            client.seen = 0
            closeAfterOutput(client)
        }
        processWokenClients()
    }

    /// Empties the keyspace.
    package mutating func clearKeyspace(now: Now) {
        setTime(now)
        keyspace.apply([.deleteAll])
        processWokenClients()
    }
}

extension Limits {
    /// The server stalls a client that has more than this many postponed requests, which limits the size of its batch for the
    /// Raft group.
    static let groupCallsMaximum = 4_096
}
