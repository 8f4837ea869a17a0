// Command table entries for Lua scripts.

extension CommandTable {
    static let scripting: [RedisCommand] = [
        RedisCommand(
            "eval", -3, .scripting, "2.6.0",
            [.noscript, .stale, .skipMonitor, .noMandatoryKeys, .movableKeys],
            specs: "RW access update @2 #0:1:1", acl: "slow scripting", conditional: .always,
            "Execute a Lua script server side",
            .server { s throws(RedisError) in try s.executeEVAL(isReadOnly: false) }),
        RedisCommand(
            "eval_ro", -3, .scripting, "7.0.0",
            [.readonly, .noscript, .stale, .skipMonitor, .noMandatoryKeys, .movableKeys],
            specs: "RO access @2 #0:1:1", acl: "slow scripting",
            "Execute a read-only Lua script server side",
            .server { s throws(RedisError) in try s.executeEVAL(isReadOnly: true) }),
        RedisCommand(
            "evalsha", -3, .scripting, "2.6.0",
            [.noscript, .stale, .skipMonitor, .noMandatoryKeys, .movableKeys],
            specs: "RW access update @2 #0:1:1", acl: "slow scripting", conditional: .always,
            "Execute a Lua script server side",
            .server { s throws(RedisError) in try s.evaluateCachedScript(isReadOnly: false) }),
        RedisCommand(
            "evalsha_ro", -3, .scripting, "7.0.0",
            [.readonly, .noscript, .stale, .skipMonitor, .noMandatoryKeys, .movableKeys],
            specs: "RO access @2 #0:1:1", acl: "slow scripting",
            "Execute a read-only Lua script server side",
            .server { s throws(RedisError) in try s.evaluateCachedScript(isReadOnly: true) }),
        RedisCommand(
            "script", -2, .scripting, "2.6.0", [], acl: "slow",
            "A container for Lua scripts management commands", .container,
            [
                RedisCommand(
                    "script|exists", -3, .scripting, "2.6.0", [.noscript], acl: "slow scripting",
                    tips: "request_policy:all_shards response_policy:agg_logical_and",
                    "Check existence of scripts in the script cache.",
                    .server { s throws(RedisError) in s.replyWhetherScriptsExist() }),
                RedisCommand(
                    "script|flush", -2, .scripting, "2.6.0", [.noscript], acl: "slow scripting",
                    tips: "request_policy:all_nodes response_policy:all_succeeded",
                    "Remove all the scripts from the script cache.",
                    .server { s throws(RedisError) in try s.flushScripts() }),
                RedisCommand(
                    "script|help", 2, .scripting, "5.0.0", [.loading, .stale], acl: "slow scripting",
                    "Show helpful text about the different subcommands",
                    .server { s throws(RedisError) in s.replyWithHelp(forCommand: "script") }),
                RedisCommand(
                    "script|kill", 2, .scripting, "2.6.0", [.noscript, .allowBusy], acl: "slow scripting",
                    tips: "request_policy:all_shards response_policy:one_succeeded",
                    "Kill the script currently in execution.",
                    .server { s throws(RedisError) in try s.killScript() }),
                RedisCommand(
                    "script|load", 3, .scripting, "2.6.0", [.noscript, .stale], acl: "slow scripting",
                    tips: "request_policy:all_nodes response_policy:all_succeeded",
                    "Load the specified Lua script into the script cache.",
                    .server { s throws(RedisError) in try s.loadScript() }),
            ]),
    ]
}
