// Command table entries for lists.

extension CommandTable {
    static let lists: [RedisCommand] = [
        RedisCommand(
            "blmove", 6, .list, "6.2.0", [.write, .denyoom, .noscript, .blocking], keys: (1, 2, 1),
            specs: "RW access delete @1 0:1:0 | RW insert @2 0:1:0", acl: "write list slow blocking",
            conditional: .always,
            "Pop an element from a list, push it to another list and return it; or block until one is available",
            .data { k throws(RedisError) in try k.executeBLMOVE() }),
        RedisCommand(
            "blmpop", -5, .list, "7.0.0", [.write, .blocking, .movableKeys],
            specs: "RW access delete @2 #0:1:1", acl: "write list slow blocking", conditional: .always,
            "Pop elements from a list, or block until one is available",
            .data { k throws(RedisError) in try k.popFromFirstNonEmptyList(keyCountAt: 2) }),
        RedisCommand(
            "blpop", -3, .list, "2.0.0", [.write, .noscript, .blocking], keys: (1, -2, 1),
            specs: "RW access delete @1 -2:1:0", acl: "write list slow blocking", conditional: .always,
            "Remove and get the first element in a list, or block until one is available",
            .data { k throws(RedisError) in try k.popListElementOrBlock(from: .left) }),
        RedisCommand(
            "brpop", -3, .list, "2.0.0", [.write, .noscript, .blocking], keys: (1, -2, 1),
            specs: "RW access delete @1 -2:1:0", acl: "write list slow blocking", conditional: .always,
            "Remove and get the last element in a list, or block until one is available",
            .data { k throws(RedisError) in try k.popListElementOrBlock(from: .right) }),
        RedisCommand(
            "brpoplpush", 4, .list, "2.2.0", [.write, .denyoom, .noscript, .blocking], keys: (1, 2, 1),
            specs: "RW access delete @1 0:1:0 | RW insert @2 0:1:0", acl: "write list slow blocking",
            conditional: .always,
            "Pop an element from a list, push it to another list and return it; or block until one is available",
            .data { k throws(RedisError) in try k.executeBRPOPLPUSH() }),
        RedisCommand(
            "lindex", 3, .list, "1.0.0", [.readonly], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read list slow", "Get an element from a list by its index",
            .data { k throws(RedisError) in try k.replyWithListElement() }),
        RedisCommand(
            "linsert", 5, .list, "2.2.0", [.write, .denyoom], keys: (1, 1, 1), specs: "RW insert @1 0:1:0",
            acl: "write list slow", "Insert an element before or after another element in a list",
            .data { k throws(RedisError) in try k.executeLINSERT() }),
        RedisCommand(
            "llen", 2, .list, "1.0.0", [.readonly, .fast], keys: (1, 1, 1), specs: "RO @1 0:1:0",
            acl: "read list fast", "Get the length of a list",
            .data { k throws(RedisError) in try k.replyWithListLength() }),
        RedisCommand(
            "lmove", 5, .list, "6.2.0", [.write, .denyoom], keys: (1, 2, 1),
            specs: "RW access delete @1 0:1:0 | RW insert @2 0:1:0", acl: "write list slow",
            conditional: .always, "Pop an element from a list, push it to another list and return it",
            .data { k throws(RedisError) in try k.executeLMOVE() }),
        RedisCommand(
            "lmpop", -4, .list, "7.0.0", [.write, .movableKeys], specs: "RW access delete @1 #0:1:1",
            acl: "write list slow", conditional: .always, "Pop elements from a list",
            .data { k throws(RedisError) in try k.popFromFirstNonEmptyList(keyCountAt: 1) }),
        RedisCommand(
            "lpop", -2, .list, "1.0.0", [.write, .fast], keys: (1, 1, 1),
            specs: "RW access delete @1 0:1:0", acl: "write list fast", conditional: .always,
            "Remove and get the first elements in a list",
            .data { k throws(RedisError) in try k.executeListPop(from: .left) }),
        RedisCommand(
            "lpos", -3, .list, "6.0.6", [.readonly], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read list slow", "Return the index of matching elements on a list",
            .data { k throws(RedisError) in try k.executeLPOS() }),
        RedisCommand(
            "lpush", -3, .list, "1.0.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW insert @1 0:1:0", acl: "write list fast",
            "Prepend one or multiple elements to a list",
            .data { k throws(RedisError) in try k.executeListPush(to: .left, onlyIfListExists: false) }),
        RedisCommand(
            "lpushx", -3, .list, "2.2.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW insert @1 0:1:0", acl: "write list fast", conditional: .always,
            "Prepend an element to a list, only if the list exists",
            .data { k throws(RedisError) in try k.executeListPush(to: .left, onlyIfListExists: true) }),
        RedisCommand(
            "lrange", 4, .list, "1.0.0", [.readonly], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read list slow", "Get a range of elements from a list",
            .data { k throws(RedisError) in try k.replyWithListRange() }),
        RedisCommand(
            "lrem", 4, .list, "1.0.0", [.write], keys: (1, 1, 1), specs: "RW delete @1 0:1:0",
            acl: "write list slow", "Remove elements from a list",
            .data { k throws(RedisError) in try k.executeLREM() }),
        RedisCommand(
            "lset", 4, .list, "1.0.0", [.write, .denyoom], keys: (1, 1, 1), specs: "RW update @1 0:1:0",
            acl: "write list slow", "Set the value of an element in a list by its index",
            .data { k throws(RedisError) in try k.executeLSET() }),
        RedisCommand(
            "ltrim", 4, .list, "1.0.0", [.write], keys: (1, 1, 1), specs: "RW delete @1 0:1:0",
            acl: "write list slow", "Trim a list to the specified range",
            .data { k throws(RedisError) in try k.executeLTRIM() }),
        RedisCommand(
            "rpop", -2, .list, "1.0.0", [.write, .fast], keys: (1, 1, 1),
            specs: "RW access delete @1 0:1:0", acl: "write list fast", conditional: .always,
            "Remove and get the last elements in a list",
            .data { k throws(RedisError) in try k.executeListPop(from: .right) }),
        RedisCommand(
            "rpoplpush", 3, .list, "1.2.0", [.write, .denyoom], keys: (1, 2, 1),
            specs: "RW access delete @1 0:1:0 | RW insert @2 0:1:0", acl: "write list slow",
            conditional: .always,
            "Remove the last element in a list, prepend it to another list and return it",
            .data { k throws(RedisError) in try k.moveListElement(from: .right, to: .left) }),
        RedisCommand(
            "rpush", -3, .list, "1.0.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW insert @1 0:1:0", acl: "write list fast",
            "Append one or multiple elements to a list",
            .data { k throws(RedisError) in try k.executeListPush(to: .right, onlyIfListExists: false) }),
        RedisCommand(
            "rpushx", -3, .list, "2.2.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW insert @1 0:1:0", acl: "write list fast", conditional: .always,
            "Append an element to a list, only if the list exists",
            .data { k throws(RedisError) in try k.executeListPush(to: .right, onlyIfListExists: true) }),
    ]
}
