/// The error reply of a failed command, normally worded as in Redis 7.0.
struct RedisError: Error {
    let text: ByteString

    /// Creates an error from `text`, prefixed with the generic code `ERR`.
    init(_ text: String) { self.text = ByteString("ERR " + text) }
    init(coded text: String) { self.text = ByteString(text) }
    init(_ before: String, _ bytes: ByteString, _ after: String = "") {
        text = ByteString(Array(("ERR " + before).utf8) + bytes.bytes + Array(after.utf8))
    }

    static let syntax = RedisError("syntax error")
    static let wrongType = RedisError(
        coded: "WRONGTYPE Operation against a key holding the wrong kind of value")
    static let notInteger = RedisError("value is not an integer or out of range")
    static let notFloat = RedisError("value is not a valid float")
    static let noKey = RedisError("no such key")
    static let outOfRange = RedisError("index out of range")
    static let sameObject = RedisError("source and destination objects are the same")
    static let overflow = RedisError("increment or decrement would overflow")
    static let notFinite = RedisError("increment would produce NaN or Infinity")
    static let tooLong = RedisError("string exceeds maximum allowed size (proto-max-bulk-len)")
    static let noMemory = RedisError(coded: "OOM command not allowed when used memory > 'maxmemory'.")
    static let badDatabase = RedisError("DB index is out of range")
    static let notPositive = RedisError("value is out of range, must be positive")

    static func wrongArgumentCount(_ name: String) -> RedisError {
        RedisError("wrong number of arguments for '\(name)' command")
    }

    static func invalidExpireTime(_ name: String) -> RedisError {
        RedisError("invalid expire time in '\(name)' command")
    }
}
