// Command table entries for the commands that mesh adds to Redis's. Administrators use them to manage a replicated store from
// redis-cli.

extension CommandTable {
    static let mesh: [RedisCommand] = [
        RedisCommand(
            "crdt.forget", 2, .mesh, "mesh", [.admin, .noscript], acl: "admin slow dangerous",
            modes: .eventual,
            "Permanently remove a replica whose directory is lost; it is refused if it returns",
            .server { s throws(RedisError) in try s.forgetReplica() }),
        RedisCommand(
            "crdt.info", 1, .mesh, "mesh", [.admin, .noscript], acl: "admin slow dangerous",
            tips: "nondeterministic_output", modes: .eventual,
            "Get the INFO fields about this replica and its gossip, as a map",
            .server { s throws(RedisError) in try s.replyWithReplicaInfo() }),
        RedisCommand(
            "crdt.replicas", 1, .mesh, "mesh", [.admin, .noscript], acl: "admin slow dangerous",
            tips: "nondeterministic_output", modes: .eventual,
            "List the replicas, the changes received from each, and the changes each has seen",
            .server { s throws(RedisError) in try s.listReplicas() }),
        RedisCommand(
            "mesh.digest", 1, .mesh, "mesh", [.readonly, .admin, .noscript],
            acl: "keyspace read admin slow dangerous",
            "Get a digest of all keys in all databases; equal data gives equal digests",
            .data { k throws(RedisError) in k.reply.writeBulk(ByteString(k.hexDigestOfAllData())) }),
    ]
}
