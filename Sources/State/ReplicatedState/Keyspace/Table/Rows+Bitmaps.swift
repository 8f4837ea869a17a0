// Command table entries for bitmaps.

extension CommandTable {
    static let bitmaps: [RedisCommand] = [
        RedisCommand(
            "bitcount", -2, .bitmap, "2.6.0", [.readonly], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read bitmap slow", "Count set bits in a string",
            .data { k throws(RedisError) in try k.executeBITCOUNT() }),
        RedisCommand(
            "bitfield", -2, .bitmap, "3.2.0", [.write, .denyoom], keys: (1, 1, 1),
            specs: "RW access update variable_flags @1 0:1:0", acl: "write bitmap slow",
            conditional: .withWords(["incrby", "fail"]),
            "Perform arbitrary bitfield integer operations on strings",
            .data { k throws(RedisError) in try k.executeBITFIELD(isReadOnly: false) }),
        RedisCommand(
            "bitfield_ro", -2, .bitmap, "6.0.0", [.readonly, .fast], keys: (1, 1, 1),
            specs: "RO access @1 0:1:0", acl: "read bitmap fast",
            "Perform arbitrary bitfield integer operations on strings. Read-only variant of BITFIELD",
            .data { k throws(RedisError) in try k.executeBITFIELD(isReadOnly: true) }),
        RedisCommand(
            "bitop", -4, .bitmap, "2.6.0", [.write, .denyoom], keys: (2, -1, 1),
            specs: "OW update @2 0:1:0 | RO access @3 -1:1:0", acl: "write bitmap slow",
            "Perform bitwise operations between strings",
            .data { k throws(RedisError) in try k.executeBITOP() }),
        RedisCommand(
            "bitpos", -3, .bitmap, "2.8.7", [.readonly], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read bitmap slow", "Find first bit set or clear in a string",
            .data { k throws(RedisError) in try k.executeBITPOS() }),
        RedisCommand(
            "getbit", 3, .bitmap, "2.2.0", [.readonly, .fast], keys: (1, 1, 1), specs: "RO access @1 0:1:0",
            acl: "read bitmap fast", "Returns the bit value at offset in the string value stored at key",
            .data { k throws(RedisError) in try k.executeGETBIT() }),
        RedisCommand(
            "setbit", 4, .bitmap, "2.2.0", [.write, .denyoom], keys: (1, 1, 1),
            specs: "RW access update @1 0:1:0", acl: "write bitmap slow",
            "Sets or clears the bit at offset in the string value stored at key",
            .data { k throws(RedisError) in try k.executeSETBIT() }),
    ]
}
