// Command table entries for server management.

extension CommandTable {
    static let server: [RedisCommand] = [
        RedisCommand(
            "bgrewriteaof", 1, .server, "1.0.0", [.admin, .noscript, .noAsyncLoading],
            acl: "admin slow dangerous", "Asynchronously rewrite the append-only file",
            .server { s throws(RedisError) in try s.executeBGREWRITEAOF() }),
        RedisCommand(
            "bgsave", -1, .server, "1.0.0", [.admin, .noscript, .noAsyncLoading], acl: "admin slow dangerous",
            "Asynchronously save the dataset to disk",
            .server { s throws(RedisError) in try s.saveInBackground() }),
        RedisCommand(
            "command", -1, .server, "2.8.13", [.loading, .stale], acl: "slow connection",
            tips: "nondeterministic_output_order", "Get array of Redis command details",
            .server { s throws(RedisError) in s.describeCommands() },
            [
                RedisCommand(
                    "command|count", 2, .server, "2.8.13", [.loading, .stale], acl: "slow connection",
                    "Get total number of Redis commands",
                    .server { s throws(RedisError) in s.countCommands() }),
                RedisCommand(
                    "command|docs", -2, .server, "7.0.0", [.loading, .stale], acl: "slow connection",
                    tips: "nondeterministic_output_order",
                    "Get array of specific Redis command documentation",
                    .server { s throws(RedisError) in s.executeCommandDocs() }),
                RedisCommand(
                    "command|getkeys", -4, .server, "2.8.13", [.loading, .stale], acl: "slow connection",
                    "Extract keys given a full Redis command",
                    .server { s throws(RedisError) in try s.replyWithCommandKeys() }),
                RedisCommand(
                    "command|getkeysandflags", -4, .server, "7.0.0", [.loading, .stale],
                    acl: "slow connection", "Extract keys and access flags given a full Redis command",
                    .server { s throws(RedisError) in try s.replyWithCommandKeys(withFlags: true) }),
                RedisCommand(
                    "command|help", 2, .server, "5.0.0", [.loading, .stale], acl: "slow connection",
                    "Show helpful text about the different subcommands",
                    .server { s throws(RedisError) in s.replyWithHelp(forCommand: "command") }),
                RedisCommand(
                    "command|info", -2, .server, "2.8.13", [.loading, .stale], acl: "slow connection",
                    tips: "nondeterministic_output_order",
                    "Get array of specific Redis command details, or all when no argument is given.",
                    .server { s throws(RedisError) in s.describeNamedCommands() }),
                RedisCommand(
                    "command|list", -2, .server, "7.0.0", [.loading, .stale], acl: "slow connection",
                    tips: "nondeterministic_output_order", "Get an array of Redis command names",
                    .server { s throws(RedisError) in try s.listCommands() }),
            ]),
        RedisCommand(
            "config", -2, .server, "2.0.0", [], acl: "slow",
            "A container for server configuration commands", .container,
            [
                RedisCommand(
                    "config|get", -3, .server, "2.0.0", [.admin, .noscript, .loading, .stale],
                    acl: "admin slow dangerous", "Get the values of configuration parameters",
                    .server { s throws(RedisError) in s.executeConfigGet() }),
                RedisCommand(
                    "config|help", 2, .server, "5.0.0", [.loading, .stale], acl: "slow",
                    "Show helpful text about the different subcommands",
                    .server { s throws(RedisError) in s.replyWithHelp(forCommand: "config") }),
                RedisCommand(
                    "config|resetstat", 2, .server, "2.0.0", [.admin, .noscript, .loading, .stale],
                    acl: "admin slow dangerous", "Reset the stats returned by INFO",
                    .server { s throws(RedisError) in s.resetStatistics() }),
                RedisCommand(
                    "config|rewrite", 2, .server, "2.8.0", [.admin, .noscript, .loading, .stale],
                    acl: "admin slow dangerous",
                    "Rewrite the configuration file with the in memory configuration",
                    .server { s throws(RedisError) in try s.rejectConfigRewrite() }),
                RedisCommand(
                    "config|set", -4, .server, "2.0.0", [.admin, .noscript, .loading, .stale],
                    acl: "admin slow dangerous",
                    tips: "request_policy:all_nodes response_policy:all_succeeded",
                    "Set configuration parameters to the given values",
                    .server { s throws(RedisError) in try s.executeConfigSet() }),
            ]),
        RedisCommand(
            "dbsize", 1, .server, "1.0.0", [.readonly, .fast], acl: "keyspace read fast",
            tips: "request_policy:all_shards response_policy:agg_sum",
            "Return the number of keys in the selected database",
            .data { k throws(RedisError) in k.replyWithDatabaseSize() }),
        RedisCommand(
            "debug", -2, .server, "1.0.0", [.admin, .noscript, .loading, .stale],
            acl: "admin slow dangerous", "A container for debugging commands",
            .server { s throws(RedisError) in try s.executeDEBUG() }),
        RedisCommand(
            "flushall", -1, .server, "1.0.0", [.write], acl: "keyspace write slow dangerous",
            tips: "request_policy:all_shards response_policy:all_succeeded",
            "Remove all keys from all databases",
            .data { k throws(RedisError) in try k.flushDatabases(all: true) }),
        RedisCommand(
            "flushdb", -1, .server, "1.0.0", [.write], acl: "keyspace write slow dangerous",
            tips: "request_policy:all_shards response_policy:all_succeeded",
            "Remove all keys from the current database",
            .data { k throws(RedisError) in try k.flushDatabases(all: false) }),
        RedisCommand(
            "info", -1, .server, "1.0.0", [.loading, .stale], acl: "slow dangerous",
            tips: "nondeterministic_output request_policy:all_shards response_policy:special",
            "Get information and statistics about the server",
            .server { s throws(RedisError) in s.executeINFO() }),
        RedisCommand(
            "lastsave", 1, .server, "1.0.0", [.loading, .stale, .fast], acl: "admin fast dangerous",
            tips: "nondeterministic_output", "Get the UNIX time stamp of the last successful save to disk",
            .server { s throws(RedisError) in s.replyWithLastSaveTime() }),
        RedisCommand(
            "lolwut", -1, .server, "5.0.0", [.readonly, .fast], acl: "read fast",
            "Return the version, without the artwork",
            .server { s throws(RedisError) in s.replyWithVersion() }),
        RedisCommand(
            "memory", -2, .server, "4.0.0", [], acl: "slow", "A container for memory diagnostics commands",
            .container,
            [
                RedisCommand(
                    "memory|help", 2, .server, "4.0.0", [.loading, .stale], acl: "slow",
                    "Show helpful text about the different subcommands",
                    .server { s throws(RedisError) in s.replyWithHelp(forCommand: "memory") }),
                RedisCommand(
                    "memory|malloc-stats", 2, .server, "4.0.0", [], acl: "slow",
                    "Report that allocator statistics are not supported",
                    .server { s throws(RedisError) in s.executeMemoryMallocStats() }),
                RedisCommand(
                    "memory|stats", 2, .server, "4.0.0", [], acl: "slow", "Show memory usage details",
                    .server { s throws(RedisError) in s.executeMemoryStats() }),
                RedisCommand(
                    "memory|usage", -3, .server, "4.0.0", [.readonly], keys: (2, 2, 1), specs: "RO @2 0:1:0",
                    acl: "read slow", "Estimate the memory usage of a key",
                    .data { k throws(RedisError) in try k.replyWithMemoryUsage() }),
            ]),
        RedisCommand(
            "module", -2, .server, "4.0.0", [], acl: "slow", "A container for module commands", .container,
            [
                RedisCommand(
                    "module|help", 2, .server, "5.0.0", [.loading, .stale], acl: "slow",
                    "Show helpful text about the different subcommands",
                    .server { s throws(RedisError) in s.replyWithHelp(forCommand: "module") }),
                RedisCommand(
                    "module|list", 2, .server, "4.0.0", [.admin, .noscript], acl: "admin slow dangerous",
                    tips: "nondeterministic_output_order", "List all modules loaded by the server",
                    .server { s throws(RedisError) in s.listModules() }),
            ]),
        RedisCommand(
            "replicaof", 3, .server, "5.0.0", [.admin, .noscript, .stale], acl: "admin slow dangerous",
            "Accepts only NO ONE: there is no master",
            .server { s throws(RedisError) in try s.handleReplicaOf() }),
        RedisCommand(
            "role", 1, .server, "2.8.12", [.noscript, .loading, .stale, .fast],
            acl: "admin fast dangerous", "Return the role of the instance in the context of replication",
            .server { s throws(RedisError) in s.executeROLE() }),
        RedisCommand(
            "save", 1, .server, "1.0.0", [.admin, .noscript, .noAsyncLoading, .noMulti],
            acl: "admin slow dangerous", "Synchronously save the dataset to disk",
            .server { s throws(RedisError) in try s.rejectBlockingSAVE() }),
        RedisCommand(
            "swapdb", 3, .server, "4.0.0", [.write, .fast], acl: "keyspace write fast dangerous",
            "Swaps two Redis databases",
            .data { k throws(RedisError) in try k.swapDatabases() }),
        RedisCommand(
            "time", 1, .server, "2.6.0", [.loading, .stale, .fast], acl: "fast",
            tips: "nondeterministic_output", "Return the current server time",
            .server { s throws(RedisError) in s.replyWithTime() }),
    ]
}
