// Readers of Redis's compact encodings of small collections (listpack.c, ziplist.c, intset.c, lzf_d.c).

enum RedisCompactEncodings {
    typealias BadData = DumpPayload.MalformedPayload

    private static func readUnsigned(_ bytes: [UInt8], _ index: Int, _ width: Int) throws(BadData) -> UInt64 {
        guard index >= 0, index + width <= bytes.count else { throw BadData() }
        return (0..<width).reversed().reduce(0) { $0 << 8 | UInt64(bytes[index + $1]) }
    }

    /// Reads a signed little-endian integer of `width` bytes, and returns it as decimal text.
    private static func readSignedAsText(_ bytes: [UInt8], _ index: Int, _ width: Int) throws(BadData)
        -> ByteString
    {
        let shift = UInt64(64 - width * 8)
        let number = Int64(bitPattern: try readUnsigned(bytes, index, width) << shift) >> Int64(shift)
        return ByteString(DecimalText.bytes(of: number))
    }

    private static func slice(_ bytes: [UInt8], _ index: Int, _ count: Int) throws(BadData) -> ByteString {
        guard count >= 0, index <= bytes.count, count <= bytes.count - index else { throw BadData() }
        return ByteString(Array(bytes[index..<index + count]))
    }

    // MARK: Listpack

    /// Decodes a listpack: the total size (4 bytes), the element count (2 bytes; 65,535 means unknown), the elements, and 0xFF.
    static func decodeListpack(_ bytes: [UInt8]) throws(BadData) -> [ByteString] {
        guard bytes.count >= 7, try readUnsigned(bytes, 0, 4) == UInt64(bytes.count), bytes.last == 0xFF
        else {
            throw BadData()
        }
        var elements: [ByteString] = []
        var position = 6
        while position < bytes.count - 1 {
            let (element, width) = try decodeListpackElement(bytes, at: position)
            elements.append(element)
            // Also skip the length that follows each element for backward traversal, which has 7 bits per byte.
            position += width + listpackBackLengthSize(forElementSize: width)
        }
        let count = try readUnsigned(bytes, 4, 2)
        guard position == bytes.count - 1, count == 65_535 || count == UInt64(elements.count) else {
            throw BadData()
        }
        return elements
    }

    static func listpackBackLengthSize(forElementSize count: Int) -> Int {
        if count <= 127 { return 1 }
        if count < 16_383 { return 2 }
        if count < 2_097_151 { return 3 }
        return count < 268_435_455 ? 4 : 5
    }

    /// Decodes the listpack element at `index`, and returns it with its encoded size.
    private static func decodeListpackElement(
        _ bytes: [UInt8], at index: Int
    ) throws(BadData) -> (ByteString, Int) {
        let first = bytes[index]
        switch first {
        case 0..<0x80: return (ByteString(DecimalText.bytes(of: Int64(first))), 1)
        case 0x80..<0xC0:
            let count = Int(first & 0x3F)
            return (try slice(bytes, index + 1, count), 1 + count)
        case 0xC0..<0xE0:
            let number = Int64(first & 0x1F) << 8 | Int64(try readUnsigned(bytes, index + 1, 1))
            let signed = number >= 4096 ? number - 8192 : number
            return (ByteString(DecimalText.bytes(of: signed)), 2)
        case 0xE0..<0xF0:
            let count = Int(first & 0x0F) << 8 | Int(try readUnsigned(bytes, index + 1, 1))
            return (try slice(bytes, index + 2, count), 2 + count)
        case 0xF0:
            let count = Int(try readUnsigned(bytes, index + 1, 4))
            return (try slice(bytes, index + 5, count), 5 + count)
        case 0xF1: return (try readSignedAsText(bytes, index + 1, 2), 3)
        case 0xF2: return (try readSignedAsText(bytes, index + 1, 3), 4)
        case 0xF3: return (try readSignedAsText(bytes, index + 1, 4), 5)
        case 0xF4: return (try readSignedAsText(bytes, index + 1, 8), 9)
        default: throw BadData()
        }
    }

    // MARK: Ziplist

    /// Decodes a ziplist: the total size (4 bytes), the last element's offset (4 bytes), the count (2 bytes), the elements, and 0xFF.
    static func decodeZiplist(_ bytes: [UInt8]) throws(BadData) -> [ByteString] {
        guard bytes.count >= 11, try readUnsigned(bytes, 0, 4) == UInt64(bytes.count), bytes.last == 0xFF
        else {
            throw BadData()
        }
        var elements: [ByteString] = []
        var position = 10
        while position < bytes.count - 1 {
            // Skip the length of the previous element.
            position += bytes[position] == 0xFE ? 5 : 1
            guard position < bytes.count - 1 else { throw BadData() }
            let (element, width) = try decodeZiplistElement(bytes, at: position)
            elements.append(element)
            position += width
        }
        let count = try readUnsigned(bytes, 8, 2)
        guard position == bytes.count - 1, count == 65_535 || count == UInt64(elements.count) else {
            throw BadData()
        }
        return elements
    }

    private static func decodeZiplistElement(
        _ bytes: [UInt8], at index: Int
    ) throws(BadData) -> (ByteString, Int) {
        let first = bytes[index]
        switch first {
        case 0..<0x40: return (try slice(bytes, index + 1, Int(first)), 1 + Int(first))
        case 0x40..<0x80:
            let count = Int(first & 0x3F) << 8 | Int(try readUnsigned(bytes, index + 1, 1))
            return (try slice(bytes, index + 2, count), 2 + count)
        case 0x80:
            let count = Int(UInt32(try readUnsigned(bytes, index + 1, 4)).byteSwapped)
            return (try slice(bytes, index + 5, count), 5 + count)
        case 0xC0: return (try readSignedAsText(bytes, index + 1, 2), 3)
        case 0xD0: return (try readSignedAsText(bytes, index + 1, 4), 5)
        case 0xE0: return (try readSignedAsText(bytes, index + 1, 8), 9)
        case 0xF0: return (try readSignedAsText(bytes, index + 1, 3), 4)
        case 0xFE: return (try readSignedAsText(bytes, index + 1, 1), 2)
        case 0xF1...0xFD: return (ByteString(DecimalText.bytes(of: Int64(first & 0x0F) - 1)), 1)
        default: throw BadData()
        }
    }

    // MARK: Intset

    /// Decodes an intset: the width of each integer (4 bytes), their count (4 bytes), and the sorted integers.
    static func decodeIntset(_ bytes: [UInt8]) throws(BadData) -> [ByteString] {
        let width = try readUnsigned(bytes, 0, 4)
        let count = try readUnsigned(bytes, 4, 4)
        guard [2, 4, 8].contains(width), UInt64(bytes.count) == 8 + width * count else { throw BadData() }
        var elements: [ByteString] = []
        for index in 0..<Int(count) {
            elements.append(try readSignedAsText(bytes, 8 + index * Int(width), Int(width)))
        }
        return elements
    }

    // MARK: LZF

    /// Decompresses LZF data to `count` bytes. The data consists of literals, and of references that reach up to 8 KiB back.
    static func decompressLZF(_ bytes: [UInt8], count: Int) throws(BadData) -> [UInt8] {
        var out: [UInt8] = []
        var position = 0
        while position < bytes.count {
            let control = Int(bytes[position])
            position += 1
            if control < 32 {
                out += try slice(bytes, position, control + 1).bytes
                position += control + 1
                continue
            }
            var length = control >> 5
            if length == 7 {
                length += Int(try readUnsigned(bytes, position, 1))
                position += 1
            }
            let distance = ((control & 31) << 8 | Int(try readUnsigned(bytes, position, 1))) + 1
            position += 1
            guard distance <= out.count, out.count + length + 2 <= count else { throw BadData() }
            for _ in 0..<length + 2 { out.append(out[out.count - distance]) }
        }
        guard out.count == count else { throw BadData() }
        return out
    }
}
