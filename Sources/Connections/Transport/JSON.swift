// A streaming JSON (RFC 8259) writer that builds no tree. Used for flow records and admin responses.

import Primitives

/// Writes one JSON value. Commas and colons are inserted automatically.
package struct JSONWriter: Sendable {
    package private(set) var bytes: [UInt8] = []
    /// Whether the next value follows another one in its object or array.
    private var needsComma = false

    package init() {}

    /// Creates a writer with reserved storage.
    ///
    /// - Parameter capacity: the expected output size in bytes.
    package init(capacity: Int) { bytes.reserveCapacity(capacity) }

    /// Appends a newline and starts a new top-level value, as in JSON Lines.
    package mutating func endLine() {
        bytes.append(UInt8(ascii: "\n"))
        needsComma = false
    }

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
        writeCommaIfNeeded()
        bytes.append(opening)
        needsComma = false
        body(&self)
        bytes.append(closing)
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
            (text + 1).update(from: key.utf8Start, count: end &- 1)
            (text[0], text[end], text[end &+ 1]) = (
                JSONWriter.quotationMark, JSONWriter.quotationMark, UInt8(ascii: ":")
            )
            return end &+ 2
        }
    }

    // MARK: Values

    package mutating func value(_ text: String) {
        writeCommaIfNeeded()
        writeQuoted(text)
        needsComma = true
    }

    package mutating func value(hex: [UInt8]) {
        appendAfterCommaIfNeeded(maximumByteCount: 2 * hex.count + 2) { text in
            var end = 1
            for byte in hex {
                (text[end], text[end &+ 1]) = (Hex.digit(byte >> 4), Hex.digit(byte & 15))
                end &+= 2
            }
            (text[0], text[end]) = (JSONWriter.quotationMark, JSONWriter.quotationMark)
            return end &+ 1
        }
        needsComma = true
    }

    package mutating func value(_ number: some BinaryInteger) {
        writeLiteral(String(number))
    }

    /// Writes a `UInt64` member. This overload avoids generic code for the type of most numbers in a flow record.
    package mutating func member(_ key: StaticString, _ value: UInt64) {
        writeKey(key)
        appendAfterCommaIfNeeded(maximumByteCount: UInt64.digitsMaximum) {
            value.writeDecimalDigits(into: UnsafeMutableBufferPointer(start: $0, count: UInt64.digitsMaximum))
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
        writeCommaIfNeeded()
        bytes += text.utf8
        needsComma = true
    }

    private static var quotationMark: UInt8 { UInt8(ascii: "\"") }

    /// Appends a comma if needed, followed by the output of `write`, in one step. `write` returns the number of bytes that it wrote.
    @inline(__always)
    private mutating func appendAfterCommaIfNeeded(
        maximumByteCount count: Int, _ write: (UnsafeMutablePointer<UInt8>) -> Int
    ) {
        withUnsafeTemporaryAllocation(of: UInt8.self, capacity: count + 1) { room in
            guard let start = room.baseAddress else { return }
            let comma = needsComma ? 1 : 0
            start[0] = UInt8(ascii: ",")
            bytes.append(contentsOf: UnsafeBufferPointer(start: start, count: comma &+ write(start + comma)))
        }
        needsComma = false
    }

    private mutating func writeCommaIfNeeded() {
        if needsComma { bytes.append(UInt8(ascii: ",")) }
        needsComma = false
    }

    private mutating func writeQuoted(_ text: String) {
        var text = text
        text.withUTF8 { writeQuoted($0) }
    }

    /// Appends `text` as a quoted JSON string. The text is first scanned for bytes that need escaping, because almost no text has any.
    private mutating func writeQuoted(_ text: UnsafeBufferPointer<UInt8>) {
        bytes.append(UInt8(ascii: "\""))
        defer { bytes.append(UInt8(ascii: "\"")) }
        // Scan without an early exit, so that the compiler can vectorize the loop.
        let found = text.reduce(UInt8(0)) { $0 | (JSONWriter.needsEscaping($1) ? 1 : 0) }
        guard found != 0 else { return bytes.append(contentsOf: text) }
        for byte in text { JSONWriter.needsEscaping(byte) ? writeEscaped(byte) : bytes.append(byte) }
    }

    private static func needsEscaping(_ byte: UInt8) -> Bool {
        byte < 0x20 || byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\") || byte == 0x7F
    }

    private mutating func writeEscaped(_ byte: UInt8) {
        bytes.append(UInt8(ascii: "\\"))
        switch byte {
        case UInt8(ascii: "\""), UInt8(ascii: "\\"): bytes.append(byte)
        case 0x0A: bytes.append(UInt8(ascii: "n"))
        case 0x0D: bytes.append(UInt8(ascii: "r"))
        case 0x09: bytes.append(UInt8(ascii: "t"))
        default: bytes += Array("u00".utf8) + [Hex.digit(byte >> 4), Hex.digit(byte & 15)]
        }
    }
}
