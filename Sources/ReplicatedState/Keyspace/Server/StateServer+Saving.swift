// BGSAVE and its relatives (rdb.c). Writes reach the log according to `fsync`, regardless of these commands; a snapshot stands
// for the log so far, and makes it shorter.

import Primitives

extension StateServer {
    mutating func saveInBackground() throws(RedisError) {
        let arguments = keyspace.arguments
        guard arguments.count == 1 || arguments.count == 2 && arguments[1].isWord("schedule") else {
            throw .syntax
        }
        try beginSnapshot()
        keyspace.reply.simple("Background saving started")
    }

    /// Rewrites the log by taking a snapshot, which replaces it.
    mutating func rewriteLog() throws(RedisError) {
        try beginSnapshot()
        keyspace.reply.simple("Background append only file rewriting started")
    }

    private func beginSnapshot() throws(RedisError) {
        guard let begin = hooks.beginSnapshot else { throw RedisError("this state is kept on no disk") }
        begin()
    }

    mutating func save() throws(RedisError) {
        throw RedisError(
            "SAVE would stop every client: what is written is in the log as `fsync` says, and BGSAVE makes a "
                + "snapshot")
    }

    /// Without a snapshot, replies with the start time, as Redis does.
    mutating func lastSave() {
        keyspace.reply.integer((hooks.lastSnapshot() ?? started.wall).milliseconds / 1000)
    }
}
