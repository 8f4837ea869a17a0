// Canonical CBOR: the encoding of mesh's certificates, announcements and most other structured messages.
//
// Theory of operation
//
//   RFC 8949 allows several encodings of a value; section 4.2.1 ("core deterministic encoding") picks one. The encoder writes
//   only that one and the decoder rejects all others, so that bytes and values correspond one to one: a hash of the bytes is a
//   hash of the value, and a signature can't be moved between two encodings of one certificate.
//
//   The decoder rejects: lengths that aren't in their shortest form, indefinite lengths, map keys that are unsorted or repeated,
//   text that isn't UTF-8, tags, floats, simple values other than false, true and null, bytes after the value, and nesting deeper
//   than `Limits.cborDepthMaximum`.

/// A CBOR data item (RFC 8949 §3), without floats and tags, which mesh doesn't use.
package indirect enum CBOR: Hashable, Sendable {
    case unsigned(UInt64)
    /// A negative integer. The associated value n represents −1 − n.
    case negative(UInt64)
    case bytes([UInt8])
    case text(String)
    case array([CBOR])
    case map([Pair])
    case bool(Bool)
    case null

    package struct Pair: Hashable, Sendable {
        package var key: CBOR
        package var value: CBOR

        package init(_ key: CBOR, _ value: CBOR) {
            self.key = key
            self.value = value
        }
    }
}

package enum CBORError: Error, Equatable, Sendable {
    case truncated(at: Int)
    case notCanonical(at: Int)
    case unsupported(at: Int)
    case tooDeep(at: Int)
    case trailingBytes(at: Int)
    /// The item is well-formed CBOR, but isn't valid for this field of the structure.
    case unexpected(field: String)
}

// MARK: - Writing

extension CBOR {
    /// The canonical encoding. Maps are sorted by the bytes of their encoded keys.
    package func encoded() -> [UInt8] {
        var out: [UInt8] = []
        encode(into: &out)
        return out
    }

    func encode(into out: inout [UInt8]) {
        switch self {
        case .unsigned(let value): CBOR.appendHead(0, value, &out)
        case .negative(let value): CBOR.appendHead(1, value, &out)
        case .bytes(let bytes):
            CBOR.appendHead(2, UInt64(bytes.count), &out)
            out += bytes
        case .text(let text):
            let utf8 = Array(text.utf8)
            CBOR.appendHead(3, UInt64(utf8.count), &out)
            out += utf8
        case .array(let items):
            CBOR.appendHead(4, UInt64(items.count), &out)
            for item in items { item.encode(into: &out) }
        case .map(let pairs):
            CBOR.appendHead(5, UInt64(pairs.count), &out)
            // Sort unsigned keys numerically. That gives the same order as sorting their encodings, and saves one allocation per field.
            let numbers: [UInt64] = pairs.compactMap { $0.key.asUnsigned }
            if numbers.count == pairs.count {
                for index in numbers.indices.sorted(by: { numbers[$0] < numbers[$1] }) {
                    CBOR.appendHead(0, numbers[index], &out)
                    pairs[index].value.encode(into: &out)
                }
                return
            }
            let encoded = pairs.map { (key: $0.key.encoded(), value: $0.value) }
            for pair in encoded.sorted(by: { $0.key.lexicographicallyPrecedes($1.key) }) {
                out += pair.key
                pair.value.encode(into: &out)
            }
        case .bool(let flag): out.append(flag ? 0xF5 : 0xF4)
        case .null: out.append(0xF6)
        }
    }

    private static func appendHead(_ major: UInt8, _ value: UInt64, _ out: inout [UInt8]) {
        let top = major << 5
        switch value {
        case 0..<24: out.append(top | UInt8(value))
        case 24...0xFF:
            out.append(top | 24)
            out.append(UInt8(value))
        case 0x100...0xFFFF:
            out.append(top | 25)
            appendBigEndian(value, byteCount: 2, &out)
        case 0x1_0000...0xFFFF_FFFF:
            out.append(top | 26)
            appendBigEndian(value, byteCount: 4, &out)
        default:
            out.append(top | 27)
            appendBigEndian(value, byteCount: 8, &out)
        }
    }

    private static func appendBigEndian(_ value: UInt64, byteCount: Int, _ out: inout [UInt8]) {
        for shift in stride(from: (byteCount - 1) * 8, through: 0, by: -8) {
            out.append(UInt8(truncatingIfNeeded: value >> UInt64(shift)))
        }
    }
}

// MARK: - Reading

extension CBOR {
    /// Reads exactly one item that fills `bytes`, in its canonical encoding.
    package init(canonical bytes: [UInt8]) throws(CBORError) {
        var reader = CBORReader(bytes: bytes)
        self = try reader.readItem(depth: 0)
        guard reader.offset == bytes.count else { throw .trailingBytes(at: reader.offset) }
    }
}

private struct CBORReader {
    let bytes: [UInt8]
    var offset = 0

    mutating func readItem(depth: Int) throws(CBORError) -> CBOR {
        guard depth <= Limits.cborDepthMaximum else { throw .tooDeep(at: offset) }
        let start = offset
        let first = try readByte()
        if first >> 5 == 7 { return try decodeSimpleValue(first, at: start) }
        let value = try readArgument(first & 0x1F, at: start)
        switch first >> 5 {
        case 0: return .unsigned(value)
        case 1: return .negative(value)
        case 2: return .bytes(Array(try readBytes(value)))
        case 3:
            guard let text = String(validating: try readBytes(value), as: UTF8.self) else {
                throw .notCanonical(at: start)
            }
            return .text(text)
        case 4: return .array(try readArray(count: value, depth: depth))
        case 5: return .map(try readMap(count: value, depth: depth))
        default: throw .unsupported(at: start)
        }
    }

    private func decodeSimpleValue(_ first: UInt8, at start: Int) throws(CBORError) -> CBOR {
        switch first {
        case 0xF4: return .bool(false)
        case 0xF5: return .bool(true)
        case 0xF6: return .null
        default: throw .unsupported(at: start)
        }
    }

    private mutating func readArray(count: UInt64, depth: Int) throws(CBORError) -> [CBOR] {
        // Each item needs at least one byte, so a count above the number of remaining bytes is invalid.
        guard count <= UInt64(bytes.count - offset) else { throw .truncated(at: offset) }
        var items: [CBOR] = []
        items.reserveCapacity(Int(count))
        for _ in 0..<count { items.append(try readItem(depth: depth + 1)) }
        return items
    }

    private mutating func readMap(count: UInt64, depth: Int) throws(CBORError) -> [CBOR.Pair] {
        guard count <= UInt64(bytes.count - offset) / 2 else { throw .truncated(at: offset) }
        var pairs: [CBOR.Pair] = []
        pairs.reserveCapacity(Int(count))
        var previous: ArraySlice<UInt8>?
        for _ in 0..<count {
            let start = offset
            let key = try readItem(depth: depth + 1)
            let encoded = bytes[start..<offset]
            if let previous, !previous.lexicographicallyPrecedes(encoded) {
                throw .notCanonical(at: start)
            }
            previous = encoded
            pairs.append(CBOR.Pair(key, try readItem(depth: depth + 1)))
        }
        return pairs
    }

    private mutating func readByte() throws(CBORError) -> UInt8 {
        guard offset < bytes.count else { throw .truncated(at: offset) }
        defer { offset += 1 }
        return bytes[offset]
    }

    private mutating func readBytes(_ count: UInt64) throws(CBORError) -> ArraySlice<UInt8> {
        guard count <= UInt64(bytes.count - offset) else { throw .truncated(at: offset) }
        defer { offset += Int(count) }
        return bytes[offset..<offset + Int(count)]
    }

    /// Reads the integer argument of an item's head. Throws if it isn't in its shortest encoding.
    private mutating func readArgument(_ info: UInt8, at start: Int) throws(CBORError) -> UInt64 {
        let byteCount: Int
        let least: UInt64
        switch info {
        case 0..<24: return UInt64(info)
        case 24:
            byteCount = 1
            least = 24
        case 25:
            byteCount = 2
            least = 0x100
        case 26:
            byteCount = 4
            least = 0x1_0000
        case 27:
            byteCount = 8
            least = 0x1_0000_0000
        default: throw .unsupported(at: start)
        }
        var value: UInt64 = 0
        for byte in try readBytes(UInt64(byteCount)) { value = value << 8 | UInt64(byte) }
        guard value >= least else { throw .notCanonical(at: start) }
        return value
    }
}
