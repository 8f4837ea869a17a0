// Commands about absent features. They get truthful answers, since clients probe for those features.

extension StateServer {
    // MARK: Clusters (cluster.c)

    mutating func refuseCluster() throws(RedisError) {
        throw RedisError("This instance has cluster support disabled")
    }

    // MARK: A master, an allocator's statistics

    /// REPLICAOF NO ONE succeeds, since it changes nothing.
    mutating func replicate() throws(RedisError) {
        guard keyspace.arguments[1].isWord("no"), keyspace.arguments[2].isWord("one") else {
            throw RedisError(
                "this server cannot replicate from a master: its replicas are the workload's instances")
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
