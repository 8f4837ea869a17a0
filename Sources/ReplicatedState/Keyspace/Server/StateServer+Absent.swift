// Commands about what there is not, whose answer is true all the same: clients ask before they know.

extension StateServer {
    // MARK: Clusters (cluster.c)

    mutating func refuseCluster() throws(RedisError) {
        throw RedisError("This instance has cluster support disabled")
    }

    // MARK: A master, an allocator's statistics

    /// REPLICAOF NO ONE asks for what is so already.
    mutating func replicate() throws(RedisError) {
        guard keyspace.arguments[1].isWord("no"), keyspace.arguments[2].isWord("one") else {
            throw RedisError("this server follows no master: its replicas are the workload's instances")
        }
        keyspace.reply.ok()
    }

    mutating func describeAllocator() {
        keyspace.reply.verbatim(Array("Stats not supported for the current allocator".utf8))
    }

    // MARK: A configuration file, modules

    mutating func rewriteSettings() throws(RedisError) {
        throw RedisError("The server is running without a config file")
    }

    mutating func listModules() { keyspace.reply.emptyArray() }
}
