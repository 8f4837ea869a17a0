// Command table entries for transactions.

extension CommandTable {
    static let transactions: [RedisCommand] = [
        RedisCommand(
            "discard", 1, .transactions, "2.0.0", [.noscript, .loading, .stale, .fast, .allowBusy],
            acl: "fast transaction", "Discard all commands issued after MULTI",
            .server { s throws(RedisError) in try s.executeDISCARD() }),
        RedisCommand(
            "exec", 1, .transactions, "1.2.0", [.noscript, .loading, .stale, .skipSlowlog],
            acl: "slow transaction", "Execute all commands issued after MULTI",
            .server { s throws(RedisError) in try s.executeEXEC() }),
        RedisCommand(
            "multi", 1, .transactions, "1.2.0", [.noscript, .loading, .stale, .fast, .allowBusy],
            acl: "fast transaction", "Mark the start of a transaction block",
            .server { s throws(RedisError) in try s.executeMULTI() }),
        RedisCommand(
            "unwatch", 1, .transactions, "2.2.0", [.noscript, .loading, .stale, .fast, .allowBusy],
            acl: "fast transaction", "Forget about all watched keys",
            .server { s throws(RedisError) in s.executeUNWATCH() }),
        RedisCommand(
            "watch", -2, .transactions, "2.2.0", [.noscript, .loading, .stale, .fast, .allowBusy],
            keys: (1, -1, 1), specs: "RO @1 -1:1:0", acl: "fast transaction", conditional: .always,
            "Watch the given keys to determine execution of the MULTI/EXEC block",
            .server { s throws(RedisError) in try s.executeWATCH() }),
    ]
}
