// The payload of DUMP and RESTORE: one value in the format of Redis's RDB files, version 10 (rdb.c).
//
// Theory of operation
//
//   A payload consists of a type byte, the value, a two-byte version and an eight-byte CRC-64 of all of that, both little-endian.
//   Collections are written element by element, as Redis writes large ones, and strings are written uncompressed. The decoder
//   reads everything that Redis 4 to 7.0 writes except modules. That includes compressed strings, and small collections stored in
//   one string as a ziplist, a listpack or an intset.
//
//   A payload is untrusted: each length is checked against the remaining bytes, and no memory is reserved on the basis of a
//   declared length alone.

import Primitives

enum DumpPayload {
    static let version = 10
    static let footerBytes = 10

    enum Kind: UInt8 {
        case string = 0
        case list = 1
        case set = 2
        case hash = 4
        case sorted = 5
        case listZiplist = 10
        case setIntset = 11
        case sortedZiplist = 12
        case hashZiplist = 13
        case listQuicklist = 14
        case streamOld = 15
        case hashListpack = 16
        case sortedListpack = 17
        case listQuicklist2 = 18
        case stream = 19
    }

    // MARK: Writing

    static func encode(_ value: Value) -> ByteString {
        var out = DumpWriter()
        switch value {
        case .integer, .text, .raw:
            out.writeKind(.string)
            out.writeString(value.string ?? .empty)
        case .list(let list):
            out.writeKind(.list)
            out.writeLength(list.ring.count)
            for index in 0..<list.ring.count { out.writeString(list.ring[index]) }
        case .set(let set):
            out.writeKind(.set)
            out.writeLength(set.count)
            set.forEachMember { out.writeString($0) }
        case .hash(let hash):
            out.writeKind(.hash)
            out.writeLength(hash.table.count)
            for index in 0..<hash.table.count {
                out.writeString(hash.table[index].key)
                out.writeString(hash.table[index].value)
            }
        case .sorted(let sorted):
            out.writeKind(.sorted)
            out.writeLength(sorted.count)
            sorted.tree.forEach(in: 0..<sorted.count) { score, member in
                out.writeString(member)
                out.writeLittleEndian(score.bitPattern)
            }
        case .stream(let stream): out.writeStream(stream)
        }
        return appendingFooter(out)
    }

    private static func appendingFooter(_ out: consuming DumpWriter) -> ByteString {
        out.writeLittleEndian(UInt16(version))
        out.writeLittleEndian(CRC64.checksum(out.bytes[...]))
        return ByteString(out.bytes)
    }

    // MARK: FUNCTION DUMP: each library's code, preceded by a marker byte

    private static let libraryMark: UInt8 = 245

    static func encode(libraries: [ByteString]) -> ByteString {
        var out = DumpWriter()
        for code in libraries {
            out.bytes.append(libraryMark)
            out.writeString(code)
        }
        return appendingFooter(out)
    }

    static func decodeLibraries(_ payload: ByteString, limits: KeyspaceSettings) throws(MalformedPayload)
        -> [ByteString]
    {
        var reader = DumpReader(
            bytes: Array(payload.bytes.dropLast(footerBytes)), stringMaximum: limits.stringBytesMaximum)
        var codes: [ByteString] = []
        while let mark = try? reader.readByte() {
            guard mark == libraryMark, codes.count < Limits.stateLibrariesMaximum else {
                throw MalformedPayload()
            }
            codes.append(try reader.readString())
        }
        return codes
    }

    // MARK: Reading

    /// Returns whether the payload has a supported version and a correct checksum.
    static func hasValidFooter(_ payload: ByteString) -> Bool {
        let bytes = payload.bytes
        guard bytes.count >= footerBytes else { return false }
        let end = bytes.count - 8
        guard Int(bytes[end - 2]) | Int(bytes[end - 1]) << 8 <= version else { return false }
        let sum = bytes[end...].reversed().reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
        return CRC64.checksum(bytes[..<end]) == sum
    }

    struct MalformedPayload: Error {}

    static func decode(
        _ payload: ByteString, hash: SeededHash, limits: KeyspaceSettings
    ) throws(MalformedPayload) -> Value {
        var reader = DumpReader(
            bytes: Array(payload.bytes.dropLast(footerBytes)), stringMaximum: limits.stringBytesMaximum)
        guard let kind = Kind(rawValue: try reader.readByte()) else { throw MalformedPayload() }
        switch kind {
        case .string: return Value(string: try reader.readString())
        case .list, .listZiplist, .listQuicklist, .listQuicklist2:
            let list = ListObject()
            for element in try readElements(kind, &reader) { list.ring.append(element) }
            return .list(list)
        case .set, .setIntset:
            let set = SetObject(hash: hash)
            for member in try readElements(kind, &reader) {
                guard set.add(member, limits: limits) else { throw MalformedPayload() }
            }
            return .set(set)
        case .hash, .hashZiplist, .hashListpack:
            let object = HashObject(hash: hash)
            for (field, value) in try readPairs(kind, &reader) {
                guard object.set(field, value, limits: limits) else { throw MalformedPayload() }
            }
            return .hash(object)
        case .stream, .streamOld: return .stream(try reader.readStream(hasCounters: kind == .stream))
        case .sorted: return .sorted(try readSortedSet(&reader, hash, limits))
        case .sortedZiplist, .sortedListpack:
            let object = SortedSetObject(hash: hash)
            for (member, text) in try readPairs(kind, &reader) {
                guard let score = text.double, object.set(member, score, limits: limits) else {
                    throw MalformedPayload()
                }
            }
            return .sorted(object)
        }
    }

    private static func readSortedSet(
        _ reader: inout DumpReader, _ hash: SeededHash, _ limits: KeyspaceSettings
    ) throws(MalformedPayload) -> SortedSetObject {
        let object = SortedSetObject(hash: hash)
        for _ in 0..<(try reader.readCount()) {
            let member = try reader.readString()
            let score = Double(bitPattern: try reader.readLittleEndian(8))
            guard !score.isNaN, object.set(member, score, limits: limits) else { throw MalformedPayload() }
        }
        return object
    }

    private static func readPairs(
        _ kind: Kind, _ reader: inout DumpReader
    ) throws(MalformedPayload) -> [(ByteString, ByteString)] {
        let all = try readElements(kind, &reader)
        guard all.count % 2 == 0 else { throw MalformedPayload() }
        return stride(from: 0, to: all.count, by: 2).map { (all[$0], all[$0 + 1]) }
    }

    /// Reads a collection's elements in order. Throws if the collection is empty or malformed.
    private static func readElements(_ kind: Kind, _ reader: inout DumpReader) throws(MalformedPayload)
        -> [ByteString]
    {
        var all: [ByteString] = []
        switch kind {
        case .list, .set, .hash:
            let count = try reader.readCount()
            for _ in 0..<(kind == .hash ? count * 2 : count) { all.append(try reader.readString()) }
        case .listZiplist, .sortedZiplist, .hashZiplist:
            all = try RedisCompactEncodings.decodeZiplist(try reader.readString().bytes)
        case .sortedListpack, .hashListpack:
            all = try RedisCompactEncodings.decodeListpack(try reader.readString().bytes)
        case .setIntset: all = try RedisCompactEncodings.decodeIntset(try reader.readString().bytes)
        case .listQuicklist:
            for _ in 0..<(try reader.readCount()) {
                all += try RedisCompactEncodings.decodeZiplist(try reader.readString().bytes)
            }
        case .listQuicklist2:
            for _ in 0..<(try reader.readCount()) {
                let container = try reader.readCount()
                let node = try reader.readString()
                switch container {
                case 1: all.append(node)
                case 2: all += try RedisCompactEncodings.decodeListpack(node.bytes)
                default: throw MalformedPayload()
                }
            }
        case .string, .sorted, .stream, .streamOld: throw MalformedPayload()
        }
        if all.isEmpty { throw MalformedPayload() }
        return all
    }
}

struct DumpWriter {
    var bytes: [UInt8] = []

    mutating func writeKind(_ kind: DumpPayload.Kind) { bytes.append(kind.rawValue) }

    mutating func writeLittleEndian<Number: FixedWidthInteger>(_ number: Number) {
        for shift in stride(from: 0, to: Number.bitWidth, by: 8) {
            bytes.append(UInt8(truncatingIfNeeded: number >> Number(shift)))
        }
    }

    mutating func writeLength(_ count: Int) { writeNumber(UInt64(count)) }

    mutating func writeNumber(_ count: UInt64) {
        if count < 1 << 6 {
            bytes.append(UInt8(count))
        } else if count < 1 << 14 {
            bytes += [0x40 | UInt8(count >> 8), UInt8(count & 0xFF)]
        } else {
            let isShort = count <= UInt32.max
            bytes.append(isShort ? 0x80 : 0x81)
            for shift in stride(from: isShort ? 24 : 56, through: 0, by: -8) {
                bytes.append(UInt8(truncatingIfNeeded: count >> shift))
            }
        }
    }

    /// Writes a string. A string that is the decimal form of a 32-bit integer is encoded as that integer.
    mutating func writeString(_ string: ByteString) {
        if string.count <= 11, let number = string.integer {
            if let byte = Int8(exactly: number) {
                bytes.append(0xC0)
                return writeLittleEndian(byte)
            }
            if let short = Int16(exactly: number) {
                bytes.append(0xC1)
                return writeLittleEndian(short)
            }
            if let word = Int32(exactly: number) {
                bytes.append(0xC2)
                return writeLittleEndian(word)
            }
        }
        writeLength(string.count)
        bytes += string.bytes
    }
}

struct DumpReader {
    private let bytes: [UInt8]
    let stringMaximum: Int
    private var position = 0

    init(bytes: [UInt8], stringMaximum: Int) {
        self.bytes = bytes
        self.stringMaximum = stringMaximum
    }

    mutating func readByte() throws(DumpPayload.MalformedPayload) -> UInt8 {
        guard position < bytes.count else { throw DumpPayload.MalformedPayload() }
        position += 1
        return bytes[position - 1]
    }

    mutating func readLittleEndian(_ width: Int) throws(DumpPayload.MalformedPayload) -> UInt64 {
        var number: UInt64 = 0
        for shift in 0..<width { number |= UInt64(try readByte()) << UInt64(shift * 8) }
        return number
    }

    mutating func readBigEndian(_ width: Int) throws(DumpPayload.MalformedPayload) -> UInt64 {
        var number: UInt64 = 0
        for _ in 0..<width { number = number << 8 | UInt64(try readByte()) }
        return number
    }

    /// Reads an RDB length. If `isSpecial` is true, the number identifies a special string encoding instead.
    private mutating func readLength() throws(DumpPayload.MalformedPayload) -> (UInt64, isSpecial: Bool) {
        let first = try readByte()
        switch first >> 6 {
        case 0: return (UInt64(first), false)
        case 1: return (UInt64(first & 0x3F) << 8 | UInt64(try readByte()), false)
        case 3: return (UInt64(first & 0x3F), true)
        default:
            guard first == 0x80 || first == 0x81 else { throw DumpPayload.MalformedPayload() }
            return (try readBigEndian(first == 0x80 ? 4 : 8), false)
        }
    }

    mutating func readNumber() throws(DumpPayload.MalformedPayload) -> UInt64 {
        let (number, isSpecial) = try readLength()
        guard !isSpecial else { throw DumpPayload.MalformedPayload() }
        return number
    }

    /// Reads a count of items. Each item takes at least a byte, so a count above the number of remaining bytes is rejected.
    mutating func readCount() throws(DumpPayload.MalformedPayload) -> Int {
        let number = try readNumber()
        guard number <= UInt64(bytes.count - position) else { throw DumpPayload.MalformedPayload() }
        return Int(number)
    }

    private mutating func readBytes(_ count: UInt64) throws(DumpPayload.MalformedPayload) -> ArraySlice<UInt8>
    {
        guard count <= UInt64(bytes.count - position) else { throw DumpPayload.MalformedPayload() }
        position += Int(count)
        return bytes[position - Int(count)..<position]
    }

    mutating func readString() throws(DumpPayload.MalformedPayload) -> ByteString {
        let (number, isSpecial) = try readLength()
        guard isSpecial else { return ByteString(Array(try readBytes(number))) }
        switch number {
        case 0: return decimalText(Int64(Int8(truncatingIfNeeded: try readLittleEndian(1))))
        case 1: return decimalText(Int64(Int16(truncatingIfNeeded: try readLittleEndian(2))))
        case 2: return decimalText(Int64(Int32(truncatingIfNeeded: try readLittleEndian(4))))
        case 3:
            let packed = try readLength()
            let size = try readLength()
            guard !packed.isSpecial, !size.isSpecial, size.0 <= UInt64(stringMaximum) else {
                throw DumpPayload.MalformedPayload()
            }
            return ByteString(
                try RedisCompactEncodings.decompressLZF(Array(try readBytes(packed.0)), count: Int(size.0)))
        default: throw DumpPayload.MalformedPayload()
        }
    }

    private func decimalText(_ number: Int64) -> ByteString { ByteString(DecimalText.bytes(of: number)) }
}

/// The CRC-64 variant that Redis uses (Jones): polynomial 0xAD93D23594C935A9, reflected, without initial or final inversion.
enum CRC64 {
    private static let table: [UInt64] = (0..<256).map { byte in
        (0..<8).reduce(UInt64(byte)) { crc, _ in
            crc & 1 == 1 ? crc >> 1 ^ 0x95AC_9329_AC4B_C9B5 : crc >> 1
        }
    }

    static func checksum(_ bytes: ArraySlice<UInt8>) -> UInt64 {
        let table = table
        return bytes.reduce(UInt64(0)) { table[Int(UInt8(truncatingIfNeeded: $0) ^ $1)] ^ $0 >> 8 }
    }
}
