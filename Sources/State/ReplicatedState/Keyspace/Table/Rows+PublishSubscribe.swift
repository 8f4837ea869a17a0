// Command table entries for publish and subscribe.

extension CommandTable {
    static let pubsub: [RedisCommand] = [
        RedisCommand(
            "psubscribe", -2, .pubsub, "2.0.0", [.pubsub, .noscript, .loading, .stale], acl: "pubsub slow",
            "Listen for messages published to channels matching the given patterns",
            .server { s throws(RedisError) in try s.subscribe(isPattern: true) }),
        RedisCommand(
            "publish", 3, .pubsub, "2.0.0", [.pubsub, .loading, .stale, .fast, .mayReplicate],
            acl: "pubsub fast",
            "Post a message to a channel", .server { s throws(RedisError) in s.executePUBLISH() }),
        RedisCommand(
            "pubsub", -2, .pubsub, "2.8.0", [], acl: "slow", "A container for Pub/Sub commands",
            .container,
            [
                RedisCommand(
                    "pubsub|channels", -2, .pubsub, "2.8.0", [.pubsub, .loading, .stale], acl: "pubsub slow",
                    "List active channels", .server { s throws(RedisError) in s.listChannels() }),
                RedisCommand(
                    "pubsub|help", 2, .pubsub, "6.2.0", [.loading, .stale], acl: "slow",
                    "Show helpful text about the different subcommands",
                    .server { s throws(RedisError) in s.replyWithHelp(forCommand: "pubsub") }),
                RedisCommand(
                    "pubsub|numpat", 2, .pubsub, "2.8.0", [.pubsub, .loading, .stale], acl: "pubsub slow",
                    "Get the count of unique patterns pattern subscriptions",
                    .server { s throws(RedisError) in s.countPatternSubscriptions() }),
                RedisCommand(
                    "pubsub|numsub", -2, .pubsub, "2.8.0", [.pubsub, .loading, .stale], acl: "pubsub slow",
                    "Get the count of subscribers for channels",
                    .server { s throws(RedisError) in s.countSubscribers() }),
                RedisCommand(
                    "pubsub|shardchannels", -2, .pubsub, "7.0.0", [.pubsub, .loading, .stale],
                    acl: "pubsub slow",
                    "List the shard channels that have subscribers",
                    .server { s throws(RedisError) in s.listChannels(isShard: true) }),
                RedisCommand(
                    "pubsub|shardnumsub", -2, .pubsub, "7.0.0", [.pubsub, .loading, .stale],
                    acl: "pubsub slow",
                    "Count the subscribers of shard channels",
                    .server { s throws(RedisError) in s.countSubscribers(isShard: true) }),
            ]),
        RedisCommand(
            "punsubscribe", -1, .pubsub, "2.0.0", [.pubsub, .noscript, .loading, .stale],
            acl: "pubsub slow",
            "Stop listening for messages posted to channels matching the given patterns",
            .server { s throws(RedisError) in s.unsubscribe(isPattern: true) }),
        RedisCommand(
            "spublish", 3, .pubsub, "7.0.0", [.pubsub, .loading, .stale, .fast, .mayReplicate],
            keys: (1, 1, 1),
            acl: "pubsub fast", "Send a message to a shard channel",
            .server { s throws(RedisError) in s.executePUBLISH(isShard: true) }),
        RedisCommand(
            "ssubscribe", -2, .pubsub, "7.0.0", [.pubsub, .noscript, .loading, .stale], keys: (1, -1, 1),
            acl: "pubsub slow", "Listen to shard channels",
            .server { s throws(RedisError) in try s.subscribe(isPattern: false, isShard: true) }),
        RedisCommand(
            "subscribe", -2, .pubsub, "2.0.0", [.pubsub, .noscript, .loading, .stale], acl: "pubsub slow",
            "Listen for messages published to the given channels",
            .server { s throws(RedisError) in try s.subscribe(isPattern: false) }),
        RedisCommand(
            "sunsubscribe", -1, .pubsub, "7.0.0", [.pubsub, .noscript, .loading, .stale], keys: (1, -1, 1),
            acl: "pubsub slow", "Stop listening to shard channels",
            .server { s throws(RedisError) in s.unsubscribe(isPattern: false, isShard: true) }),
        RedisCommand(
            "unsubscribe", -1, .pubsub, "2.0.0", [.pubsub, .noscript, .loading, .stale],
            acl: "pubsub slow", "Stop listening for messages posted to the given channels",
            .server { s throws(RedisError) in s.unsubscribe(isPattern: false) }),
    ]
}
