// Command table entries for streams.

extension CommandTable {
    static let streams: [RedisCommand] = [
        RedisCommand(
            "xack", -4, .stream, "5.0.0", [.write, .fast], keys: (1, 1, 1), specs: "RW update @1 0:1:0",
            acl: "write stream fast",
            "Acknowledge pending entries of a consumer group",
            .data { k throws(RedisError) in try k.executeXACK() }),
        RedisCommand(
            "xadd", -5, .stream, "5.0.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW update @1 0:1:0", acl: "write stream fast", tips: "nondeterministic_output",
            "Appends a new entry to a stream",
            .data { k throws(RedisError) in try k.addStreamEntry() }),
        RedisCommand(
            "xautoclaim", -6, .stream, "6.2.0", [.write, .fast], keys: (1, 1, 1), specs: "RW delete @1 0:1:0",
            acl: "write stream fast", tips: "nondeterministic_output", conditional: .always,
            "Find pending entries that have been idle, and give them to a consumer",
            .data { k throws(RedisError) in try k.executeXAUTOCLAIM() }),
        RedisCommand(
            "xclaim", -6, .stream, "5.0.0", [.write, .fast], keys: (1, 1, 1), specs: "RW update @1 0:1:0",
            acl: "write stream fast", tips: "nondeterministic_output", conditional: .always,
            "Give pending entries to a consumer",
            .data { k throws(RedisError) in try k.executeXCLAIM() }),
        RedisCommand(
            "xdel", -3, .stream, "5.0.0", [.write, .fast], keys: (1, 1, 1), specs: "RW delete @1 0:1:0",
            acl: "write stream fast",
            "Removes the specified entries from the stream. Returns the number of items actually deleted, that "
                + "may be different from the number of IDs passed in case certain IDs do not exist.",
            .data { k throws(RedisError) in try k.deleteStreamEntries() }),
        RedisCommand(
            "xgroup", -2, .stream, "5.0.0", [], acl: "slow",
            "A container for commands that manage consumer groups", .container,
            [
                RedisCommand(
                    "xgroup|create", -5, .stream, "5.0.0", [.write, .denyoom], keys: (2, 2, 1),
                    specs: "RW insert @2 0:1:0", acl: "write stream slow",
                    "Create a consumer group",
                    .data { k throws(RedisError) in try k.createOrRepositionGroup(creates: true) }),
                RedisCommand(
                    "xgroup|createconsumer", 5, .stream, "6.2.0", [.write, .denyoom], keys: (2, 2, 1),
                    specs: "RW insert @2 0:1:0", acl: "write stream slow",
                    "Create a consumer in a group",
                    .data { k throws(RedisError) in try k.createConsumer() }),
                RedisCommand(
                    "xgroup|delconsumer", 5, .stream, "5.0.0", [.write], keys: (2, 2, 1),
                    specs: "RW delete @2 0:1:0", acl: "write stream slow",
                    "Delete a consumer, and drop its pending entries",
                    .data { k throws(RedisError) in try k.deleteConsumer() }),
                RedisCommand(
                    "xgroup|destroy", 4, .stream, "5.0.0", [.write], keys: (2, 2, 1),
                    specs: "RW delete @2 0:1:0", acl: "write stream slow",
                    "Delete a consumer group",
                    .data { k throws(RedisError) in try k.destroyConsumerGroup() }),
                RedisCommand(
                    "xgroup|help", 2, .stream, "5.0.0", [.loading, .stale], acl: "stream slow",
                    "Show helpful text about the different subcommands",
                    .server { s throws(RedisError) in s.replyWithHelp(forCommand: "xgroup") }),
                RedisCommand(
                    "xgroup|setid", -5, .stream, "5.0.0", [.write], keys: (2, 2, 1),
                    specs: "RW update @2 0:1:0", acl: "write stream slow",
                    "Set a consumer group's last delivered ID",
                    .data { k throws(RedisError) in try k.createOrRepositionGroup(creates: false) }),
            ]),
        RedisCommand(
            "xinfo", -2, .stream, "5.0.0", [], acl: "slow", "A container for commands that describe streams",
            .container,
            [
                RedisCommand(
                    "xinfo|consumers", 4, .stream, "5.0.0", [.readonly], keys: (2, 2, 1),
                    specs: "RO access @2 0:1:0", acl: "read stream slow", tips: "nondeterministic_output",
                    "List the consumers of a group",
                    .data { k throws(RedisError) in try k.executeXInfoConsumers() }),
                RedisCommand(
                    "xinfo|groups", 3, .stream, "5.0.0", [.readonly], keys: (2, 2, 1),
                    specs: "RO access @2 0:1:0", acl: "read stream slow",
                    "List the consumer groups of a stream",
                    .data { k throws(RedisError) in try k.executeXInfoGroups() }),
                RedisCommand(
                    "xinfo|help", 2, .stream, "5.0.0", [.loading, .stale], acl: "stream slow",
                    "Show helpful text about the different subcommands",
                    .server { s throws(RedisError) in s.replyWithHelp(forCommand: "xinfo") }),
                RedisCommand(
                    "xinfo|stream", -3, .stream, "5.0.0", [.readonly], keys: (2, 2, 1),
                    specs: "RO access @2 0:1:0", acl: "read stream slow",
                    "Describe a stream",
                    .data { k throws(RedisError) in try k.executeXInfoStream() }),
            ]),
        RedisCommand(
            "xlen", 2, .stream, "5.0.0", [.readonly, .fast], keys: (1, 1, 1), specs: "RO @1 0:1:0",
            acl: "read stream fast", "Return the number of entries in a stream",
            .data { k throws(RedisError) in try k.countStreamEntries() }),
        RedisCommand(
            "xpending", -3, .stream, "5.0.0", [.readonly], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read stream slow", tips: "nondeterministic_output",
            "List the entries that a group has delivered and nobody has acknowledged",
            .data { k throws(RedisError) in try k.replyWithPendingEntries() }),
        RedisCommand(
            "xrange", -4, .stream, "5.0.0", [.readonly], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read stream slow",
            "Return a range of elements in a stream, with IDs matching the specified IDs interval",
            .data { k throws(RedisError) in try k.replyWithStreamRange(reversed: false) }),
        RedisCommand(
            "xread", -4, .stream, "5.0.0", [.readonly, .blocking, .movableKeys],
            specs: "RO access @STREAMS:1 -1:1:2", acl: "read stream slow blocking",
            "Return never seen elements in multiple streams, with IDs greater than the ones reported by the "
                + "caller for each stream. Can block.",
            .data { k throws(RedisError) in try k.executeXREAD(isXREADGROUP: false) }),
        RedisCommand(
            "xreadgroup", -7, .stream, "5.0.0", [.write, .blocking, .movableKeys],
            specs: "RO access @STREAMS:4 -1:1:2", acl: "write stream slow blocking", conditional: .always,
            "Read new entries, or the consumer's pending entries, in a consumer group. Can block.",
            .data { k throws(RedisError) in try k.executeXREAD(isXREADGROUP: true) }),
        RedisCommand(
            "xrevrange", -4, .stream, "5.0.0", [.readonly], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read stream slow",
            "Return a range of elements in a stream, with IDs matching the specified IDs interval, in reverse "
                + "order (from greater to smaller IDs) compared to XRANGE",
            .data { k throws(RedisError) in try k.replyWithStreamRange(reversed: true) }),
        RedisCommand(
            "xsetid", -3, .stream, "5.0.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW update @1 0:1:0", acl: "write stream fast",
            "An internal command for replicating stream values",
            .data { k throws(RedisError) in try k.executeXSETID() }),
        RedisCommand(
            "xtrim", -4, .stream, "5.0.0", [.write], keys: (1, 1, 1), specs: "RW delete @1 0:1:0",
            acl: "write stream slow", tips: "nondeterministic_output",
            "Trims the stream to (approximately if '~' is passed) a certain size",
            .data { k throws(RedisError) in try k.trimStream() }),
    ]
}
