// Blocking commands, which wait until a key has data (Redis's blocked.c).

import Primitives

extension StateServer {
    /// Blocks the current client on the keys in `keyspace.wait`, by appending it to each key's wait queue.
    mutating func blockCurrentClient() {
        guard let wait = keyspace.wait else { return }
        keyspace.wait = nil
        let client = current
        if client === guest {
            guestWait = wait
            return
        }
        let database = keyspace.selected
        client.blocked = StateClient.BlockedState(wait: wait, database: database, since: now.monotonic)
        for key in wait.keys {
            var line = keyspace.databases[database].waiting[key] ?? []
            if !line.contains(client.id) { line.append(client.id) }
            keyspace.databases[database].waiting.set(key, line)
        }
        if wait.timeout > 0 {
            timeouts.set(client.id, at: now.monotonic + .milliseconds(UInt64(min(wait.timeout, 1 << 53))))
        }
    }

    /// Removes a blocked client from its wait queues, and lets its next requests run.
    mutating func unblock(_ client: StateClient) {
        guard let blocked = client.blocked else { return }
        removeFromWaitQueues(client)
        if case .ask = blocked.wait.purpose {
            // Drop the request that was forwarded to the Raft leader. The client has been answered without the leader, for
            // example after a timeout.
            if !client.postponed.isEmpty { client.postponed.removeFirst() }
            client.waitDeadline = nil
        }
        if client.isClosing { woken.append(client.id) } else { continuePostponedCalls(client) }
    }

    mutating func removeFromWaitQueues(_ client: StateClient) {
        guard let blocked = client.blocked else { return }
        client.blocked = nil
        timeouts.remove(client.id)
        for key in blocked.wait.keys {
            guard var line = keyspace.databases[blocked.database].waiting[key] else { continue }
            line.removeAll { $0 == client.id }
            if line.isEmpty {
                keyspace.databases[blocked.database].waiting.remove(key)
            } else {
                keyspace.databases[blocked.database].waiting.set(key, line)
            }
        }
    }

    /// Handles a blocked client's timeout.
    mutating func timeOutBlockedClient(_ client: StateClient) {
        guard client.blocked != nil else { return }
        setCurrentClient(client)
        keyspace.reply.writeNullArray()
        unblock(client)
    }

    /// Serves blocked clients, starting with the client that has waited longest. Serving a client (BLMOVE) can add data to other
    /// keys. The clients that wait for those keys are served in the next round.
    mutating func serveBlockedClients() {
        let origin = current
        while !keyspace.ready.isEmpty {
            let ready = keyspace.ready
            keyspace.ready = []
            for (database, key) in ready {
                // The number of clients woken so far, keyed by consumer group.
                var asked: [ByteString?: Int] = [:]
                let line = keyspace.databases[database].waiting[key] ?? []
                for id in line {
                    guard let client = clients[id], let blocked = client.blocked else { continue }
                    if case .ask(let kind, let group) = blocked.wait.purpose {
                        guard
                            asked[group, default: 0]
                                < servableBlockedClientCount(
                                    of: key, in: database, kind, group, atMost: asked[group, default: 0] + 1)
                        else { continue }
                        asked[group, default: 0] += 1
                        retryBlockedRequest(client)
                        continue
                    }
                    setCurrentClient(client)
                    client.seen = max(client.seen, position)
                    keyspace.selected = database
                    let start = keyspace.reply.bytes.count
                    let isServed = keyspace.tryCompleteBlockedCommand(blocked.wait.purpose, usingKey: key)
                    if keyspace.reply.isTooLong { replaceOversizedReplyWithError(startingAt: start) }
                    if isServed, keyspace.reply.bytes[start...].first == UInt8(ascii: "-") {
                        countError(ByteString(Array(keyspace.reply.bytes[(start + 1)...])))
                        if let command = client.lastCommand { statistics.calls[command.number].failed += 1 }
                    }
                    keyspace.selected = client.database
                    if isServed { unblock(client) }
                }
            }
        }
        markWatchersDirty()
        setCurrentClient(origin)
    }
}
