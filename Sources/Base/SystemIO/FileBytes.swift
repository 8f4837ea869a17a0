// Reads and writes whole files and streams. The functions that don't throw report failures in errno.

import Glibc

package enum FileBytes {
    /// Returns the file's contents, or nil if it can't be read or is longer than `limit` (EFBIG).
    package static func read(_ path: String, limit: Int = 1 << 20, followsLink: Bool = true) -> [UInt8]? {
        let file = open(path, O_RDONLY | O_CLOEXEC | (followsLink ? 0 : O_NOFOLLOW))
        guard file >= 0 else { return nil }
        defer { close(file) }
        guard let content = read(file, upTo: limit + 1) else { return nil }
        guard content.count > limit else { return content }
        errno = EFBIG
        return nil
    }

    /// Returns a file's text, or nil if the file can't be read, exceeds 1 MiB, or isn't UTF-8.
    package static func readText(_ path: String) -> String? {
        read(path).flatMap { String(validating: $0, as: UTF8.self) }
    }

    /// Reads until `limit` bytes or the end of the input. Returns nil on an error.
    package static func read(_ descriptor: Int32, upTo limit: Int) -> [UInt8]? {
        var content: [UInt8] = []
        var chunk = [UInt8](repeating: 0, count: min(max(0, limit), 16_384))
        while content.count < limit {
            let count = Glibc.read(descriptor, &chunk, min(chunk.count, limit - content.count))
            if count < 0, errno == EINTR { continue }
            guard count >= 0 else { return nil }
            if count == 0 { break }
            content += chunk[..<count]
        }
        return content
    }

    /// Returns the sorted names of a directory's entries, or an empty array if it can't be read.
    package static func entryNames(inDirectory path: String) -> [String] {
        guard let directory = opendir(path) else { return [] }
        defer { closedir(directory) }
        var names: [String] = []
        while let entry = readdir(directory) {
            let name = withUnsafeBytes(of: entry.pointee.d_name) { bytes in
                String(decoding: bytes.prefix { $0 != 0 }, as: UTF8.self)
            }
            if name != ".", name != ".." { names.append(name) }
        }
        return names.sorted()
    }

    /// Writes all bytes. Returns false if not all of them could be written.
    package static func write(_ bytes: [UInt8], to descriptor: Int32) -> Bool {
        var rest = bytes[...]
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes { Glibc.write(descriptor, $0.baseAddress, $0.count) }
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { return false }
            rest = rest.dropFirst(count)
        }
        return true
    }
}

extension FileBytes {
    /// Whether the path still leads to the file that the descriptor has open.
    package static func isSameFile(_ descriptor: Int32, as path: String) -> Bool {
        var (held, found) = (stat(), stat())
        return fstat(descriptor, &held) == 0 && stat(path, &found) == 0 && held.st_dev == found.st_dev
            && held.st_ino == found.st_ino
    }

    /// Whether a process holds an exclusive flock(2) on the file.
    package static func isLocked(_ path: String) -> Bool {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        defer { if file >= 0 { close(file) } }
        return file >= 0 && flock(file, LOCK_SH | LOCK_NB) < 0
    }
}
