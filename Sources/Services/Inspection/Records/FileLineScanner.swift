// Reads the lines of a file of any size through a single fixed-size buffer.

import Glibc

package enum FileLineScanner {
    package enum LineEnding {
        case newline
        /// The file ends without a newline, because the line is truncated or is still being written.
        case endOfFile
        /// The line is longer than the buffer. Only its beginning is delivered, and the rest is skipped.
        case tooLong
    }

    /// The maximum line length. A record is about a kilobyte, so a line longer than this isn't a record.
    static let lineBytesMaximum = 256 << 10

    /// Calls `body` with each line, without its newline, from the descriptor's position to the end of the file.
    ///
    /// - Returns: 0, or the errno of the failed read.
    static func forEachLine(
        in descriptor: Int32, _ body: (UnsafeRawBufferPointer, LineEnding) -> Void
    ) -> Int32 {
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: lineBytesMaximum, alignment: 16)
        defer { buffer.deallocate() }
        var filled = 0
        // Whether the remainder of an overlong line is being discarded.
        var isSkipping = false
        while true {
            let count = read(descriptor, buffer.baseAddress! + filled, buffer.count - filled)
            if count < 0 {
                if errno == EINTR { continue }
                return errno
            }
            filled += count
            var start = 0
            while let newline = indexOfNewline(buffer, start, filled) {
                if !isSkipping { body(UnsafeRawBufferPointer(rebasing: buffer[start..<newline]), .newline) }
                isSkipping = false
                start = newline + 1
            }
            let rest = UnsafeRawBufferPointer(rebasing: buffer[start..<filled])
            if count == 0 {
                if !rest.isEmpty, !isSkipping { body(rest, .endOfFile) }
                return 0
            }
            if start == 0, filled == buffer.count {
                if !isSkipping { body(rest, .tooLong) }
                isSkipping = true
                filled = 0
            } else {
                memmove(buffer.baseAddress!, buffer.baseAddress! + start, filled - start)
                filled -= start
            }
        }
    }

    private static func indexOfNewline(
        _ buffer: UnsafeMutableRawBufferPointer, _ start: Int, _ end: Int
    ) -> Int? {
        guard start < end, let base = buffer.baseAddress,
            let found = memchr(base + start, 10, end - start)
        else { return nil }
        return UnsafeRawPointer(found) - UnsafeRawPointer(base)
    }
}

extension UnsafeRawBufferPointer {
    /// Returns the offset of the first occurrence of `text` at or after `start`.
    package func index(of text: StaticString, from start: Int = 0) -> Int? {
        text.withUTF8Buffer { index(of: UnsafeRawBufferPointer($0), from: start) }
    }

    package func index(of wanted: UnsafeRawBufferPointer, from start: Int = 0) -> Int? {
        guard let base = baseAddress, let first = wanted.baseAddress, start >= 0 else { return nil }
        // Scan for the pattern's colon, because colons are rarer in JSON than quotation marks.
        let anchor = wanted.firstIndex(of: UInt8(ascii: ":")) ?? 0
        let last = count - wanted.count + anchor
        var position = start + anchor
        while position <= last, let hit = memchr(base + position, Int32(wanted[anchor]), last + 1 - position)
        {
            position = UnsafeRawPointer(hit) - base
            if memcmp(base + position - anchor, first, wanted.count) == 0 { return position - anchor }
            position += 1
        }
        return nil
    }
}
