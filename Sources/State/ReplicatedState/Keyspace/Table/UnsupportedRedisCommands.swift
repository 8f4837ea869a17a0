/// The unsupported commands of Redis 7.0 that have no entry in the command table, by group. Calling one returns an error.
enum UnsupportedRedisCommands {
    /// Returns whether `name`, such as `shutdown` or `script|debug`, is an unsupported Redis command.
    static func includes(_ name: String) -> Bool {
        all.contains { $0.names.split(separator: " ").contains(name.uppercased()[...]) }
    }

    static let all: [(group: String, names: String)] = [
        (
            "generic",
            "MIGRATE"
        ),
        (
            "hyperloglog",
            "PFSELFTEST"
        ),
        (
            "scripting",
            "SCRIPT|DEBUG"
        ),
        (
            "server",
            "FAILOVER LATENCY|DOCTOR LATENCY|GRAPH LATENCY|HISTOGRAM MEMORY|DOCTOR "
                + "MEMORY|PURGE MODULE|LOAD MODULE|LOADEX MODULE|UNLOAD PSYNC REPLCONF "
                + "RESTORE-ASKING SHUTDOWN SLAVEOF SYNC"
        ),
    ]
}
