// A streaming JSON (RFC 8259) writer that builds no tree. Used for flow records and admin responses.

import Primitives

/// Writes one JSON value. Commas and colons are inserted automatically.
package struct JSONWriter: Sendable {
    /// The output, followed by unused room. Writing into that room costs much less than `Array.append`.
    private var storage: [UInt8] = []
    /// The number of bytes written.
    package private(set) var count: Int = 0
    /// Whether the next value follows another one in its object or array.
    private var needsComma = false

    package init() {}

    /// Creates a writer with reserved storage.
    ///
    /// - Parameter capacity: the expected output size in bytes.
    package init(capacity: Int) { storage = [UInt8](repeating: 0, count: capacity) }

    /// Appends a newline and starts a new top-level value, as in JSON Lines.
    package mutating func endLine() {
        append(UInt8(ascii: "\n"))
        needsComma = false
    }

    package var bytes: ArraySlice<UInt8> { storage[..<count] }

    package var text: String { String(decoding: bytes, as: UTF8.self) }

    // MARK: Objects and arrays

    package mutating func writeObject(_ body: (inout JSONWriter) -> Void) {
        writeDelimited(UInt8(ascii: "{"), UInt8(ascii: "}"), body)
    }

    package mutating func writeArray<T>(_ items: some Sequence<T>, _ body: (inout JSONWriter, T) -> Void) {
        writeDelimited(UInt8(ascii: "["), UInt8(ascii: "]")) { writer in
            for item in items { body(&writer, item) }
        }
    }

    private mutating func writeDelimited(
        _ opening: UInt8, _ closing: UInt8, _ body: (inout JSONWriter) -> Void
    ) {
        appendAfterCommaIfNeeded(maximumByteCount: 1) { text in
            text[0] = opening
            return 1
        }
        body(&self)
        append(closing)
        needsComma = true
    }

    // MARK: Members of an object

    package mutating func member(_ key: StaticString, _ value: String?) {
        writeKey(key)
        if let value { self.value(value) } else { writeNull() }
    }

    package mutating func member(_ key: StaticString, _ value: some BinaryInteger) {
        writeKey(key)
        self.value(value)
    }

    package mutating func member(_ key: StaticString, _ value: Bool) {
        writeKey(key)
        self.value(value)
    }

    package mutating func member(_ key: StaticString, _ body: (inout JSONWriter) -> Void) {
        writeKey(key)
        writeObject(body)
    }

    package mutating func member<T>(
        _ key: StaticString, array items: some Sequence<T>, _ body: (inout JSONWriter, T) -> Void
    ) {
        writeKey(key)
        writeArray(items, body)
    }

    /// Writes a member whose value is the bytes in lowercase hexadecimal, or null.
    package mutating func member(_ key: StaticString, hex: [UInt8]?) {
        writeKey(key)
        if let hex { value(hex: hex) } else { writeNull() }
    }

    package mutating func member(_ key: StaticString, _ time: WallTime) {
        writeKey(key)
        writeQuoted(maximumByteCount: WallTime.rfc3339ByteCount, time.writeRFC3339)
    }

    package mutating func member(_ key: StaticString, _ endpoint: Endpoint) {
        writeKey(key)
        writeQuoted(maximumByteCount: Endpoint.textBytesMaximum, endpoint.writeText)
    }

    package mutating func member(_ key: StaticString, strings: some Sequence<String>) {
        writeKey(key)
        writeArray(strings) { $0.value($1) }
    }

    /// Writes a member's key and the colon.
    ///
    /// - Parameter key: a key that needs no escaping.
    private mutating func writeKey(_ key: StaticString) {
        appendAfterCommaIfNeeded(maximumByteCount: key.utf8CodeUnitCount + 3) { text in
            let end = key.utf8CodeUnitCount &+ 1
            text.baseAddress?.successor().update(from: key.utf8Start, count: end &- 1)
            (text[0], text[end], text[end &+ 1]) = (
                JSONWriter.quotationMark, JSONWriter.quotationMark, UInt8(ascii: ":")
            )
            return end &+ 2
        }
    }

    // MARK: Values

    package mutating func value(_ text: String) {
        var text = text
        text.withUTF8 { text in
            guard JSONWriter.needsEscaping(text) else {
                return writeQuoted(maximumByteCount: text.count) { $0.update(fromContentsOf: text) }
            }
            let escaped: [UInt8] = text.flatMap(JSONWriter.escaped)
            writeQuoted(maximumByteCount: escaped.count) { $0.update(fromContentsOf: escaped) }
        }
    }

    package mutating func value(hex: [UInt8]) {
        writeQuoted(maximumByteCount: 2 * hex.count) { text in
            for index in hex.indices {
                (text[2 &* index], text[2 &* index &+ 1]) = (
                    Hex.digit(hex[index] >> 4), Hex.digit(hex[index] & 15)
                )
            }
            return 2 &* hex.count
        }
    }

    package mutating func value(_ number: some BinaryInteger) {
        writeLiteral(String(number))
    }

    /// Writes a `UInt64` member. This overload avoids generic code for the type of most numbers in a flow record.
    package mutating func member(_ key: StaticString, _ value: UInt64) {
        writeKey(key)
        appendAfterCommaIfNeeded(maximumByteCount: UInt64.digitsMaximum) {
            value.writeDecimalDigits(into: $0)
        }
        needsComma = true
    }

    package mutating func value(_ truth: Bool) {
        writeLiteral(truth ? "true" : "false")
    }

    package mutating func writeNull() {
        writeLiteral("null")
    }

    private mutating func writeLiteral(_ text: String) {
        var text = text
        text.withUTF8 { text in
            appendAfterCommaIfNeeded(maximumByteCount: text.count) { $0.update(fromContentsOf: text) }
        }
        needsComma = true
    }

    // MARK: Output

    /// Writes at most as many bytes as the buffer holds, and returns their number.
    private typealias Fill = (UnsafeMutableBufferPointer<UInt8>) -> Int

    private static var quotationMark: UInt8 { UInt8(ascii: "\"") }

    /// Appends a string whose bytes need no further escaping.
    @inline(__always)
    private mutating func writeQuoted(maximumByteCount limit: Int, _ fill: Fill) {
        appendAfterCommaIfNeeded(maximumByteCount: limit + 2) { text in
            let end: Int = 1 + fill(UnsafeMutableBufferPointer(rebasing: text[1..<limit + 1]))
            (text[0], text[end]) = (JSONWriter.quotationMark, JSONWriter.quotationMark)
            return end + 1
        }
        needsComma = true
    }

    @inline(__always)
    private mutating func appendAfterCommaIfNeeded(maximumByteCount limit: Int, _ fill: Fill) {
        let comma: Int = needsComma ? 1 : 0
        append(maximumByteCount: comma + limit) { text in
            if comma == 1 { text[0] = UInt8(ascii: ",") }
            return comma + fill(UnsafeMutableBufferPointer(rebasing: text[comma...]))
        }
        needsComma = false
    }

    private mutating func append(_ byte: UInt8) {
        append(maximumByteCount: 1) { text in
            text[0] = byte
            return 1
        }
    }

    @inline(__always)
    private mutating func append(maximumByteCount limit: Int, _ fill: Fill) {
        if storage.count - count < limit { grow(by: limit) }
        let room: Range<Int> = count..<count + limit
        count += storage.withUnsafeMutableBufferPointer {
            fill(UnsafeMutableBufferPointer(rebasing: $0[room]))
        }
    }

    @inline(never)
    private mutating func grow(by byteCount: Int) {
        storage += repeatElement(0, count: max(byteCount, storage.count, 256))
    }

    // MARK: Escaping

    /// Checks eight bytes at once, because almost no text needs escaping.
    private static func needsEscaping(_ text: UnsafeBufferPointer<UInt8>) -> Bool {
        guard text.count >= 8 else { return text.contains(where: needsEscaping) }
        let ones: UInt64 = 0x0101_0101_0101_0101
        /// Sets the high bit of at least one byte exactly if a byte of `word` is less than `limit`.
        func below(_ limit: UInt64, in word: UInt64) -> UInt64 { (word &- ones &* limit) & ~word }
        var found: UInt64 = 0
        for start in stride(from: 0, to: text.count, by: 8) {
            // The last word overlaps the previous word.
            let word: UInt64 = UnsafeRawBufferPointer(text).loadUnaligned(
                fromByteOffset: min(start, text.count &- 8), as: UInt64.self)
            found |= below(0x20, in: word) | below(1, in: word ^ (ones &* 0x7F))
            found |= below(1, in: word ^ (ones &* 0x22)) | below(1, in: word ^ (ones &* 0x5C))
        }
        return found & (ones &* 0x80) != 0
    }

    private static func needsEscaping(_ byte: UInt8) -> Bool {
        byte < 0x20 || byte == quotationMark || byte == UInt8(ascii: "\\") || byte == 0x7F
    }

    private static func escaped(_ byte: UInt8) -> [UInt8] {
        guard needsEscaping(byte) else { return [byte] }
        switch byte {
        case quotationMark, UInt8(ascii: "\\"): return [UInt8(ascii: "\\"), byte]
        case 0x0A: return Array("\\n".utf8)
        case 0x0D: return Array("\\r".utf8)
        case 0x09: return Array("\\t".utf8)
        default: return Array("\\u00".utf8) + [Hex.digit(byte >> 4), Hex.digit(byte & 15)]
        }
    }
}
