// CLIENT PAUSE, which pauses only this replica's clients. Changes from other replicas still arrive, and keys still expire.

import Primitives

extension StateServer {
    mutating func pauseClients() throws(RedisError) {
        try checkArgumentCount(atMost: 4)
        let arguments = keyspace.arguments
        let isOfAll = arguments.count == 3 || arguments[3].equalsKeyword("all")
        guard isOfAll || arguments[3].equalsKeyword("write") else {
            throw RedisError("CLIENT PAUSE mode must be WRITE or ALL")
        }
        guard let duration = arguments[2].integer else {
            throw RedisError("timeout is not an integer or out of range")
        }
        guard duration >= 0 else { throw RedisError("timeout is negative") }
        let end = now.monotonic + .milliseconds(UInt64(min(duration, 1 << 40)))
        let earlier = administration.pause
        administration.pause = (max(end, earlier?.end ?? end), isOfAll || earlier?.isOfAll == true)
        refreshPerCommandCheckFlags()
        keyspace.reply.writeOK()
    }

    mutating func unpauseClients() {
        endPause()
        refreshPerCommandCheckFlags()
        keyspace.reply.writeOK()
    }

    mutating func endPause() {
        woken += administration.held
        administration.pause = nil
        administration.held = []
    }

    /// Holds the current request if CLIENT PAUSE applies to it, and returns whether it did. A request already passed to the Raft
    /// group isn't held.
    mutating func holdRequestIfPaused(_ client: StateClient) -> Bool {
        guard let pause = administration.pause, !isDeciding, client.isAuthenticated,
            let command = try? lookUpCurrentCommand(),
            pause.isOfAll || countsAsWriteForClientPause(command, arguments: keyspace.arguments)
        else { return false }
        client.heldCall = keyspace.arguments
        client.isStalled = true
        administration.held.append(client.id)
        return true
    }

    /// Runs the request that CLIENT PAUSE held, if it may run now. Returns whether the client's next requests may run too.
    mutating func resumeRequestHeldByClientPause(_ client: StateClient) -> Bool {
        guard let words = client.heldCall, client.postponed.isEmpty, !client.isClosing,
            !administration.held.contains(client.id)
        else { return false }
        client.heldCall = nil
        client.isStalled = false
        client.lastUse = now
        setCurrentClient(client)
        keyspace.arguments = words
        let hasLocks = keyspace.large.locksKeys || keyspace.large.holdsWriters
        if hasLocks, mustWaitForBackgroundJobLock(client) {
            stallUntilUnlocked(client)
        } else {
            runCurrentRequest(client)
        }
        return !client.isStalled
    }

    private func countsAsWriteForClientPause(
        _ command: RedisCommand, arguments words: ContiguousArray<ByteString>
    ) -> Bool {
        func scriptMayWrite(_ script: ByteString?) -> Bool {
            script.flatMap { try? ScriptShebang($0) }?.writesNothing != true
        }
        switch command.name {
        case "exec":
            return current.transaction?.calls.contains {
                countsAsWriteForClientPause($0.command, arguments: $0.arguments)
            } ?? false
        case "eval": return scriptMayWrite(words[1])
        case "evalsha": return scriptMayWrite(scripts[words[1]])
        case "fcall":
            return administration.functions[words[1].lowercased]?.function.header.writesNothing != true
        // Redis treats PFCOUNT as a write, because it caches the count, so pause it here too.
        case "pfcount": return true
        default: return !command.flags.isDisjoint(with: [.write, .mayReplicate])
        }
    }
}
