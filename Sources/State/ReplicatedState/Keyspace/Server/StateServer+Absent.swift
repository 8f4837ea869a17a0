// Commands for Redis features that this server lacks. They reply accurately, because clients probe for those features.

extension StateServer {
    // MARK: Clusters (cluster.c)

    mutating func rejectClusterCommand() throws(RedisError) {
        throw RedisError("This instance has cluster support disabled")
    }

    // MARK: Replication from a master, and allocator statistics

    /// Rejects REPLICAOF, except for REPLICAOF NO ONE, which succeeds because it changes nothing.
    mutating func handleReplicaOf() throws(RedisError) {
        guard keyspace.arguments[1].equalsKeyword("no"), keyspace.arguments[2].equalsKeyword("one") else {
            throw RedisError(
                "this server cannot replicate from a master: its replicas are the workload's instances")
        }
        keyspace.reply.writeOK()
    }

    mutating func executeMemoryMallocStats() {
        keyspace.reply.writeVerbatim(Array("Stats not supported for the current allocator".utf8))
    }

    // MARK: Configuration file and modules

    mutating func rejectConfigRewrite() throws(RedisError) {
        throw RedisError("The server is running without a config file")
    }

    mutating func listModules() { keyspace.reply.writeEmptyArray() }
}
