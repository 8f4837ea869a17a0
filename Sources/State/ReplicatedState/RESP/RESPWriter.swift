/// Writes replies in RESP2 or RESP3 (redis.io/docs/reference/protocol-spec) into one growing buffer.
///
/// A method that takes a count (`writeArrayHeader`, `writeMapHeader`, …) writes only the header; the caller then writes the elements.
package struct RESPWriter {
    package var bytes: [UInt8] = []
    /// The RESP protocol version: 2 or 3.
    package var version: UInt8 = 2
    /// The buffer size from which bulk byte strings are dropped. `isTooLong` then marks the reply as unusable.
    var bytesMaximum = Int.max
    var isTooLong = false

    package init() {}

    var isRESP3: Bool { version == 3 }

    // MARK: Types that are the same in RESP2 and RESP3

    mutating func writeOK() { writeRaw("+OK\r\n") }

    mutating func writeSimpleString(_ text: String) {
        writeByte(UInt8(ascii: "+"))
        bytes.append(contentsOf: text.utf8)
        writeCRLF()
    }

    /// Writes an error. `text` must begin with its code, such as `ERR`. Line breaks become spaces, because they would end the reply.
    mutating func writeError(_ text: String) {
        writeByte(UInt8(ascii: "-"))
        for unit in text.utf8 { writeByte(unit == 13 || unit == 10 ? 32 : unit) }
        writeCRLF()
    }

    /// Writes an error from bytes that needn't be UTF-8. Line breaks become spaces.
    mutating func writeError(_ text: ByteString) {
        writeByte(UInt8(ascii: "-"))
        for unit in text.bytes { writeByte(unit == 13 || unit == 10 ? 32 : unit) }
        writeCRLF()
    }

    mutating func writeInteger(_ value: Int) { writeHeader(UInt8(ascii: ":"), value) }
    mutating func writeInteger(_ value: Int64) { writeHeader(UInt8(ascii: ":"), Int(value)) }

    mutating func writeBulk(_ value: ByteString) {
        value.withUnsafeBytes { writeBulk($0) }
    }

    mutating func writeBulk(_ value: UnsafeRawBufferPointer) {
        guard bytes.count < bytesMaximum else {
            isTooLong = true
            return
        }
        writeHeader(UInt8(ascii: "$"), value.count)
        bytes.append(contentsOf: value)
        writeCRLF()
    }

    mutating func writeBulk(_ text: String) {
        writeHeader(UInt8(ascii: "$"), text.utf8.count)
        bytes.append(contentsOf: text.utf8)
        writeCRLF()
    }

    mutating func writeBulk(integer value: Int64) {
        writeHeader(UInt8(ascii: "$"), DecimalText.characterCount(of: value))
        writeDecimal(Int(value))
        writeCRLF()
    }

    mutating func writeArrayHeader(_ count: Int) { writeHeader(UInt8(ascii: "*"), count) }

    mutating func writeEmptyArray() { writeRaw("*0\r\n") }

    // MARK: Types that differ between RESP2 and RESP3

    mutating func writeNull() { if isRESP3 { writeRaw("_\r\n") } else { writeRaw("$-1\r\n") } }
    mutating func writeNullArray() { if isRESP3 { writeRaw("_\r\n") } else { writeRaw("*-1\r\n") } }

    mutating func writeMapHeader(_ count: Int) {
        if isRESP3 {
            writeHeader(UInt8(ascii: "%"), count)
        } else {
            writeHeader(UInt8(ascii: "*"), count * 2)
        }
    }

    mutating func writeSetHeader(_ count: Int) {
        writeHeader(isRESP3 ? UInt8(ascii: "~") : UInt8(ascii: "*"), count)
    }
    mutating func writePushHeader(_ count: Int) {
        writeHeader(isRESP3 ? UInt8(ascii: ">") : UInt8(ascii: "*"), count)
    }

    mutating func writeBoolean(_ value: Bool) {
        if isRESP3 { writeRaw(value ? "#t\r\n" : "#f\r\n") } else { writeInteger(value ? 1 : 0) }
    }

    /// Writes a floating-point number: a double in RESP3, a bulk string in RESP2.
    mutating func writeDouble(_ value: Double) {
        let text = DecimalText.formatScore(value)
        if isRESP3 {
            writeByte(UInt8(ascii: ","))
            bytes.append(contentsOf: text)
            writeCRLF()
        } else {
            text.withUnsafeBytes { writeBulk($0) }
        }
    }

    /// Writes human-readable text: a verbatim string of format `txt` in RESP3, a bulk string in RESP2.
    mutating func writeVerbatim(_ text: [UInt8]) {
        guard isRESP3 else { return text.withUnsafeBytes { writeBulk($0) } }
        writeHeader(UInt8(ascii: "="), text.count + 4)
        writeRaw("txt:")
        bytes.append(contentsOf: text)
        writeCRLF()
    }

    // MARK: Low-level output

    @inline(__always)
    mutating func writeRaw(_ text: StaticString) {
        bytes.append(contentsOf: UnsafeBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount))
    }

    @inline(__always)
    private mutating func writeByte(_ value: UInt8) { bytes.append(value) }

    @inline(__always)
    private mutating func writeCRLF() {
        bytes.append(13)
        bytes.append(10)
    }

    private mutating func writeHeader(_ kind: UInt8, _ value: Int) {
        writeByte(kind)
        if value >= 0, value < 10 {
            writeByte(48 &+ UInt8(truncatingIfNeeded: value))
        } else {
            writeDecimal(value)
        }
        writeCRLF()
    }

    private mutating func writeDecimal(_ value: Int) { DecimalText.append(value, to: &bytes) }
}
