// Command table entries for ACL users, functions and monitoring.

extension RedisCommand {
    /// Creates the table entry of an administrative command.
    fileprivate static func adminCommand(
        _ name: String, _ arity: Int, _ since: String, _ flags: Flags = [.noscript], _ summary: String,
        _ body: @escaping @Sendable (inout StateServer) throws(RedisError) -> Void
    ) -> RedisCommand {
        RedisCommand(
            name, arity, .server, since, flags.union([.admin, .loading, .stale]), acl: "admin slow dangerous",
            summary, .server(body))
    }

    /// Creates a container command with these subcommands, plus HELP.
    fileprivate static func containerCommand(
        _ name: String, _ group: Group, _ since: String, _ summary: String, _ subcommands: [RedisCommand]
    ) -> RedisCommand {
        let help = RedisCommand(
            name + "|help", 2, group, since, [.loading, .stale],
            acl: group == .scripting ? "slow scripting" : "slow",
            "List the subcommands", .server { s throws(RedisError) in s.replyWithHelp(forCommand: name) })
        return RedisCommand(
            name, -2, group, since, [], acl: "slow", summary, .container, subcommands + [help])
    }
}

extension CommandTable {
    static let users: RedisCommand = .containerCommand(
        "acl", .server, "6.0.0", "Users and their permissions",
        [
            RedisCommand(
                "acl|cat", -2, .server, "6.0.0", [.noscript, .loading, .stale], acl: "slow",
                "List the categories, or the commands of one",
                .server { s throws(RedisError) in try s.listACLCategories() }),
            .adminCommand(
                "acl|deluser", -3, "6.0.0", [.noscript, .writesCatalog],
                "Remove users and close their connections"
            ) {
                s throws(RedisError) in try s.executeACLDelUser()
            },
            .adminCommand(
                "acl|dryrun", -4, "7.0.0", [.noscript, .readsCatalog],
                "Check whether a user may run a command"
            ) {
                s throws(RedisError) in try s.executeACLDryRun()
            },
            RedisCommand(
                "acl|genpass", -2, .server, "6.0.0", [.noscript, .loading, .stale], acl: "slow",
                "Generate a random password", .server { s throws(RedisError) in try s.executeACLGenPass() }),
            .adminCommand("acl|getuser", 3, "6.0.0", [.noscript, .readsCatalog], "Describe a user") {
                s throws(RedisError) in s.executeACLGetUser()
            },
            .adminCommand(
                "acl|list", 2, "6.0.0", [.noscript, .readsCatalog], "List the users with their rules"
            ) {
                s throws(RedisError) in s.listUsers(withRules: true)
            },
            .adminCommand("acl|load", 2, "6.0.0", [.noscript], "Returns an error: there is no ACL file") {
                s throws(RedisError) in try s.rejectACLFileCommand()
            },
            .adminCommand(
                "acl|log", -2, "6.0.0", [.noscript], "List the commands and logins that this replica denied"
            ) {
                s throws(RedisError) in try s.executeACLLog()
            },
            .adminCommand(
                "acl|save", 2, "6.0.0", [.noscript], "Returns an error: users are saved immediately"
            ) {
                s throws(RedisError) in try s.rejectACLFileCommand()
            },
            .adminCommand("acl|setuser", -3, "6.0.0", [.noscript, .writesCatalog], "Create or modify a user")
            {
                s throws(RedisError) in try s.executeACLSetUser()
            },
            .adminCommand("acl|users", 2, "6.0.0", [.noscript, .readsCatalog], "List the users' names") {
                s throws(RedisError) in s.listUsers(withRules: false)
            },
            RedisCommand(
                "acl|whoami", 2, .server, "6.0.0", [.noscript, .loading, .stale], acl: "slow",
                "Return the connection's user name",
                .server { s throws(RedisError) in s.replyWithCurrentUser() }),
        ])

    static let observers: [RedisCommand] = [
        .containerCommand(
            "latency", .server, "2.8.13", "Commands that took `latency-monitor-threshold` or longer",
            [
                .adminCommand(
                    "latency|history", 3, "2.8.13", [.noscript],
                    "List an event's highest latency in each second"
                ) {
                    s throws(RedisError) in s.listLatencyHistory()
                },
                .adminCommand(
                    "latency|latest", 2, "2.8.13", [.noscript], "List the events `command` and `fast-command`"
                ) {
                    s throws(RedisError) in s.executeLatencyLatest()
                },
                .adminCommand("latency|reset", -2, "2.8.13", [.noscript], "Reset latency events") {
                    s throws(RedisError) in s.executeLatencyReset()
                },
            ]),
        .adminCommand("monitor", 1, "1.0.0", [.noscript], "Show each command of this replica's clients") {
            s throws(RedisError) in try s.executeMONITOR()
        },
        .containerCommand(
            "slowlog", .server, "2.2.12", "Commands that took `slowlog-log-slower-than` or longer",
            [
                .adminCommand("slowlog|get", -2, "2.2.12", [], "List the newest slow commands") {
                    s throws(RedisError) in try s.executeSlowLogGet()
                },
                .adminCommand("slowlog|len", 2, "2.2.12", [], "Count the slow commands") {
                    s throws(RedisError) in s.executeSlowLogLen()
                },
                .adminCommand("slowlog|reset", 2, "2.2.12", [], "Clear the slow log") {
                    s throws(RedisError) in s.executeSlowLogReset()
                },
            ]),
    ]

    static let functions: [RedisCommand] = [
        RedisCommand(
            "fcall", -3, .scripting, "7.0.0",
            [.noscript, .stale, .skipMonitor, .noMandatoryKeys, .movableKeys, .needsLeader],
            specs: "RW access update @2 #0:1:1", acl: "slow scripting", conditional: .always,
            "Call a function",
            .server { s throws(RedisError) in try s.callFunction(isReadOnly: false) }),
        RedisCommand(
            "fcall_ro", -3, .scripting, "7.0.0",
            [.readonly, .noscript, .stale, .skipMonitor, .noMandatoryKeys, .movableKeys],
            specs: "RO access @2 #0:1:1", acl: "slow scripting",
            "Call a function that has the flag `no-writes`",
            .server { s throws(RedisError) in try s.callFunction(isReadOnly: true) }),
        .containerCommand(
            "function", .scripting, "7.0.0", "Libraries of functions",
            [
                RedisCommand(
                    "function|delete", 3, .scripting, "7.0.0", [.write, .noscript],
                    acl: "write slow scripting",
                    "Remove a library", .server { s throws(RedisError) in try s.executeFunctionDelete() }),
                RedisCommand(
                    "function|dump", 2, .scripting, "7.0.0", [.noscript, .readsCatalog],
                    acl: "slow scripting",
                    "Return all libraries as one payload",
                    .server { s throws(RedisError) in s.dumpFunctions() }),
                RedisCommand(
                    "function|flush", -2, .scripting, "7.0.0", [.write, .noscript],
                    acl: "write slow scripting",
                    tips: "request_policy:all_shards response_policy:all_succeeded", "Remove all libraries",
                    .server { s throws(RedisError) in try s.flushFunctions() }),
                RedisCommand(
                    "function|kill", 2, .scripting, "7.0.0", [.noscript, .allowBusy], acl: "slow scripting",
                    "Returns NOTBUSY: a function is stopped when it reaches its limits",
                    .server { s throws(RedisError) in try s.killScript() }),
                RedisCommand(
                    "function|list", -2, .scripting, "7.0.0", [.noscript, .readsCatalog],
                    acl: "slow scripting",
                    tips: "nondeterministic_output_order", "List the libraries with their functions",
                    .server { s throws(RedisError) in try s.listFunctions() }),
                RedisCommand(
                    "function|load", -3, .scripting, "7.0.0", [.write, .denyoom, .noscript],
                    acl: "write slow scripting", "Store a library",
                    .server { s throws(RedisError) in try s.executeFunctionLoad() }),
                RedisCommand(
                    "function|restore", -3, .scripting, "7.0.0", [.write, .denyoom, .noscript],
                    acl: "write slow scripting", "Store the libraries of a payload",
                    .server { s throws(RedisError) in try s.restoreFunctions() }),
                RedisCommand(
                    "function|stats", 2, .scripting, "7.0.0", [.noscript, .allowBusy, .readsCatalog],
                    acl: "slow scripting", "Count libraries and functions",
                    .server { s throws(RedisError) in s.executeFunctionStats() }),
            ]),
    ]
}
