// The form of the command that is reported to the sidecar and users. The program itself receives the original arguments, which
// may be larger than a configuration can hold.

import Identity
import Primitives

extension Limits {
    /// The size of the largest command that is reported verbatim. A longer command is reported as a prefix and a hash.
    package static let toldCommandBytesMaximum = 32_768
    /// If a command line can't be reported verbatim, for example because it is too long, this many of its first bytes are reported.
    package static let toldCommandBeginningBytes = 1_024
}

enum CommandLineAbbreviator {
    /// Returns `words` unchanged if they are valid text and total at most `Limits.toldCommandBytesMaximum` bytes. Otherwise
    /// returns a prefix plus a word with the hash of all arguments, so that different commands are reported differently.
    static func abbreviate(_ words: [OSString]) -> [String] {
        let size = words.reduce(0) { $0 + $1.bytes.count + 1 }
        let texts = words.compactMap(\.text)
        if size <= Limits.toldCommandBytesMaximum, texts.count == words.count { return texts }
        var told: [String] = []
        var room = Limits.toldCommandBeginningBytes
        for word in words where room > 0 {
            told.append(OSString(Array(word.bytes.prefix(room))).description)
            room -= word.bytes.count + 1
        }
        let hash = SHA256.hash(words.flatMap { $0.bytes + [0] }).hex
        return told + ["(\(words.count) words of \(size) bytes, SHA-256 \(hash))"]
    }
}
