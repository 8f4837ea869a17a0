// Follows the files to which sidecars append their flow records, including across file rotation.

import Glibc

/// Follows one records file like `tail -F`: reads appended lines, and switches to the new file after a rotation.
///
/// The sidecar closes and renames a full file before it opens the next one. So once the path refers to another file, the old file
/// is complete. The follower reads it to its end, and then reads the new file from its beginning.
package final class FlowRecordFileFollower {
    private let path: String
    private var descriptor: Int32
    /// The start of a line whose newline hasn't been read yet.
    private var partial: [UInt8] = []
    /// Whether the follower is discarding a line that is too long to be a record.
    private var isSkipping = false

    /// - Parameter fromEnd: whether to skip the file's existing contents.
    package init(path: String, fromEnd: Bool) {
        self.path = path
        descriptor = open(path, O_RDONLY | O_CLOEXEC)
        if fromEnd, descriptor >= 0 { lseek(descriptor, 0, SEEK_END) }
    }

    deinit { if descriptor >= 0 { close(descriptor) } }

    /// Returns the complete lines appended since the last call.
    package func readNewLines() -> [[UInt8]] {
        var lines: [[UInt8]] = []
        readAvailableLines(into: &lines)
        // Follow at most eight rotations per call, so that the loop ends even if the file keeps being rotated.
        for _ in 0..<8 where wasRotated {
            // Read lines appended between the last read and the rename.
            readAvailableLines(into: &lines)
            let next = open(path, O_RDONLY | O_CLOEXEC)
            guard next >= 0 else { break }
            if descriptor >= 0 { close(descriptor) }
            descriptor = next
            partial = []
            isSkipping = false
            readAvailableLines(into: &lines)
        }
        return lines
    }

    private var wasRotated: Bool {
        guard let now = FileIdentity(path: path) else { return false }
        return FileIdentity(descriptor: descriptor) != now
    }

    private func readAvailableLines(into lines: inout [[UInt8]]) {
        guard descriptor >= 0 else { return }
        var buffer = [UInt8](repeating: 0, count: 65_536)
        // Bound each call, in case the file grows as fast as it is read.
        var budget = 16 << 20
        while budget > 0 {
            let count = Glibc.read(descriptor, &buffer, buffer.count)
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { return }
            budget -= count
            var rest = buffer[..<count]
            while let newline = rest.firstIndex(of: UInt8(ascii: "\n")) {
                if !isSkipping { lines.append(partial + rest[..<newline]) }
                partial = []
                isSkipping = false
                rest = rest[(newline + 1)...]
            }
            if !isSkipping { partial += rest }
            if partial.count > FileLineScanner.lineBytesMaximum {
                partial = []
                isSkipping = true
            }
        }
    }
}
