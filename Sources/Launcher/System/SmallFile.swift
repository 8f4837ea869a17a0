// Whole files, read and written at once.

import Glibc
import SystemIO

enum SmallFile {
    /// The content, of at most `limit` bytes; nil with errno where it can't be read.
    static func read(_ path: String, limit: Int = 1 << 20) -> [UInt8]? {
        FileBytes.read(path, limit: limit)
    }

    static func text(_ path: String) -> String? {
        read(path).flatMap { String(validating: $0, as: UTF8.self) }
    }

    /// Writes into a file of /proc, which takes a value in one write(2).
    static func set(_ path: String, to value: String) -> Bool {
        let file = open(path, O_WRONLY | O_CLOEXEC)
        guard file >= 0 else { return false }
        defer { close(file) }
        let bytes = Array(value.utf8)
        return write(file, bytes, bytes.count) == bytes.count
    }

    /// Replaces a file of ours as a whole, for those who read it at any time.
    static func replace(_ path: String, _ content: [UInt8]) throws(LaunchFailure) {
        try make(path + ".new", content)
        try checked(rename(path + ".new", path), "can't write \(path)")
    }

    /// Makes or replaces a file of ours.
    static func make(_ path: String, _ content: [UInt8], mode: mode_t = 0o600) throws(LaunchFailure) {
        let file = try checked(
            open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, mode), "can't write \(path)")
        defer { close(file) }
        try checked(FileBytes.write(content, to: file) ? 0 : -1, "can't write \(path)") {
            $0 == ENOSPC || $0 == EDQUOT ? "make room on that disk" : ""
        }
    }
}
