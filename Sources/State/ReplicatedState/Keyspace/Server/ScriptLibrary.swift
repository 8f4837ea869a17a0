/// A library loaded by FUNCTION LOAD. The list of its functions is stored with its code, so that replicas needn't run the code to
/// find them.
struct ScriptLibrary {
    struct Function {
        let name: ByteString
        let description: ByteString?
        let flags: [ByteString]
        let header: ScriptShebang
    }

    let name: ByteString
    /// The library's code, followed by three strings for each function: its name, description and flags, as
    /// `ScriptEngine.loadLibrary` returned them.
    let words: [ByteString]
    private(set) var functions: [Function] = []

    var code: ByteString { words[0] }

    /// Decodes a stored library from `words`: its code, followed by three strings for each function. Returns nil if `words` is
    /// malformed.
    init?(_ name: ByteString, stored words: [ByteString]) {
        guard words.count % 3 == 1 else { return nil }
        self.name = name
        self.words = words
        for index in stride(from: 1, to: words.count, by: 3) {
            let text = words[index + 1].bytes
            let flags = words[index + 2].bytes
            guard let header = try? ScriptShebang(flags: flags[...]) else { return nil }
            functions.append(
                Function(
                    name: words[index], description: text.isEmpty ? nil : ByteString(Array(text.dropFirst())),
                    flags: flags.split(separator: UInt8(ascii: ",")).map { ByteString(Array($0)) },
                    header: header))
        }
    }

    /// Parses the library name from the first line of `code`, such as `#!lua name=mine`.
    static func parseLibraryName(from code: ByteString) throws(RedisError) -> ByteString {
        guard code.starts(with: "#!".utf8) else { throw RedisError("Missing library metadata") }
        guard let end = code.bytes.firstIndex(of: 10) else { throw RedisError("Invalid library metadata") }
        let words = code.bytes[..<end].split { $0 == 32 || 9...13 ~= $0 }
        var name: [UInt8]?
        for word in words.dropFirst() {
            guard ByteString(Array(word.prefix(5))).equalsKeyword("name=") else {
                throw RedisError("Invalid metadata value given: ", ByteString(Array(word)))
            }
            guard name == nil else {
                throw RedisError("Invalid metadata value, name argument was given multiple times")
            }
            let value = word.dropFirst(5)
            let isQuoted =
                value.count > 1 && value.first == value.last && (value.first == 34 || value.first == 39)
            name = Array(isQuoted ? value.dropFirst().dropLast() : value)
        }
        guard let name else { throw RedisError("Library name was not given") }
        guard !name.isEmpty, name.allSatisfy({ 48...57 ~= $0 || 97...122 ~= $0 | 32 || $0 == 95 }) else {
            throw RedisError(
                "Library names can only contain letters, numbers, or underscores(_) and must be at least one "
                    + "character long")
        }
        let engine = ByteString(Array(words[0].dropFirst(2)))
        guard engine.equalsKeyword("lua") else { throw RedisError("Engine '", engine, "' not found") }
        return ByteString(name)
    }
}
