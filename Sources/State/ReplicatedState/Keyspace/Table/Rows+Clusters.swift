// Command table entries for cluster commands, which all report that cluster mode is unsupported.

extension CommandTable {
    static let clusters: [RedisCommand] = [
        RedisCommand(
            "asking", 1, .cluster, "3.0.0", [.fast], acl: "fast connection",
            "Returns an error: cluster mode is not supported",
            .server { s throws(RedisError) in try s.rejectClusterCommand() }),
        RedisCommand(
            "cluster", -2, .cluster, "3.0.0", [.stale, .noscript], acl: "slow",
            "Returns an error: cluster mode is not supported",
            .server { s throws(RedisError) in try s.rejectClusterCommand() }),
        RedisCommand(
            "readonly", 1, .cluster, "3.0.0", [.loading, .stale, .fast], acl: "fast connection",
            "Returns an error: cluster mode is not supported",
            .server { s throws(RedisError) in try s.rejectClusterCommand() }),
        RedisCommand(
            "readwrite", 1, .cluster, "3.0.0", [.loading, .stale, .fast], acl: "fast connection",
            "Returns an error: cluster mode is not supported",
            .server { s throws(RedisError) in try s.rejectClusterCommand() }),
    ]
}
