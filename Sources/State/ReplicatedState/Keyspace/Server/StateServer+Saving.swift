// BGSAVE and related commands (Redis's rdb.c). Writes reach the log according to `fsync`, regardless of these commands. A
// snapshot replaces the log written so far, which shortens it.

import Primitives

extension StateServer {
    mutating func saveInBackground() throws(RedisError) {
        let arguments = keyspace.arguments
        guard arguments.count == 1 || arguments.count == 2 && arguments[1].equalsKeyword("schedule") else {
            throw .syntax
        }
        try beginSnapshot()
        keyspace.reply.writeSimpleString("Background saving started")
    }

    /// Implements BGREWRITEAOF by taking a snapshot, which replaces the log.
    mutating func executeBGREWRITEAOF() throws(RedisError) {
        try beginSnapshot()
        keyspace.reply.writeSimpleString("Background append only file rewriting started")
    }

    private func beginSnapshot() throws(RedisError) {
        guard let begin = hooks.beginSnapshot else { throw RedisError("this state is not stored on disk") }
        begin()
    }

    mutating func rejectBlockingSAVE() throws(RedisError) {
        throw RedisError(
            "SAVE would block all clients: writes are already logged according to `fsync`; use"
                + " BGSAVE to create a snapshot")
    }

    /// Implements LASTSAVE. If there is no snapshot, replies with the server's start time, as Redis does.
    mutating func replyWithLastSaveTime() {
        keyspace.reply.writeInteger((hooks.lastSnapshot() ?? started.wall).milliseconds / 1000)
    }
}
