// CRDT.*: commands that inspect and manage the replicas from redis-cli.

/// A replica as reported by CRDT.REPLICAS.
package struct ReplicaDescription: Sendable {
    package var name: String
    /// The replica's status: `own` (this replica), `live`, `left`, `sealed` (its last change is agreed) or `retired` (all live
    /// replicas know that). See ReplicatedStore+Seal.swift.
    package var standing: String
    package var isConnected: Bool
    /// The number of that replica's changes that have been received here.
    package var changes: UInt64
    /// The version vector that the replica last reported: names and counters.
    package var seen: [(name: String, counter: UInt64)]
}

extension StateServer {
    mutating func replyWithReplicaInfo() throws(RedisError) {
        guard let section = hooks.sections.first(where: { $0.name == "crdt" }) else { throw noReplicasError }
        let fields = section.fields()
        keyspace.reply.writeMapHeader(fields.count)
        for (name, value) in fields {
            keyspace.reply.writeBulk(name)
            keyspace.reply.writeBulk(value)
        }
    }

    mutating func listReplicas() throws(RedisError) {
        guard let replicas = hooks.replicas?() else { throw noReplicasError }
        keyspace.reply.writeArrayHeader(replicas.count)
        for replica in replicas {
            keyspace.reply.writeMapHeader(5)
            keyspace.reply.writeBulk("replica")
            keyspace.reply.writeBulk(replica.name)
            keyspace.reply.writeBulk("standing")
            keyspace.reply.writeBulk(replica.standing)
            keyspace.reply.writeBulk("connected")
            keyspace.reply.writeInteger(replica.isConnected ? 1 : 0)
            keyspace.reply.writeBulk("changes")
            keyspace.reply.writeInteger(Int(clamping: replica.changes))
            keyspace.reply.writeBulk("seen")
            keyspace.reply.writeBulk(replica.seen.map { "\($0.name):\($0.counter)" }.joined(separator: ","))
        }
    }

    /// Implements CRDT.FORGET, which removes a replica under all the IDs that it has had across restarts. The argument is the
    /// replica's name from CRDT.REPLICAS, with or without the restart counter after the dot.
    mutating func forgetReplica() throws(RedisError) {
        guard let forget = hooks.forget else { throw noReplicasError }
        let word = keyspace.arguments[1].text
        let digits = word.prefix { $0 != "." }
        guard digits.utf8.count == 16, let hash = UInt64(digits, radix: 16) else {
            throw RedisError("'\(word)' is not a valid replica name: see CRDT.REPLICAS")
        }
        if let refusal = forget(hash) { throw RedisError(refusal) }
        keyspace.reply.writeOK()
    }

    private var noReplicasError: RedisError { RedisError("this state has no replicas") }
}
