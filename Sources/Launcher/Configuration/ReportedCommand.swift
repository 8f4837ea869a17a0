// The command as it is reported to the sidecar, the issuer and users. The program itself gets the words as they were given, of
// which the kernel allows more than a configuration may hold.

import Identity
import Primitives

extension Limits {
    /// A longer command is reported by its beginning and its hash.
    package static let toldCommandBytesMaximum = 32_768
    /// Bytes kept of a command that can't be reported as it is.
    package static let toldCommandBeginningBytes = 1_024
}

enum ReportedCommand {
    /// The words themselves, if they are text and fit into a configuration. Other commands get one more word, with the hash of
    /// all words: two commands are reported alike only if they are the same.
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
