/// A script's shebang line, which names its engine and flags, such as `#!lua flags=no-writes,allow-oom` (Redis's script.c and eval.c).
struct ScriptShebang {
    /// Whether the script has no shebang line. Such a script isn't checked before it starts; each of its commands is checked when
    /// it is called.
    var isAbsent = true
    var writesNothing = false
    var runsWithoutMemory = false

    init(_ script: ByteString) throws(RedisError) {
        guard script.starts(with: Array("#!".utf8)) else { return }
        guard let end = script.bytes.firstIndex(of: UInt8(ascii: "\n")) else {
            throw RedisError("Invalid script shebang")
        }
        let words = script.bytes[..<end].split { $0 <= UInt8(ascii: " ") }.map { ByteString(Array($0)) }
        guard words[0] == ByteString("#!lua") else {
            throw RedisError("Unexpected engine in script shebang: ", words[0])
        }
        isAbsent = false
        for word in words.dropFirst() {
            guard word.starts(with: Array("flags=".utf8)) else {
                throw RedisError("Unknown lua shebang option: ", word)
            }
            try parse(flags: word.bytes.dropFirst(6))
        }
    }

    /// Creates the header of a function from its flags.
    init(flags: ArraySlice<UInt8>) throws(RedisError) {
        isAbsent = false
        try parse(flags: flags)
    }

    private mutating func parse(flags: ArraySlice<UInt8>) throws(RedisError) {
        guard !flags.isEmpty else { return }
        for flag in flags.split(separator: UInt8(ascii: ","), omittingEmptySubsequences: false) {
            switch String(decoding: flag, as: UTF8.self) {
            case "no-writes": writesNothing = true
            case "allow-oom": runsWithoutMemory = true
            // Ignore these flags, because this server has neither a cluster mode nor replicas that wait for a master.
            case "allow-stale", "no-cluster", "allow-cross-slot-keys": break
            default: throw RedisError("Unexpected flag in script shebang: ", ByteString(Array(flag)))
            }
        }
    }
}

/// The restrictions on a running script's commands.
struct RunningScriptRestrictions {
    var isReadOnly: Bool
    /// Whether memory was exhausted when the script began, and the script hasn't declared that it can run anyway.
    var isShortOfMemory: Bool
    /// The value of `keyspace.changes` when the script began. A different value later means that the script has written.
    let changesBefore: Int
}
