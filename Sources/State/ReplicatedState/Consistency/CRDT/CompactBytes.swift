// The compact encoding of deltas, their gossip messages and snapshots. Most integers are base-128 varints, and byte strings are
// length-prefixed. Each integer or string has exactly one encoding, and the reader rejects any other.

package enum CompactDecodingError: Error, Equatable, Sendable {
    case truncated(at: Int)
    case notCanonical(at: Int)
    case unknown(what: String, value: UInt64)
    case tooLarge(what: String, count: UInt64)
}

struct CompactWriter {
    var bytes: [UInt8] = []

    mutating func writeByte(_ value: UInt8) { bytes.append(value) }

    /// Writes a base-128 varint: the lowest 7 bits first, with the top bit set if another byte follows.
    mutating func writeVarint(_ value: UInt64) {
        var rest = value
        while rest >= 0x80 {
            bytes.append(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        bytes.append(UInt8(truncatingIfNeeded: rest))
    }

    /// Writes a zigzag-encoded varint, so that small numbers of either sign are short.
    mutating func writeSignedVarint(_ value: Int64) {
        writeVarint(UInt64(bitPattern: value << 1 ^ value >> 63))
    }

    mutating func writeFixedUInt64(_ value: UInt64) {
        for shift in stride(from: UInt64(56), through: 0, by: -8) {
            bytes.append(UInt8(truncatingIfNeeded: value >> shift))
        }
    }

    mutating func writeString(_ value: ByteString) {
        writeVarint(UInt64(value.count))
        value.withUnsafeBytes { bytes.append(contentsOf: $0) }
    }
}

struct CompactReader {
    let bytes: [UInt8]
    var offset: Int
    let end: Int

    init(_ bytes: [UInt8], from offset: Int = 0) {
        self.bytes = bytes
        self.offset = offset
        end = bytes.count
    }

    var remaining: Int { end - offset }

    mutating func readByte() throws(CompactDecodingError) -> UInt8 {
        guard offset < end else { throw .truncated(at: offset) }
        defer { offset += 1 }
        return bytes[offset]
    }

    mutating func readVarint() throws(CompactDecodingError) -> UInt64 {
        let start = offset
        var value: UInt64 = 0
        var shift: UInt64 = 0
        while true {
            let next = try readByte()
            // The tenth byte may hold only the one remaining bit of a 64-bit value.
            guard shift < 63 || next <= 1 else { throw .notCanonical(at: start) }
            value |= UInt64(next & 0x7F) << shift
            if next & 0x80 == 0 {
                guard next != 0 || shift == 0 else { throw .notCanonical(at: start) }
                return value
            }
            shift += 7
        }
    }

    mutating func readSignedVarint() throws(CompactDecodingError) -> Int64 {
        let raw = try readVarint()
        return Int64(bitPattern: raw >> 1) ^ -Int64(bitPattern: raw & 1)
    }

    mutating func readFixedUInt64() throws(CompactDecodingError) -> UInt64 {
        guard remaining >= 8 else { throw .truncated(at: offset) }
        var value: UInt64 = 0
        for index in offset..<offset + 8 { value = value << 8 | UInt64(bytes[index]) }
        offset += 8
        return value
    }

    /// Reads the number of items that follow, and checks that the input can hold that many items of at least `least` bytes each.
    mutating func readItemCount(of what: String, minimumItemSize least: Int = 1) throws(CompactDecodingError)
        -> Int
    {
        let count = try readVarint()
        guard count <= UInt64(remaining / max(least, 1)) else { throw .tooLarge(what: what, count: count) }
        return Int(count)
    }

    mutating func readBytes(_ count: Int) throws(CompactDecodingError) -> [UInt8] {
        guard count >= 0, count <= remaining else { throw .truncated(at: offset) }
        defer { offset += count }
        return Array(bytes[offset..<offset + count])
    }

    mutating func readString() throws(CompactDecodingError) -> ByteString {
        let count = try readItemCount(of: "bytes")
        defer { offset += count }
        return bytes.withUnsafeBytes {
            ByteString(UnsafeRawBufferPointer(rebasing: $0[offset..<offset + count]))
        }
    }

    func requireEnd() throws(CompactDecodingError) {
        guard offset == end else { throw .notCanonical(at: offset) }
    }
}
