import Primitives

/// The interpreter of a script: the program on its `#!` line, or the program that runs a script without such a line.
package struct ScriptInterpreter: Hashable, Sendable {
    /// The interpreter's path as written in the script, or `/bin/sh` if the script has no `#!` line. The path has at most
    /// `Limits.interpreterPathBytesMaximum` bytes.
    package var path: String
    /// The interpreter's SHA-256 digest; nil if its file couldn't be read or is too large.
    package var digest: [UInt8]?

    /// Returns nil if the path is empty or too long, or the digest doesn't have 32 bytes.
    package init?(path: String, digest: [UInt8]?) {
        guard (1...Limits.interpreterPathBytesMaximum).contains(path.utf8.count),
            digest == nil || digest?.count == 32
        else { return nil }
        self.path = path
        self.digest = digest
    }

    package var item: CBOR { .array([.text(path), digest.map { .bytes($0) } ?? .null]) }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "interpreter", count: 2)
        let digest = fields[1] == .null ? nil : try fields.bytes(1)
        self = try fields.text(0) { ScriptInterpreter(path: $0, digest: digest) }
    }
}

extension ScriptInterpreter {
    /// Parses the interpreter and its argument from a file's first bytes (execve(2): `#!`, at most 255 bytes). Returns nil if the
    /// file isn't a script.
    package static func parseShebang(in head: some Sequence<UInt8>) -> (path: String, argument: String?)? {
        let line = head.prefix(256).prefix { $0 != UInt8(ascii: "\n") && $0 != 0 }
        guard line.count > 2, line.starts(with: Array("#!".utf8)) else { return nil }
        let words = line.dropFirst(2).split(maxSplits: 1, omittingEmptySubsequences: true) {
            $0 == UInt8(ascii: " ") || $0 == UInt8(ascii: "\t")
        }
        guard let first = words.first, let path = String(validating: first, as: UTF8.self) else { return nil }
        guard words.count > 1 else { return (path, nil) }
        var argument = words[1].drop { $0 == UInt8(ascii: " ") || $0 == UInt8(ascii: "\t") }
        while let last = argument.last, last == UInt8(ascii: " ") || last == UInt8(ascii: "\t") {
            argument.removeLast()
        }
        return (path, argument.isEmpty ? nil : String(decoding: argument, as: UTF8.self))
    }
}

extension Limits {
    package static let interpreterPathBytesMaximum = 128
}
