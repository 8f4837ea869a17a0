// Command table entries for connection management.

extension CommandTable {
    static let connection: [RedisCommand] = [
        RedisCommand(
            "auth", -2, .connection, "1.0.0", [.noscript, .loading, .stale, .fast, .noAuth, .allowBusy],
            acl: "fast connection", "Authenticate to the server",
            .server { s throws(RedisError) in try s.executeAUTH() }),
        RedisCommand(
            "client", -2, .connection, "2.4.0", [], acl: "slow",
            "A container for client connection commands", .container,
            [
                RedisCommand(
                    "client|caching", 3, .connection, "6.0.0", [.noscript, .loading, .stale],
                    acl: "slow connection",
                    "Instruct the server about tracking or not keys in the next request",
                    .server { s throws(RedisError) in try s.executeClientCaching() }),
                RedisCommand(
                    "client|getname", 2, .connection, "2.6.9", [.noscript, .loading, .stale],
                    acl: "slow connection", "Get the current connection name",
                    .server { s throws(RedisError) in s.replyWithClientName() }),
                RedisCommand(
                    "client|getredir", 2, .connection, "6.0.0", [.noscript, .loading, .stale],
                    acl: "slow connection", "Get tracking notifications redirection client ID if any",
                    .server { s throws(RedisError) in s.executeClientGetRedir() }),
                RedisCommand(
                    "client|help", 2, .connection, "5.0.0", [.loading, .stale], acl: "slow connection",
                    "Show helpful text about the different subcommands",
                    .server { s throws(RedisError) in s.replyWithHelp(forCommand: "client") }),
                RedisCommand(
                    "client|id", 2, .connection, "5.0.0", [.noscript, .loading, .stale],
                    acl: "slow connection", "Returns the client ID for the current connection",
                    .server { s throws(RedisError) in s.replyWithClientID() }),
                RedisCommand(
                    "client|info", 2, .connection, "6.2.0", [.noscript, .loading, .stale],
                    acl: "slow connection", tips: "nondeterministic_output",
                    "Returns information about the current client connection.",
                    .server { s throws(RedisError) in s.replyWithClientInfo() }),
                RedisCommand(
                    "client|kill", -3, .connection, "2.4.0", [.admin, .noscript, .loading, .stale],
                    acl: "admin slow dangerous connection", "Kill the connection of a client",
                    .server { s throws(RedisError) in try s.killClients() }),
                RedisCommand(
                    "client|list", -2, .connection, "2.4.0", [.admin, .noscript, .loading, .stale],
                    acl: "admin slow dangerous connection", tips: "nondeterministic_output",
                    "Get the list of client connections",
                    .server { s throws(RedisError) in try s.listClients() }),
                RedisCommand(
                    "client|no-evict", 3, .connection, "7.0.0", [.admin, .noscript, .loading, .stale],
                    acl: "admin slow dangerous connection",
                    "Set client eviction mode for the current connection",
                    .server { s throws(RedisError) in try s.executeClientNoEvict() }),
                RedisCommand(
                    "client|pause", -3, .connection, "2.9.50", [.admin, .noscript, .loading, .stale],
                    acl: "admin slow dangerous connection",
                    "Pause the commands of this replica's clients",
                    .server { s throws(RedisError) in try s.pauseClients() }),
                RedisCommand(
                    "client|reply", 3, .connection, "3.2.0", [.noscript, .loading, .stale],
                    acl: "slow connection", "Instruct the server whether to reply to commands",
                    .server { s throws(RedisError) in try s.setClientReplyMode() }),
                RedisCommand(
                    "client|setinfo", 4, .connection, "7.2.0", [.noscript, .loading, .stale],
                    acl: "slow connection",
                    "Sets information specific to the client or connection",
                    .server { s throws(RedisError) in try s.setClientInfo() }),
                RedisCommand(
                    "client|setname", 3, .connection, "2.6.9", [.noscript, .loading, .stale],
                    acl: "slow connection", "Set the current connection name",
                    .server { s throws(RedisError) in try s.setClientName() }),
                RedisCommand(
                    "client|tracking", -3, .connection, "6.0.0", [.noscript, .loading, .stale],
                    acl: "slow connection", "Enable or disable server assisted client side caching support",
                    .server { s throws(RedisError) in try s.executeClientTracking() }),
                RedisCommand(
                    "client|trackinginfo", 2, .connection, "6.2.0", [.noscript, .loading, .stale],
                    acl: "slow connection",
                    "Return information about server assisted client side caching for the current connection",
                    .server { s throws(RedisError) in s.executeClientTrackingInfo() }),
                RedisCommand(
                    "client|unblock", -3, .connection, "5.0.0", [.admin, .noscript, .loading, .stale],
                    acl: "admin slow dangerous connection",
                    "Unblock a client blocked in a blocking command from a different connection",
                    .server { s throws(RedisError) in try s.unblockClient() }),
                RedisCommand(
                    "client|unpause", 2, .connection, "6.2.0", [.admin, .noscript, .loading, .stale],
                    acl: "admin slow dangerous connection", "Resume paused clients",
                    .server { s throws(RedisError) in s.unpauseClients() }),
            ]),
        RedisCommand(
            "echo", 2, .connection, "1.0.0", [.loading, .stale, .fast], acl: "fast connection",
            "Echo the given string", .server { s throws(RedisError) in s.executeECHO() }),
        RedisCommand(
            "hello", -1, .connection, "6.0.0", [.noscript, .loading, .stale, .fast, .noAuth, .allowBusy],
            acl: "fast connection", "Handshake with Redis",
            .server { s throws(RedisError) in try s.executeHELLO() }),
        RedisCommand(
            "ping", -1, .connection, "1.0.0", [.fast], acl: "fast connection",
            tips: "request_policy:all_shards response_policy:all_succeeded", "Ping the server",
            .server { s throws(RedisError) in try s.executePING() }),
        RedisCommand(
            "quit", -1, .connection, "1.0.0", [.noscript, .loading, .stale, .fast, .noAuth, .allowBusy],
            acl: "fast connection", "Close the connection",
            .server { s throws(RedisError) in s.executeQUIT() }),
        RedisCommand(
            "reset", 1, .connection, "6.2.0", [.noscript, .loading, .stale, .fast, .noAuth, .allowBusy],
            acl: "fast connection", "Reset the connection",
            .server { s throws(RedisError) in s.resetConnection() }),
        RedisCommand(
            "select", 2, .connection, "1.0.0", [.loading, .stale, .fast], acl: "fast connection",
            "Change the selected database for the current connection",
            .server { s throws(RedisError) in try s.executeSELECT() }),
    ]
}
