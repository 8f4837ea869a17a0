// MULTI, EXEC, WATCH (multi.c).

import Primitives

extension StateServer {
    mutating func executeMULTI() throws(RedisError) {
        guard current.transaction == nil else { throw RedisError("MULTI calls can not be nested") }
        current.transaction = StateClient.Transaction()
        keyspace.reply.writeOK()
    }

    mutating func executeDISCARD() throws(RedisError) {
        guard current.transaction != nil else { throw RedisError("DISCARD without MULTI") }
        endTransaction(current)
        keyspace.reply.writeOK()
    }

    mutating func endTransaction(_ client: StateClient) {
        client.transaction = nil
        unwatchAllKeys(of: client)
    }

    /// Queues a command inside MULTI until EXEC.
    mutating func queueInTransaction(_ command: RedisCommand) {
        let bytes = keyspace.arguments.reduce(64) { $0 + $1.count + 48 }
        let total = (current.transaction?.bytes ?? 0) + bytes
        guard total <= Limits.stateTransactionBytesMaximum else {
            current.transaction?.hasFailed = true
            current.transaction?.calls = []
            return keyspace.reply.writeError("ERR the transaction exceeds this server's size limit")
        }
        current.transaction?.bytes = total
        if current.transaction?.hasFailed == false {
            current.transaction?.calls.append((command, keyspace.arguments))
        }
        keyspace.reply.writeRaw("+QUEUED\r\n")
    }

    mutating func executeEXEC() throws(RedisError) {
        let client = current
        guard let transaction = client.transaction else { throw RedisError("EXEC without MULTI") }
        if hasExpiredWatch(client) { client.isDisturbed = true }
        let isDisturbed = client.isDisturbed
        endTransaction(client)
        if transaction.hasFailed {
            throw RedisError(
                coded: "EXECABORT Transaction discarded because of previous errors.")
        }
        if isDisturbed { return keyspace.reply.writeNullArray() }
        keyspace.reply.writeArrayHeader(transaction.calls.count)
        keyspace.mayWait = false
        let own = keyspace.arguments
        for (command, arguments) in transaction.calls {
            keyspace.arguments = arguments
            do throws(RedisError) {
                if isGuarded { try checkUserPermissions(command, isInExec: true) }
                executeValidatedCommand(command)
            } catch {
                countRejectedCall(error.text)
                keyspace.reply.writeError(error.text)
            }
        }
        keyspace.mayWait = true
        keyspace.arguments = own
    }

    mutating func executeWATCH() throws(RedisError) {
        guard current.transaction == nil else { throw RedisError("WATCH inside MULTI is not allowed") }
        let database = keyspace.selected
        for index in 1..<keyspace.arguments.count where !current.isDisturbed {
            let key = keyspace.arguments[index]
            if current.watched.contains(where: { $0.database == database && $0.key == key }) { continue }
            guard current.watched.count < Limits.stateWatchedKeysMaximum else {
                throw RedisError("a client can watch at most \(Limits.stateWatchedKeysMaximum) keys")
            }
            current.watched.append((database, key))
            var watches = keyspace.databases[database].watched[key] ?? []
            watches.append(Keyspace.WatchingClient(client: current.id, wasExpired: keyspace.hasExpired(key)))
            keyspace.databases[database].watched.set(key, watches)
        }
        keyspace.reply.writeOK()
    }

    mutating func executeUNWATCH() {
        unwatchAllKeys(of: current)
        keyspace.reply.writeOK()
    }

    mutating func unwatchAllKeys(of client: StateClient) {
        client.isDisturbed = false
        for (database, key) in client.watched {
            guard var watches = keyspace.databases[database].watched[key] else { continue }
            watches.removeAll { $0.client == client.id }
            if watches.isEmpty {
                keyspace.databases[database].watched.remove(key)
            } else {
                keyspace.databases[database].watched.set(key, watches)
            }
        }
        client.watched = []
    }

    /// Marks the clients whose watched keys have changed.
    mutating func markWatchersDirty() {
        for id in keyspace.disturbed { clients[id]?.isDisturbed = true }
        keyspace.disturbed.removeAll(keepingCapacity: true)
    }

    /// Whether a watched key has expired since WATCH without being removed yet.
    private func hasExpiredWatch(_ client: StateClient) -> Bool {
        client.watched.contains { database, key in
            guard let item = keyspace.databases[database].items[key], item.expiry != Keyspace.Item.never,
                keyspace.ends > item.expiry
            else { return false }
            let watch = keyspace.databases[database].watched[key]?.first { $0.client == client.id }
            return watch?.wasExpired == false
        }
    }
}

extension Keyspace {
    /// Whether the key is still stored, but has expired.
    func hasExpired(_ key: ByteString) -> Bool {
        guard let item = databases[selected].items[key] else { return false }
        return item.expiry != Item.never && ends > item.expiry
    }
}
