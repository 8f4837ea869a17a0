// Finds where each HTTP/1 response ends, while its bytes are forwarded as they arrive.
//
// Clients accept many response headers that the llhttp parser rejects, such as a header with a space before its colon. This
// reader therefore parses only the status and the headers that determine the body's length or keep-alive. The reader rejects a
// response only if it isn't HTTP/1, its head is too large, or clients could disagree on where the response ends.

import Primitives

final class HTTP1ResponseReader {
    private enum State { case statusLine, fields, head, sized, chunked, untilClose, failed }

    private(set) var status: Int = 0
    /// The offset in the response head at which the status line ends.
    private(set) var statusLineEnd: Int = 0
    private(set) var isChunked: Bool = false
    /// A description of the syntax error after a `.malformed` event.
    private(set) var problem: String = ""

    private var state: State = .statusLine
    private var headByteCount: Int = 0
    /// The start of a line that continues in the next input.
    private var partialLine: [UInt8] = []
    private var isHTTP11: Bool = false
    private var length: UInt64?
    private var hasEncoding: Bool = false
    private var (saysClose, saysKeepAlive): (Bool, Bool) = (false, false)
    /// Whether the previous header was Content-Length or Transfer-Encoding, which must not continue on a folded line.
    private var isAfterFraming: Bool = false
    private var hasBody: Bool = true
    private lazy var chunks = HTTP1Reader(.chunkedBodies)

    private static let version: [UInt8] = Array("HTTP/1.".utf8)

    /// Whether the connection can be reused after this response. Valid from `.head` until the next response starts.
    var keepsAlive: Bool {
        (isHTTP11 || saysKeepAlive) && !saysClose && (!hasBody || isChunked || length != nil && !hasEncoding)
    }

    /// Whether a terminating chunk may follow although the status allows no body. Some programs send one, and some clients wait for it.
    var mayHaveLateChunk: Bool { isChunked && (status == 204 || status == 304) }

    /// Declares, after `.head`, that the response has no body regardless of its headers.
    func skipBody() { hasBody = false }

    /// Consumes input up to the next event. After `.head`, call this again even without new input. Errors are permanent.
    func read(_ input: inout UnsafeRawBufferPointer) -> HTTP1Reader.Event {
        switch state {
        case .failed: return .malformed
        case .statusLine, .fields: return readHead(&input)
        case .head:
            guard hasBody else { return finishResponse() }
            state = isChunked ? .chunked : hasEncoding || length == nil ? .untilClose : .sized
            return read(&input)
        case .sized:
            let count = Int(min(UInt64(input.count), length ?? 0))
            length? -= UInt64(count)
            input = UnsafeRawBufferPointer(rebasing: input[count...])
            return length == 0 ? finishResponse() : .needsInput
        case .chunked:
            let event: HTTP1Reader.Event = chunks.read(&input)
            return event == .end
                ? finishResponse()
                : event == .needsInput ? event : fail("its chunks are invalid: \(chunks.problem)")
        case .untilClose:
            input = UnsafeRawBufferPointer(rebasing: input[input.count...])
            return .needsInput
        }
    }

    private func finishResponse() -> HTTP1Reader.Event {
        (state, headByteCount) = (.statusLine, 0)
        return .end
    }

    private func fail(_ reason: String) -> HTTP1Reader.Event {
        (state, problem, partialLine) = (.failed, reason, [])
        return .malformed
    }

    // MARK: Parsing the head

    private func readHead(_ input: inout UnsafeRawBufferPointer) -> HTTP1Reader.Event {
        while !input.isEmpty {
            var end: Int = 0
            while end < input.count, input[end] != 0x0A { end += 1 }
            let isComplete: Bool = end < input.count
            let part = UnsafeRawBufferPointer(rebasing: input[..<end])
            let count: Int = isComplete ? end + 1 : end
            headByteCount += count
            guard headByteCount <= Limits.responseHeadBytesMaximum else {
                return fail("its headers exceed \(Limits.responseHeadBytesMaximum) bytes")
            }
            input = UnsafeRawBufferPointer(rebasing: input[count...])
            let event: HTTP1Reader.Event
            if isComplete, partialLine.isEmpty {
                event = readLine(part)
            } else {
                partialLine.append(contentsOf: part)
                // Reject an invalid status line without waiting for its end, because another protocol may never send a newline.
                guard isComplete || state == .statusLine && !mayBeStatusLine else { return .needsInput }
                event = exchange(&partialLine, with: []).withUnsafeBytes(readLine)
            }
            if event != .needsInput { return event }
        }
        return .needsInput
    }

    private var mayBeStatusLine: Bool {
        partialLine == [0x0D] || Self.version.starts(with: partialLine.prefix(Self.version.count))
    }

    private func readLine(_ whole: UnsafeRawBufferPointer) -> HTTP1Reader.Event {
        let line = UnsafeRawBufferPointer(rebasing: whole.dropLast(whole.last == 0x0D ? 1 : 0))
        guard state == .fields else { return line.isEmpty ? .needsInput : readStatusLine(line) }
        guard let first = line.first else {
            state = .head
            return .head
        }
        if first <= 0x20 {
            return isAfterFraming
                ? fail("Content-Length or Transfer-Encoding continues on another line") : .needsInput
        }
        isAfterFraming = false
        guard first | 0x20 == UInt8(ascii: "c") || first | 0x20 == UInt8(ascii: "t"),
            let colon = line.firstIndex(of: UInt8(ascii: ":"))
        else { return .needsInput }
        var nameEnd: Int = colon
        while line[nameEnd - 1] <= 0x20 { nameEnd -= 1 }
        return readField(line[..<nameEnd], line[(colon + 1)...], hasSpace: nameEnd < colon)
    }

    private func readStatusLine(_ line: UnsafeRawBufferPointer) -> HTTP1Reader.Event {
        let rest: Slice<UnsafeRawBufferPointer> = line.dropFirst(Self.version.count + 1)
        let code: Slice<UnsafeRawBufferPointer> = rest.drop { $0 <= 0x20 }.prefix { $0 > 0x20 }
        guard line.starts(with: Self.version), rest.first ?? 0xFF <= 0x20, code.count == 3,
            let number = Self.parseDecimal(code), number >= 100
        else {
            return fail(
                "it has no HTTP/1 status line; if the program uses another protocol, serve the port as tcp")
        }
        (state, status, statusLineEnd) = (.fields, Int(number), headByteCount)
        isHTTP11 = line[Self.version.count] != UInt8(ascii: "0")
        (length, hasEncoding, isChunked, isAfterFraming) = (nil, false, false, false)
        (saysClose, saysKeepAlive, hasBody) = (false, false, status >= 200 && status != 204 && status != 304)
        return .needsInput
    }

    private func readField(
        _ name: Slice<UnsafeRawBufferPointer>, _ value: Slice<UnsafeRawBufferPointer>, hasSpace: Bool
    ) -> HTTP1Reader.Event {
        if Self.equalsIgnoringCase(name, "connection") {
            Self.forEachToken(in: value) {
                saysClose = saysClose || Self.equalsIgnoringCase($0, "close")
                saysKeepAlive = saysKeepAlive || Self.equalsIgnoringCase($0, "keep-alive")
            }
            return .needsInput
        }
        let isLength: Bool = Self.equalsIgnoringCase(name, "content-length")
        guard isLength || Self.equalsIgnoringCase(name, "transfer-encoding") else { return .needsInput }
        guard !hasSpace else {
            return fail("Content-Length or Transfer-Encoding has a space before its colon")
        }
        isAfterFraming = true
        var (count, isValid): (Int, Bool) = (0, true)
        Self.forEachToken(in: value) { token in
            count += 1
            if isLength {
                let number: UInt64? = Self.parseDecimal(token)
                isValid = isValid && number != nil && number == length ?? number
                length = number
            } else {
                (hasEncoding, isChunked) = (
                    hasEncoding || !Self.equalsIgnoringCase(token, "identity"),
                    Self.equalsIgnoringCase(token, "chunked")
                )
            }
        }
        return !isLength || isValid && count > 0 ? .needsInput : fail("its Content-Length isn't one number")
    }

    private static func forEachToken(
        in value: Slice<UnsafeRawBufferPointer>, _ body: (Slice<UnsafeRawBufferPointer>) -> Void
    ) {
        var start: Int = value.startIndex
        for index in value.startIndex...value.endIndex
        where index == value.endIndex || value[index] <= 0x20 || value[index] == UInt8(ascii: ",") {
            if start < index { body(value[start..<index]) }
            start = index + 1
        }
    }

    private static func parseDecimal(_ digits: Slice<UnsafeRawBufferPointer>) -> UInt64? {
        guard digits.count <= 19, digits.allSatisfy({ (0x30...0x39).contains($0) }) else { return nil }
        return digits.reduce(0) { $0 * 10 + UInt64($1 - 0x30) }
    }

    /// Compares `text` case-insensitively with `word`, which must be lowercase.
    private static func equalsIgnoringCase(_ text: Slice<UnsafeRawBufferPointer>, _ word: StaticString)
        -> Bool
    {
        text.count == word.utf8CodeUnitCount
            && text.indices.allSatisfy { index in
                let byte: UInt8 = text[index]
                return ((0x41...0x5A).contains(byte) ? byte | 0x20 : byte)
                    == word.utf8Start[index - text.startIndex]
            }
    }
}
