// The DEBUG command, which is meant for tests (Redis's debug.c).

import Primitives

extension StateServer {
    mutating func executeDEBUG() throws(RedisError) {
        let arguments = keyspace.arguments
        let word = arguments[1]
        if word.equalsKeyword("set-active-expire"), arguments.count == 3 {
            expiresActively = arguments[2] != "0"
            keyspace.reply.writeOK()
        } else if word.equalsKeyword("object"), arguments.count >= 3 {
            try executeDebugObject(arguments[2])
        } else if word.equalsKeyword("sleep"), arguments.count == 3 {
            // The server sleeps only if a test has set `hooks.sleep`. Otherwise the command replies immediately.
            try executeDebugSleep(arguments[2])
        } else if word.equalsKeyword("protocol"), arguments.count == 3 {
            try executeDebugProtocol(arguments[2])
        } else if word.equalsKeyword("digest") {
            keyspace.reply.writeSimpleString(ByteString(keyspace.hexDigestOfAllData()).text)
        } else if word.equalsKeyword("digest-value") {
            keyspace.reply.writeArrayHeader(arguments.count - 2)
            for index in 2..<arguments.count {
                keyspace.reply.writeSimpleString(ByteString(keyspace.hexDigest(ofKey: arguments[index])).text)
            }
        } else if word.equalsKeyword("htstats-key"), arguments.count >= 3 {
            keyspace.reply.writeVerbatim(Array("no statistics of hash tables here\n".utf8))
        } else {
            throw RedisError(
                "unknown subcommand or wrong number of arguments for '", word, "'. Try DEBUG HELP.")
        }
    }

    private mutating func executeDebugSleep(_ seconds: ByteString) throws(RedisError) {
        guard let time = seconds.double, time >= 0, time < 3600 else { throw .notFloat }
        hooks.sleep(.milliseconds(UInt64(time * 1000)))
        keyspace.reply.writeOK()
    }

    private mutating func executeDebugObject(_ key: ByteString) throws(RedisError) {
        guard let index = keyspace.findItemIndex(key) else { throw .noKey }
        let value = keyspace.value(at: index)
        keyspace.reply.writeSimpleString(
            "Value at:0x0 refcount:1 encoding:\(value.encoding) serializedlength:\(value.footprint) "
                + "lru:0 lru_seconds_idle:0")
    }

    private mutating func executeDebugProtocol(_ kind: ByteString) throws(RedisError) {
        switch kind.lowercased.text {
        case "string": keyspace.reply.writeBulk("Hello World")
        case "integer": keyspace.reply.writeInteger(12_345)
        case "double": keyspace.reply.writeDouble(3.141)
        case "null": keyspace.reply.writeNull()
        case "array":
            keyspace.reply.writeArrayHeader(3)
            for number in 0..<3 { keyspace.reply.writeInteger(number) }
        case "set":
            keyspace.reply.writeSetHeader(3)
            for number in 0..<3 { keyspace.reply.writeInteger(number) }
        case "map":
            keyspace.reply.writeMapHeader(3)
            for number in 0..<3 {
                keyspace.reply.writeInteger(number)
                keyspace.reply.writeBoolean(number == 1)
            }
        case "attrib":
            if keyspace.reply.isRESP3 {
                keyspace.reply.writeRaw("|1\r\n$14\r\nkey-popularity\r\n*2\r\n$7\r\nkey:123\r\n:90\r\n")
            }
            keyspace.reply.writeBulk("Some real reply following the attribute")
        case "push":
            keyspace.reply.writePushHeader(2)
            keyspace.reply.writeBulk("server-cpu-usage")
            keyspace.reply.writeInteger(42)
        case "verbatim": keyspace.reply.writeVerbatim(Array("This is a verbatim\nstring".utf8))
        case "bignum":
            let digits = "1234567999999999999999999999999999999"
            if keyspace.reply.isRESP3 {
                keyspace.reply.writeRaw("(1234567999999999999999999999999999999\r\n")
            } else {
                keyspace.reply.writeBulk(digits)
            }
        case "true": keyspace.reply.writeBoolean(true)
        case "false": keyspace.reply.writeBoolean(false)
        default:
            throw RedisError(
                "Wrong protocol type name. Please use one of the following: "
                    + "string|integer|double|null|array|set|map|attrib|push|verbatim|true|false")
        }
    }
}
