// The command as others are told of it: sidecar, issuer, and people who look. The program itself gets the words
// as they were given, of which the kernel allows more than a configuration may hold.

import Identity
import Primitives

extension Limits {
    /// A longer command is told by its beginning and its hash.
    package static let toldCommandBytesMaximum = 32_768
    /// How much of one that can't be told as it is.
    package static let toldCommandBeginningBytes = 1_024
}

enum ReportedCommand {
    /// The words themselves, where they are text and no more than a configuration has room for. Others have one more
    /// word, with the hash of all of them: two commands are told alike only where they are the same.
    static func of(_ words: [SystemText]) -> [String] {
        let size = words.reduce(0) { $0 + $1.bytes.count + 1 }
        let texts = words.compactMap(\.text)
        if size <= Limits.toldCommandBytesMaximum, texts.count == words.count { return texts }
        var told: [String] = []
        var room = Limits.toldCommandBeginningBytes
        for word in words where room > 0 {
            told.append(SystemText(Array(word.bytes.prefix(room))).description)
            room -= word.bytes.count + 1
        }
        let hash = SHA256.hash(words.flatMap { $0.bytes + [0] }).hex
        return told + ["(\(words.count) words of \(size) bytes, SHA-256 \(hash))"]
    }
}
