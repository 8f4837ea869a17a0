// Bencoding (BEP-3), the encoding of DHT messages.
//
// The writer sorts keys as required. The reader is lenient, since some nodes don't sort theirs.

package indirect enum Bencode: Hashable, Sendable {
    case integer(Int64)
    case bytes([UInt8])
    case list([Bencode])
    case dictionary([Pair])

    package struct Pair: Hashable, Sendable {
        let key: [UInt8]
        let value: Bencode
    }

    static func text(_ text: String) -> Bencode { .bytes(Array(text.utf8)) }

    static func dictionary(_ pairs: KeyValuePairs<String, Bencode?>) -> Bencode {
        .dictionary(pairs.compactMap { key, value in value.map { Pair(key: Array(key.utf8), value: $0) } })
    }

    /// Returns the dictionary's value for `key`, or nil if the key is missing or this value isn't a dictionary.
    subscript(key: String) -> Bencode? {
        guard case .dictionary(let pairs) = self else { return nil }
        return pairs.first { $0.key.elementsEqual(key.utf8) }?.value
    }

    var bytes: [UInt8]? { if case .bytes(let bytes) = self { bytes } else { nil } }
    var integer: Int64? { if case .integer(let number) = self { number } else { nil } }
    var list: [Bencode]? { if case .list(let items) = self { items } else { nil } }

    // MARK: Writing

    package func encoded() -> [UInt8] {
        var out: [UInt8] = []
        write(into: &out)
        return out
    }

    private func write(into out: inout [UInt8]) {
        switch self {
        case .integer(let number): out += Array("i\(number)e".utf8)
        case .bytes(let bytes): Bencode.write(bytes, into: &out)
        case .list(let items):
            out.append(UInt8(ascii: "l"))
            for item in items { item.write(into: &out) }
            out.append(UInt8(ascii: "e"))
        case .dictionary(let pairs):
            out.append(UInt8(ascii: "d"))
            for pair in pairs.sorted(by: { $0.key.lexicographicallyPrecedes($1.key) }) {
                Bencode.write(pair.key, into: &out)
                pair.value.write(into: &out)
            }
            out.append(UInt8(ascii: "e"))
        }
    }

    private static func write(_ bytes: [UInt8], into out: inout [UInt8]) {
        out += Array("\(bytes.count):".utf8)
        out += bytes
    }

    // MARK: Reading

    /// Decodes a value. Returns nil unless the bytes are exactly one value that is within the nesting limit for messages.
    package init?(_ bytes: [UInt8]) {
        var reader = BencodeReader(bytes: bytes)
        guard let value = reader.readValue(depth: 0), reader.offset == bytes.count else { return nil }
        self = value
    }
}

private struct BencodeReader {
    let bytes: [UInt8]
    var offset = 0

    mutating func readValue(depth: Int) -> Bencode? {
        guard depth <= DHTLimits.depthMaximum, offset < bytes.count else { return nil }
        switch bytes[offset] {
        case UInt8(ascii: "i"):
            offset += 1
            return readInteger(until: UInt8(ascii: "e")).map { .integer($0) }
        case UInt8(ascii: "l"):
            offset += 1
            var items: [Bencode] = []
            while !consumeEndMarker() {
                guard let item = readValue(depth: depth + 1) else { return nil }
                items.append(item)
            }
            return .list(items)
        case UInt8(ascii: "d"):
            offset += 1
            var pairs: [Bencode.Pair] = []
            while !consumeEndMarker() {
                guard let key = readByteString(), let value = readValue(depth: depth + 1) else { return nil }
                pairs.append(Bencode.Pair(key: key, value: value))
            }
            return .dictionary(pairs)
        default: return readByteString().map { .bytes($0) }
        }
    }

    private mutating func consumeEndMarker() -> Bool {
        guard offset < bytes.count, bytes[offset] == UInt8(ascii: "e") else { return false }
        offset += 1
        return true
    }

    private mutating func readByteString() -> [UInt8]? {
        guard let count = readInteger(until: UInt8(ascii: ":")), count >= 0, count <= bytes.count - offset
        else {
            return nil
        }
        defer { offset += Int(count) }
        return Array(bytes[offset..<offset + Int(count)])
    }

    private mutating func readInteger(until end: UInt8) -> Int64? {
        // Bound the search for the terminator, because a number has at most 19 digits and a sign.
        guard let stop = bytes[offset...].prefix(21).firstIndex(of: end) else { return nil }
        defer { offset = stop + 1 }
        return Int64(String(decoding: bytes[offset..<stop], as: UTF8.self))
    }
}
