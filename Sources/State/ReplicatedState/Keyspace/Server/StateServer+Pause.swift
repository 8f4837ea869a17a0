// CLIENT PAUSE. It holds this replica's clients; what other replicas change goes on arriving, and keys go on expiring.

import Primitives

extension StateServer {
    mutating func pauseClients() throws(RedisError) {
        try allowWords(atMost: 4)
        let arguments = keyspace.arguments
        let isOfAll = arguments.count == 3 || arguments[3].isWord("all")
        guard isOfAll || arguments[3].isWord("write") else {
            throw RedisError("CLIENT PAUSE mode must be WRITE or ALL")
        }
        guard let duration = arguments[2].integer else {
            throw RedisError("timeout is not an integer or out of range")
        }
        guard duration >= 0 else { throw RedisError("timeout is negative") }
        let end = now.monotonic + .milliseconds(UInt64(min(duration, 1 << 40)))
        let earlier = administration.pause
        administration.pause = (max(end, earlier?.end ?? end), isOfAll || earlier?.isOfAll == true)
        settleGuards()
        keyspace.reply.ok()
    }

    mutating func unpauseClients() {
        endPause()
        settleGuards()
        keyspace.reply.ok()
    }

    mutating func endPause() {
        woken += administration.held
        administration.pause = nil
        administration.held = []
    }

    /// Whether the request that came waits for the end of the pause. One that is on its way to the leader doesn't.
    mutating func holds(_ client: StateClient) -> Bool {
        guard let pause = administration.pause, !isDeciding, client.isAuthenticated,
            let command = try? commandOfCall(), pause.isOfAll || mayWrite(command, keyspace.arguments)
        else { return false }
        client.heldCall = keyspace.arguments
        client.isStalled = true
        administration.held.append(client.id)
        return true
    }

    /// Runs the request that a stalled client was held with, if it may run. Returns whether the next ones may too.
    mutating func resume(_ client: StateClient) -> Bool {
        guard let words = client.heldCall, client.postponed.isEmpty, !client.isClosing,
            !administration.held.contains(client.id)
        else { return false }
        client.heldCall = nil
        client.isStalled = false
        client.lastUse = now
        enter(client)
        keyspace.arguments = words
        let hasLocks = keyspace.large.locksKeys || keyspace.large.holdsWriters
        if hasLocks, isLockedOut(client) { lockOut(client) } else { run(client) }
        return !client.isStalled
    }

    private func mayWrite(_ command: RedisCommand, _ words: ContiguousArray<ByteString>) -> Bool {
        func writes(_ script: ByteString?) -> Bool {
            script.flatMap { try? ScriptHeader($0) }?.writesNothing != true
        }
        switch command.name {
        case "exec":
            return current.transaction?.calls.contains { mayWrite($0.command, $0.arguments) } ?? false
        case "eval": return writes(words[1])
        case "evalsha": return writes(scripts[words[1]])
        case "fcall":
            return administration.functions[words[1].lowercased]?.function.header.writesNothing != true
        // Redis pauses PFCOUNT, since it writes there.
        case "pfcount": return true
        default: return !command.flags.isDisjoint(with: [.write, .mayReplicate])
        }
    }
}
