// Parses client requests: RESP arrays of bulk strings, or inline commands.
//
// Theory of operation
//
//   Bytes are appended as they arrive, in pieces of any size. `next()` resumes where it stopped, and returns one request at a
//   time. Parsing takes linear time: the search for a line's end resumes where it left off, and a long argument is copied straight
//   into its own buffer. Memory grows with the bytes received, never with a declared length.
//
//   Errors and their order are those of Redis 7.0 (networking.c), apart from this parser's own limits on a request's size. After
//   an error, the connection is closed.

import Primitives

package struct RequestParser {
    package enum ParseResult: Equatable {
        /// The buffered input holds no complete request, so more is needed.
        case incomplete
        /// `arguments` holds a complete request. Empty requests (an empty line, `*0`) are skipped.
        case request
        /// A protocol error. The client receives this text, prefixed with `ERR Protocol error: `, and is then disconnected.
        case violation(String)
    }

    /// The maximum size of one argument, in bytes.
    package var bulkBytesMaximum: Int = Limits.stateBulkBytesMaximum
    /// The maximum total size of a request's arguments, in bytes. If `bulkBytesMaximum` is larger, that limit applies instead.
    package var requestBytesMaximum: Int = Limits.stateRequestBytesMaximum
    /// The maximum number of arguments in a request, which bounds their per-argument memory overhead.
    package var argumentsMaximum: Int = Limits.stateRequestBytesMaximum / Limits.stateArgumentBytes
    /// Whether the client has yet to authenticate, in which case it may send only small requests.
    package var isUnauthenticated = false

    /// The arguments of the parsed request. The caller must take them before calling `next()` again.
    package var arguments: ContiguousArray<ByteString> = []

    private var buffer: [UInt8] = []
    /// `position` is the offset of the next byte to read. `looked` is the offset that the search for a line ending has reached.
    private var position = 0
    private var looked = 0
    /// The number of arguments of the current request that remain to be read.
    private var missing = 0
    /// The length of the argument being read, or -1 if its length header comes next.
    private var length = -1
    private var requestBytes = 0
    /// The separate buffer of a long argument that is being read, including its trailing CR LF.
    private var long: [UInt8]?
    /// The command name of the last request. The next request usually has the same name, and then reuses this buffer.
    private var word = ByteString.empty

    package init() {}

    /// The number of received bytes that are unparsed or belong to an incomplete argument.
    package var pendingBytes: Int { buffer.count - position + (long?.count ?? 0) }

    /// Whether no part of a request has been read.
    var isBetweenRequests: Bool { missing == 0 && pendingBytes == 0 }

    package mutating func append(_ bytes: UnsafeRawBufferPointer) {
        var bytes = bytes[...]
        if long != nil, position == buffer.count {
            let taken = bytes.prefix(length + 2 - long!.count)
            long!.append(contentsOf: taken)
            bytes = bytes.dropFirst(taken.count)
        }
        guard !bytes.isEmpty else { return }
        if position == buffer.count {
            buffer.removeAll(keepingCapacity: buffer.capacity <= 1 << 17)
            position = 0
            looked = 0
        } else if position > 1 << 15, position >= buffer.count - position {
            // Compact the buffer. This moves no more bytes than were consumed since the last compaction, however many are waiting.
            buffer.removeSubrange(..<position)
            looked = max(looked - position, 0)
            position = 0
        }
        buffer.append(contentsOf: bytes)
    }

    /// Frees the memory that a long pipeline, or a request with many arguments, has left allocated.
    package mutating func releaseExcessCapacity() {
        if position == buffer.count, buffer.capacity > 1 << 17 {
            buffer = []
            position = 0
            looked = 0
        }
        if missing == 0, arguments.capacity > Limits.stateArgumentsKept { arguments = [] }
    }

    package mutating func next() -> ParseResult {
        // Move the buffer to a local variable, so that mutating methods can run while its bytes are borrowed. Parsing doesn't
        // modify it.
        var input: [UInt8] = []
        swap(&input, &buffer)
        defer { swap(&input, &buffer) }
        return input.withUnsafeBytes { bytes in
            while true {
                if missing == 0 {
                    guard position < bytes.count else { return .incomplete }
                    arguments.removeAll(keepingCapacity: true)
                    requestBytes = 0
                    if bytes[position] != UInt8(ascii: "*") {
                        if let step = readInlineCommand(bytes) { return step }
                        continue
                    }
                    if let step = readArgumentCount(bytes) { return step }
                    continue
                }
                if let step = readArguments(bytes) { return step }
            }
        }
    }

    // MARK: Arrays of bulk strings

    /// Parses a complete length line such as `$16`, with one to four digits and no leading zero. This fast path covers nearly all
    /// length lines. Returns nil if the line needs the general parser.
    @inline(__always)
    private static func parseLengthLineFastPath(
        _ bytes: UnsafeRawBufferPointer, at start: Int
    ) -> (number: Int, end: Int)? {
        let limit = min(bytes.count &- 1, start &+ 6)
        var index = start &+ 1
        guard index < limit, bytes[index] != 48 else { return nil }
        var number = 0
        while index < limit {
            let digit = bytes[index] &- 48
            guard digit < 10 else { break }
            number = number &* 10 &+ Int(digit)
            index &+= 1
        }
        guard number > 0, index < limit, bytes[index] == 13 else { return nil }
        return (number, index &+ 2)
    }

    private mutating func readArgumentCount(_ bytes: UnsafeRawBufferPointer) -> ParseResult? {
        if let (count, end) = RequestParser.parseLengthLineFastPath(bytes, at: position),
            count <= 10 || !isUnauthenticated
        {
            position = end
            looked = end
            missing = count
            return nil
        }
        guard let line = findLineEnd(bytes) else {
            return isLineTooLong(bytes) ? .violation("too big mbulk count string") : .incomplete
        }
        let text = UnsafeRawBufferPointer(rebasing: bytes[(position + 1)..<line])
        guard let count = DecimalText.parseInteger(text), count <= argumentsMaximum else {
            return .violation("invalid multibulk length")
        }
        if count > 10, isUnauthenticated { return .violation("unauthenticated multibulk length") }
        position = line + 2
        looked = position
        missing = max(Int(count), 0)
        return nil
    }

    private mutating func readArguments(_ bytes: UnsafeRawBufferPointer) -> ParseResult? {
        if length < 0 { readArgumentsFastPath(bytes) }
        while missing > 0 {
            if length < 0, let step = readArgumentLength(bytes) { return step }
            if long != nil {
                let taken = bytes[position...].prefix(length + 2 - long!.count)
                long!.append(contentsOf: taken)
                position += taken.count
                looked = position
                guard long!.count == length + 2 else { return .incomplete }
                long!.removeLast(2)
                arguments.append(ByteString(long!))
                long = nil
            } else {
                guard bytes.count - position >= length + 2 else { return .incomplete }
                let argument = UnsafeRawBufferPointer(rebasing: bytes[position..<(position + length)])
                arguments.append(arguments.isEmpty ? cachedCommandName(argument) : ByteString(argument))
                position += length + 2
                looked = position
            }
            length = -1
            missing -= 1
        }
        return .request
    }

    /// The fast path: reads arguments as long as they are short and complete.
    private mutating func readArgumentsFastPath(_ bytes: UnsafeRawBufferPointer) {
        var start = position
        var left = missing
        var total = requestBytes
        while left > 0, start < bytes.count, bytes[start] == UInt8(ascii: "$"),
            let (count, begin) = RequestParser.parseLengthLineFastPath(bytes, at: start),
            begin &+ count &+ 2 <= bytes.count, count <= bulkBytesMaximum,
            total &+ count <= requestBytesMaximum
        {
            let argument = UnsafeRawBufferPointer(rebasing: bytes[begin..<(begin &+ count)])
            arguments.append(arguments.isEmpty ? cachedCommandName(argument) : ByteString(argument))
            total &+= count
            start = begin &+ count &+ 2
            left &-= 1
        }
        guard left < missing else { return }
        position = start
        looked = start
        missing = left
        requestBytes = total
    }

    private mutating func cachedCommandName(_ argument: UnsafeRawBufferPointer) -> ByteString {
        if word.equals(argument) { return word }
        let found = ByteString(argument)
        // Cache only words short enough to be a command name.
        if argument.count <= 32 { word = found }
        return found
    }

    private mutating func readArgumentLength(_ bytes: UnsafeRawBufferPointer) -> ParseResult? {
        guard let line = findLineEnd(bytes) else {
            return isLineTooLong(bytes) ? .violation("too big bulk count string") : .incomplete
        }
        guard bytes[position] == UInt8(ascii: "$") else {
            return .violation("expected '$', got '\(Character(Unicode.Scalar(bytes[position])))'")
        }
        let text = UnsafeRawBufferPointer(rebasing: bytes[(position + 1)..<line])
        guard let count = DecimalText.parseInteger(text), count >= 0, count <= bulkBytesMaximum else {
            return .violation("invalid bulk length")
        }
        if count > 16_384, isUnauthenticated { return .violation("unauthenticated bulk length") }
        requestBytes += Int(count)
        guard requestBytes <= max(requestBytesMaximum, bulkBytesMaximum) else {
            return .violation("too big request")
        }
        position = line + 2
        looked = position
        length = Int(count)
        if length >= 32_768 { long = [] }
        return nil
    }

    /// Returns the offset of the CR that ends the line at `position`, or nil until the byte after it has arrived too.
    private mutating func findLineEnd(_ bytes: UnsafeRawBufferPointer) -> Int? {
        var index = max(looked, position)
        while index < bytes.count, bytes[index] != 13 { index += 1 }
        looked = index
        return index + 1 < bytes.count ? index : nil
    }

    private func isLineTooLong(_ bytes: UnsafeRawBufferPointer) -> Bool {
        looked == bytes.count && bytes.count - position > Limits.stateInlineBytesMaximum
    }

    // MARK: Inline commands

    private mutating func readInlineCommand(_ bytes: UnsafeRawBufferPointer) -> ParseResult? {
        var index = max(looked, position)
        while index < bytes.count, bytes[index] != 10 { index += 1 }
        looked = index
        guard index < bytes.count else {
            let isTooLong = bytes.count - position > Limits.stateInlineBytesMaximum
            return isTooLong ? .violation("too big inline request") : .incomplete
        }
        var end = index
        if end > position, bytes[end - 1] == 13 { end -= 1 }
        guard let words = InlineCommandSplitter.split(UnsafeRawBufferPointer(rebasing: bytes[position..<end]))
        else {
            return .violation("unbalanced quotes in request")
        }
        position = index + 1
        looked = position
        arguments.append(contentsOf: words)
        return words.isEmpty ? nil : .request
    }
}

/// Splits an inline command into words as Redis does (sds.c, sdssplitargs), with quotes, and escapes inside double quotes.
enum InlineCommandSplitter {
    /// Splits `line` into words. Returns nil if a quote isn't closed, or if a closing quote is followed by anything but a space.
    static func split(_ line: UnsafeRawBufferPointer) -> [ByteString]? {
        var words: [ByteString] = []
        var index = 0
        while true {
            while index < line.count, isSpace(line[index]) { index += 1 }
            // A zero byte ends the line, as in C.
            guard index < line.count, line[index] != 0 else { return words }
            guard let word = readWord(line, &index) else { return nil }
            words.append(ByteString(word))
        }
    }

    private static func readWord(_ line: UnsafeRawBufferPointer, _ index: inout Int) -> [UInt8]? {
        var word: [UInt8] = []
        while index < line.count, line[index] != 0, !isSpace(line[index]) {
            let byte = line[index]
            index += 1
            guard byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "'") else {
                word.append(byte)
                continue
            }
            guard readQuoted(line, &index, by: byte, into: &word) else { return nil }
            // A closing quote must be followed by a space or by the end of the line.
            return index == line.count || isSpace(line[index]) || line[index] == 0 ? word : nil
        }
        return word
    }

    /// Appends the text up to the closing quote to `word`. Returns false if the quote isn't closed.
    private static func readQuoted(
        _ line: UnsafeRawBufferPointer, _ index: inout Int, by quote: UInt8, into word: inout [UInt8]
    ) -> Bool {
        while index < line.count, line[index] != 0 {
            let byte = line[index]
            index += 1
            if byte == quote { return true }
            guard byte == UInt8(ascii: "\\"), index < line.count else {
                word.append(byte)
                continue
            }
            if quote == UInt8(ascii: "'") {
                if line[index] == quote {
                    word.append(quote)
                    index += 1
                } else {
                    word.append(byte)
                }
            } else {
                word.append(readEscape(line, &index))
            }
        }
        return false
    }

    private static func readEscape(_ line: UnsafeRawBufferPointer, _ index: inout Int) -> UInt8 {
        let byte = line[index]
        if byte == UInt8(ascii: "x"), index + 2 < line.count, let high = hexDigitValue(line[index + 1]),
            let low = hexDigitValue(line[index + 2])
        {
            index += 3
            return high << 4 | low
        }
        index += 1
        switch byte {
        case UInt8(ascii: "n"): return 10
        case UInt8(ascii: "r"): return 13
        case UInt8(ascii: "t"): return 9
        case UInt8(ascii: "b"): return 8
        case UInt8(ascii: "a"): return 7
        default: return byte
        }
    }

    private static func hexDigitValue(_ byte: UInt8) -> UInt8? {
        switch byte {
        case 48...57: byte - 48
        case 65...70: byte - 55
        case 97...102: byte - 87
        default: nil
        }
    }

    private static func isSpace(_ byte: UInt8) -> Bool { byte == 32 || byte >= 9 && byte <= 13 }
}
