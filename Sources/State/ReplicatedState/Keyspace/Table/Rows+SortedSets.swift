// Command table entries for sorted sets.

extension CommandTable {
    static let sortedSets: [RedisCommand] = [
        RedisCommand(
            "bzmpop", -5, .sortedSet, "7.0.0", [.write, .blocking, .movableKeys],
            specs: "RW access delete @2 #0:1:1", acl: "write sortedset slow blocking",
            conditional: .always,
            "Remove and return members with scores in a sorted set or block until one is available",
            .data { k throws(RedisError) in try k.popFromFirstNonEmptySortedSet(keyCountAt: 2) }),
        RedisCommand(
            "bzpopmax", -3, .sortedSet, "5.0.0", [.write, .noscript, .blocking, .fast], keys: (1, -2, 1),
            specs: "RW access delete @1 -2:1:0", acl: "write sortedset fast blocking",
            conditional: .always,
            "Remove and return the member with the highest score from one or more sorted sets, or block until one is available",
            .data { k throws(RedisError) in try k.popScoredMemberOrBlock(highest: true) }),
        RedisCommand(
            "bzpopmin", -3, .sortedSet, "5.0.0", [.write, .noscript, .blocking, .fast], keys: (1, -2, 1),
            specs: "RW access delete @1 -2:1:0", acl: "write sortedset fast blocking",
            conditional: .always,
            "Remove and return the member with the lowest score from one or more sorted sets, or block until one is available",
            .data { k throws(RedisError) in try k.popScoredMemberOrBlock(highest: false) }),
        RedisCommand(
            "zadd", -4, .sortedSet, "1.2.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW update @1 0:1:0", acl: "write sortedset fast",
            conditional: .withLeadingWords(["nx", "xx", "gt", "lt"], among: ["ch", "incr"]),
            "Add one or more members to a sorted set, or update its score if it already exists",
            .data { k throws(RedisError) in try k.executeZADD() }),
        RedisCommand(
            "zcard", 2, .sortedSet, "1.2.0", [.readonly, .fast], keys: (1, 1, 1), specs: "RO @1 0:1:0",
            acl: "read sortedset fast", "Get the number of members in a sorted set",
            .data { k throws(RedisError) in try k.countSortedSetMembers() }),
        RedisCommand(
            "zcount", 4, .sortedSet, "2.0.0", [.readonly, .fast], keys: (1, 1, 1),
            specs: "RO access @1 0:1:0", acl: "read sortedset fast",
            "Count the members in a sorted set with scores within the given values",
            .data { k throws(RedisError) in try k.countSortedSetRange(.score) }),
        RedisCommand(
            "zdiff", -3, .sortedSet, "6.2.0", [.readonly, .movableKeys], specs: "RO access @1 #0:1:1",
            acl: "read sortedset slow", "Subtract multiple sorted sets",
            .data { k throws(RedisError) in try k.executeSortedSetOperation(.difference, numKeysIndex: 1) }),
        RedisCommand(
            "zdiffstore", -4, .sortedSet, "6.2.0", [.write, .denyoom, .movableKeys], keys: (1, 1, 1),
            specs: "OW update @1 0:1:0 | RO access @2 #0:1:1", acl: "write sortedset slow",
            "Subtract multiple sorted sets and store the resulting sorted set in a new key",
            .data { k throws(RedisError) in
                try k.executeSortedSetOperation(.difference, numKeysIndex: 2, storesResult: true)
            }),
        RedisCommand(
            "zincrby", 4, .sortedSet, "1.2.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW access update @1 0:1:0", acl: "write sortedset fast",
            "Increment the score of a member in a sorted set",
            .data { k throws(RedisError) in try k.executeZINCRBY() }),
        RedisCommand(
            "zinter", -3, .sortedSet, "6.2.0", [.readonly, .movableKeys], specs: "RO access @1 #0:1:1",
            acl: "read sortedset slow", "Intersect multiple sorted sets",
            .data { k throws(RedisError) in try k.executeSortedSetOperation(.intersection, numKeysIndex: 1) }),
        RedisCommand(
            "zintercard", -3, .sortedSet, "7.0.0", [.readonly, .movableKeys], specs: "RO access @1 #0:1:1",
            acl: "read sortedset slow",
            "Intersect multiple sorted sets and return the cardinality of the result",
            .data { k throws(RedisError) in
                try k.executeSortedSetOperation(.intersection, numKeysIndex: 1, onlyCounts: true)
            }),
        RedisCommand(
            "zinterstore", -4, .sortedSet, "2.0.0", [.write, .denyoom, .movableKeys], keys: (1, 1, 1),
            specs: "OW update @1 0:1:0 | RO access @2 #0:1:1", acl: "write sortedset slow",
            "Intersect multiple sorted sets and store the resulting sorted set in a new key",
            .data { k throws(RedisError) in
                try k.executeSortedSetOperation(.intersection, numKeysIndex: 2, storesResult: true)
            }
        ),
        RedisCommand(
            "zlexcount", 4, .sortedSet, "2.8.9", [.readonly, .fast], keys: (1, 1, 1),
            specs: "RO access @1 0:1:0", acl: "read sortedset fast",
            "Count the number of members in a sorted set between a given lexicographical range",
            .data { k throws(RedisError) in try k.countSortedSetRange(.name) }),
        RedisCommand(
            "zmpop", -4, .sortedSet, "7.0.0", [.write, .movableKeys], specs: "RW access delete @1 #0:1:1",
            acl: "write sortedset slow", conditional: .always,
            "Remove and return members with scores in a sorted set",
            .data { k throws(RedisError) in try k.popFromFirstNonEmptySortedSet(keyCountAt: 1) }),
        RedisCommand(
            "zmscore", -3, .sortedSet, "6.2.0", [.readonly, .fast], keys: (1, 1, 1),
            specs: "RO access @1 0:1:0", acl: "read sortedset fast",
            "Get the score associated with the given members in a sorted set",
            .data { k throws(RedisError) in try k.replyWithScores() }),
        RedisCommand(
            "zpopmax", -2, .sortedSet, "5.0.0", [.write, .fast], keys: (1, 1, 1),
            specs: "RW access delete @1 0:1:0", acl: "write sortedset fast", conditional: .always,
            "Remove and return members with the highest scores in a sorted set",
            .data { k throws(RedisError) in try k.executeSortedSetPop(highest: true) }),
        RedisCommand(
            "zpopmin", -2, .sortedSet, "5.0.0", [.write, .fast], keys: (1, 1, 1),
            specs: "RW access delete @1 0:1:0", acl: "write sortedset fast", conditional: .always,
            "Remove and return members with the lowest scores in a sorted set",
            .data { k throws(RedisError) in try k.executeSortedSetPop(highest: false) }),
        RedisCommand(
            "zrandmember", -2, .sortedSet, "6.2.0", [.readonly], keys: (1, 1, 1),
            specs: "RO access @1 0:1:0", acl: "read sortedset slow", tips: "nondeterministic_output",
            "Get one or multiple random elements from a sorted set",
            .data { k throws(RedisError) in try k.sampleSortedSetMembers() }),
        RedisCommand(
            "zrange", -4, .sortedSet, "1.2.0", [.readonly], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read sortedset slow", "Return a range of members in a sorted set",
            .data { k throws(RedisError) in try k.executeZRANGE() }),
        RedisCommand(
            "zrangebylex", -4, .sortedSet, "2.8.9", [.readonly], keys: (1, 1, 1),
            specs: "RO access @1 0:1:0", acl: "read sortedset slow",
            "Return a range of members in a sorted set, by lexicographical range",
            .data { k throws(RedisError) in try k.executeZRANGE(.name, reversed: false) }),
        RedisCommand(
            "zrangebyscore", -4, .sortedSet, "1.0.5", [.readonly], keys: (1, 1, 1),
            specs: "RO access @1 0:1:0", acl: "read sortedset slow",
            "Return a range of members in a sorted set, by score",
            .data { k throws(RedisError) in try k.executeZRANGE(.score, reversed: false) }),
        RedisCommand(
            "zrangestore", -5, .sortedSet, "6.2.0", [.write, .denyoom], keys: (1, 2, 1),
            specs: "OW update @1 0:1:0 | RO access @2 0:1:0", acl: "write sortedset slow",
            "Store a range of members from sorted set into another key",
            .data { k throws(RedisError) in try k.executeZRANGE(sourceKeyAt: 2, stores: true) }),
        RedisCommand(
            "zrank", 3, .sortedSet, "2.0.0", [.readonly, .fast], keys: (1, 1, 1),
            specs: "RO access @1 0:1:0", acl: "read sortedset fast",
            "Determine the index of a member in a sorted set",
            .data { k throws(RedisError) in try k.replyWithRank(fromHighest: false) }),
        RedisCommand(
            "zrem", -3, .sortedSet, "1.2.0", [.write, .fast], keys: (1, 1, 1), specs: "RW delete @1 0:1:0",
            acl: "write sortedset fast", "Remove one or more members from a sorted set",
            .data { k throws(RedisError) in try k.removeSortedSetMembers() }),
        RedisCommand(
            "zremrangebylex", 4, .sortedSet, "2.8.9", [.write], keys: (1, 1, 1),
            specs: "RW delete @1 0:1:0", acl: "write sortedset slow",
            "Remove all members in a sorted set between the given lexicographical range",
            .data { k throws(RedisError) in try k.removeSortedSetRange(.name) }),
        RedisCommand(
            "zremrangebyrank", 4, .sortedSet, "2.0.0", [.write], keys: (1, 1, 1),
            specs: "RW delete @1 0:1:0", acl: "write sortedset slow",
            "Remove all members in a sorted set within the given indexes",
            .data { k throws(RedisError) in try k.removeSortedSetRange(.rank) }),
        RedisCommand(
            "zremrangebyscore", 4, .sortedSet, "1.2.0", [.write], keys: (1, 1, 1),
            specs: "RW delete @1 0:1:0", acl: "write sortedset slow",
            "Remove all members in a sorted set within the given scores",
            .data { k throws(RedisError) in try k.removeSortedSetRange(.score) }),
        RedisCommand(
            "zrevrange", -4, .sortedSet, "1.2.0", [.readonly], keys: (1, 1, 1),
            specs: "RO access @1 0:1:0", acl: "read sortedset slow",
            "Return a range of members in a sorted set, by index, with scores ordered from high to low",
            .data { k throws(RedisError) in try k.executeZRANGE(.rank, reversed: true) }),
        RedisCommand(
            "zrevrangebylex", -4, .sortedSet, "2.8.9", [.readonly], keys: (1, 1, 1),
            specs: "RO access @1 0:1:0", acl: "read sortedset slow",
            "Return a range of members in a sorted set, by lexicographical range, ordered from higher to lower strings.",
            .data { k throws(RedisError) in try k.executeZRANGE(.name, reversed: true) }),
        RedisCommand(
            "zrevrangebyscore", -4, .sortedSet, "2.2.0", [.readonly], keys: (1, 1, 1),
            specs: "RO access @1 0:1:0", acl: "read sortedset slow",
            "Return a range of members in a sorted set, by score, with scores ordered from high to low",
            .data { k throws(RedisError) in try k.executeZRANGE(.score, reversed: true) }),
        RedisCommand(
            "zrevrank", 3, .sortedSet, "2.0.0", [.readonly, .fast], keys: (1, 1, 1),
            specs: "RO access @1 0:1:0", acl: "read sortedset fast",
            "Determine the index of a member in a sorted set, with scores ordered from high to low",
            .data { k throws(RedisError) in try k.replyWithRank(fromHighest: true) }),
        RedisCommand(
            "zscan", -3, .sortedSet, "2.8.0", [.readonly], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read sortedset slow", tips: "nondeterministic_output",
            "Incrementally iterate sorted sets elements and associated scores",
            .data { k throws(RedisError) in try k.scanSortedSet() }),
        RedisCommand(
            "zscore", 3, .sortedSet, "1.2.0", [.readonly, .fast], keys: (1, 1, 1),
            specs: "RO access @1 0:1:0", acl: "read sortedset fast",
            "Get the score associated with the given member in a sorted set",
            .data { k throws(RedisError) in try k.replyWithScore() }),
        RedisCommand(
            "zunion", -3, .sortedSet, "6.2.0", [.readonly, .movableKeys], specs: "RO access @1 #0:1:1",
            acl: "read sortedset slow", "Add multiple sorted sets",
            .data { k throws(RedisError) in try k.executeSortedSetOperation(.union, numKeysIndex: 1) }),
        RedisCommand(
            "zunionstore", -4, .sortedSet, "2.0.0", [.write, .denyoom, .movableKeys], keys: (1, 1, 1),
            specs: "OW update @1 0:1:0 | RO access @2 #0:1:1", acl: "write sortedset slow",
            "Add multiple sorted sets and store the resulting sorted set in a new key",
            .data { k throws(RedisError) in
                try k.executeSortedSetOperation(.union, numKeysIndex: 2, storesResult: true)
            }),
    ]
}
