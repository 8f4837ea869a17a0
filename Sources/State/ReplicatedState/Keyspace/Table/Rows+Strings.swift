// Command table entries for strings.

extension CommandTable {
    static let strings: [RedisCommand] = [
        RedisCommand(
            "append", 3, .string, "2.0.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW insert @1 0:1:0", acl: "write string fast", "Append a value to a key",
            .data { k throws(RedisError) in try k.executeAPPEND() }),
        RedisCommand(
            "decr", 2, .string, "1.0.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW access update @1 0:1:0", acl: "write string fast",
            "Decrement the integer value of a key by one",
            .data { k throws(RedisError) in try k.incrementKey(by: -1) }),
        RedisCommand(
            "decrby", 3, .string, "1.0.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW access update @1 0:1:0", acl: "write string fast",
            "Decrement the integer value of a key by the given number",
            .data { k throws(RedisError) in try k.executeINCRBY(isDecrement: true) }),
        RedisCommand(
            "get", 2, .string, "1.0.0", [.readonly, .fast], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read string fast", "Get the value of a key",
            .data { k throws(RedisError) in try k.executeGET() }),
        RedisCommand(
            "getdel", 2, .string, "6.2.0", [.write, .fast], keys: (1, 1, 1),
            specs: "RW access delete @1 0:1:0", acl: "write string fast", conditional: .always,
            "Get the value of a key and delete the key",
            .data { k throws(RedisError) in try k.executeGETDEL() }),
        RedisCommand(
            "getex", -2, .string, "6.2.0", [.write, .fast], keys: (1, 1, 1),
            specs: "RW access update @1 0:1:0", acl: "write string fast",
            "Get the value of a key and optionally set its expiration",
            .data { k throws(RedisError) in try k.executeGETEX() }),
        RedisCommand(
            "getrange", 4, .string, "2.4.0", [.readonly], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read string slow", "Get a substring of the string stored at a key",
            .data { k throws(RedisError) in try k.executeGETRANGE() }),
        RedisCommand(
            "getset", 3, .string, "1.0.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW access update @1 0:1:0", acl: "write string fast", conditional: .always,
            "Set the string value of a key and return its old value",
            .data { k throws(RedisError) in try k.executeGETSET() }),
        RedisCommand(
            "incr", 2, .string, "1.0.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW access update @1 0:1:0", acl: "write string fast",
            "Increment the integer value of a key by one",
            .data { k throws(RedisError) in try k.incrementKey(by: 1) }),
        RedisCommand(
            "incrby", 3, .string, "1.0.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW access update @1 0:1:0", acl: "write string fast",
            "Increment the integer value of a key by the given amount",
            .data { k throws(RedisError) in try k.executeINCRBY(isDecrement: false) }),
        RedisCommand(
            "incrbyfloat", 3, .string, "2.6.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "RW access update @1 0:1:0", acl: "write string fast",
            "Increment the float value of a key by the given amount",
            .data { k throws(RedisError) in try k.executeINCRBYFLOAT() }),
        RedisCommand(
            "lcs", -3, .string, "7.0.0", [.readonly], keys: (1, 2, 1), specs: "RO access @1 1:1:0",
            acl: "read string slow", "Find longest common substring",
            .data { k throws(RedisError) in try k.executeLCS() }),
        RedisCommand(
            "mget", -2, .string, "1.0.0", [.readonly, .fast], keys: (1, -1, 1),
            specs: "RO access @1 -1:1:0", acl: "read string fast", tips: "request_policy:multi_shard",
            "Get the values of all the given keys", .data { k throws(RedisError) in k.executeMGET() }),
        RedisCommand(
            "mset", -3, .string, "1.0.1", [.write, .denyoom], keys: (1, -1, 2),
            specs: "OW update @1 -1:2:0", acl: "write string slow",
            tips: "request_policy:multi_shard response_policy:all_succeeded",
            "Set multiple keys to multiple values",
            .data { k throws(RedisError) in try k.executeMSET(onlyIfNoKeyExists: false) }),
        RedisCommand(
            "msetnx", -3, .string, "1.0.1", [.write, .denyoom], keys: (1, -1, 2),
            specs: "OW insert @1 -1:2:0", acl: "write string slow",
            tips: "request_policy:multi_shard response_policy:agg_min", conditional: .always,
            "Set multiple keys to multiple values, only if none of the keys exist",
            .data { k throws(RedisError) in try k.executeMSET(onlyIfNoKeyExists: true) }),
        RedisCommand(
            "psetex", 4, .string, "2.6.0", [.write, .denyoom], keys: (1, 1, 1),
            specs: "OW update @1 0:1:0", acl: "write string slow",
            "Set the value and expiration in milliseconds of a key",
            .data { k throws(RedisError) in try k.executeSETEX(isInMilliseconds: true) }),
        RedisCommand(
            "set", -3, .string, "1.0.0", [.write, .denyoom], keys: (1, 1, 1),
            specs: "RW access update variable_flags @1 0:1:0", acl: "write string slow",
            conditional: .withWords(["nx", "xx", "get"]), "Set the string value of a key",
            .data { k throws(RedisError) in try k.executeSET() }),
        RedisCommand(
            "setex", 4, .string, "2.0.0", [.write, .denyoom], keys: (1, 1, 1), specs: "OW update @1 0:1:0",
            acl: "write string slow", "Set the value and expiration of a key",
            .data { k throws(RedisError) in try k.executeSETEX(isInMilliseconds: false) }),
        RedisCommand(
            "setnx", 3, .string, "1.0.0", [.write, .denyoom, .fast], keys: (1, 1, 1),
            specs: "OW insert @1 0:1:0", acl: "write string fast", conditional: .always,
            "Set the value of a key, only if the key does not exist",
            .data { k throws(RedisError) in try k.executeSETNX() }),
        RedisCommand(
            "setrange", 4, .string, "2.2.0", [.write, .denyoom], keys: (1, 1, 1),
            specs: "RW update @1 0:1:0", acl: "write string slow",
            "Overwrite part of a string at key starting at the specified offset",
            .data { k throws(RedisError) in try k.executeSETRANGE() }),
        RedisCommand(
            "strlen", 2, .string, "2.2.0", [.readonly, .fast], keys: (1, 1, 1), specs: "RO @1 0:1:0",
            acl: "read string fast", "Get the length of the value stored in a key",
            .data { k throws(RedisError) in try k.replyWithStringLength() }),
        RedisCommand(
            "substr", 4, .string, "1.0.0", [.readonly], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read string slow", "Get a substring of the string stored at a key",
            .data { k throws(RedisError) in try k.executeGETRANGE() }),
    ]
}
