// Strings as bits: SETBIT, GETBIT, BITCOUNT, BITPOS, BITOP (bitops.c). Bit 0 is the highest of the first byte.

extension Keyspace {
    mutating func executeSETBIT() throws(RedisError) {
        let position = try parseBitOffset(at: 2)
        guard let bit = arguments[3].integer, bit == 0 || bit == 1 else {
            throw RedisError("bit is not an integer or out of range")
        }
        var old: UInt8 = 0
        try modifyBitmap(throughBit: position) { bytes in
            let mask = Keyspace.maskForBit(at: position)
            old = bytes[position >> 3] & mask == 0 ? 0 : 1
            if bit == 1 { bytes[position >> 3] |= mask } else { bytes[position >> 3] &= ~mask }
            return old == bit ? 0 : 1
        }
        reply.writeInteger(Int(old))
    }

    mutating func executeGETBIT() throws(RedisError) {
        let position = try parseBitOffset(at: 2)
        guard let string = try findStringForRead(arguments[1]), position >> 3 < string.count else {
            return reply.writeInteger(0)
        }
        reply.writeInteger(string[position >> 3] & Keyspace.maskForBit(at: position) == 0 ? 0 : 1)
    }

    private static func maskForBit(at index: Int) -> UInt8 { 0x80 >> UInt8(truncatingIfNeeded: index & 7) }

    /// Parses a bit offset. `width` is a field's width, for offsets of the form `#n`, which count fields.
    func parseBitOffset(at index: Int, fieldWidth width: Int64 = 0) throws(RedisError) -> Int {
        let refusal = RedisError("bit offset is not an integer or out of range")
        let isField = width > 0 && arguments[index].first == UInt8(ascii: "#")
        let word = isField ? ByteString(Array(arguments[index].bytes.dropFirst())) : arguments[index]
        guard var offset = word.integer else { throw refusal }
        if isField { offset = offset &* width }
        guard offset >= 0, offset >> 3 < settings.stringBytesMaximum else { throw refusal }
        return Int(offset)
    }

    /// Extends the string to include bit `last`, and applies `change`. Records a mutation if the string was extended or changed.
    ///
    /// - Parameter change: Modifies the bytes, and returns the number of changes.
    mutating func modifyBitmap(
        throughBit last: Int, using change: (inout [UInt8]) -> Int
    ) throws(RedisError) {
        let key = arguments[1]
        let existing = findItemIndex(key)
        if let existing, value(at: existing).kind != .string { throw .wrongType }
        let least = last >> 3 + 1
        guard let existing else {
            var bytes = [UInt8](repeating: 0, count: least)
            _ = change(&bytes)
            addItem(key, .raw(ByteString(bytes)))
            recordMutation(.editString(databaseQualifiedKey(key), ByteString(bytes)))
            return notifyKeyEvent(.string, "setbit", key)
        }
        var count = 0
        let whole = editString(at: existing, marksChanged: false) { bytes in
            if bytes.count < least {
                bytes.append(contentsOf: repeatElement(0, count: least - bytes.count))
                count += 1
            }
            count += change(&bytes)
        }
        guard count > 0 else { return }
        didModifyItem(at: existing)
        recordMutation(.editString(databaseQualifiedKey(key), whole))
        notifyKeyEvent(.string, "setbit", key)
    }

    // MARK: BITCOUNT, BITPOS

    mutating func executeBITCOUNT() throws(RedisError) {
        guard let string = try findStringForRead(arguments[1]) else { return reply.writeInteger(0) }
        guard arguments.count == 2 || arguments.count == 4 || arguments.count == 5 else { throw .syntax }
        var bits = 0..<string.count * 8
        if arguments.count > 2 {
            let start = try integerArgument(2)
            let end = try integerArgument(3)
            if start < 0, end < 0, start > end { return reply.writeInteger(0) }
            let isBits = arguments.count == 5 ? try parseUnitIsBits(atArgument: 4) : false
            bits = Keyspace.bitRange(start: start, end: end, byteCount: string.count, offsetsAreBits: isBits)
        }
        reply.writeInteger(Keyspace.countSetBits(in: bits, of: string.bytes))
    }

    private func parseUnitIsBits(atArgument index: Int) throws(RedisError) -> Bool {
        if arguments[index].equalsKeyword("bit") { return true }
        guard arguments[index].equalsKeyword("byte") else { throw .syntax }
        return false
    }

    /// Converts inclusive byte or bit offsets into a range of bits in a string of `count` bytes. Negative offsets count from the end.
    private static func bitRange(start: Int64, end: Int64, byteCount count: Int, offsetsAreBits areBits: Bool)
        -> Range<Int>
    {
        let unit = areBits ? 1 : 8
        let total = Int64(count * 8 / unit)
        let first = max(start < 0 ? start &+ total : start, 0)
        let last = min(max(end < 0 ? end &+ total : end, 0), total - 1)
        return first <= last ? Int(first) * unit..<(Int(last) + 1) * unit : 0..<0
    }

    private static func countSetBits(in bits: Range<Int>, of bytes: [UInt8]) -> Int {
        var sum = 0
        forEachByte(bits, of: bytes) { _, byte, _ in
            sum += byte.nonzeroBitCount
            return true
        }
        return sum
    }

    /// Calls `visit` with the index, value and mask of each byte that overlaps `bits`, until `visit` returns false. The mask
    /// selects the bits inside the range; the value's other bits are cleared.
    private static func forEachByte(
        _ bits: Range<Int>, of bytes: [UInt8], _ visit: (Int, UInt8, _ mask: UInt8) -> Bool
    ) {
        guard !bits.isEmpty else { return }
        let first = bits.lowerBound >> 3
        let last = (bits.upperBound - 1) >> 3
        for index in first...last {
            var mask: UInt8 = 0xFF
            if index == first { mask &= 0xFF >> UInt8(bits.lowerBound & 7) }
            if index == last { mask &= ~(0x7F >> UInt8((bits.upperBound - 1) & 7)) }
            if !visit(index, bytes[index] & mask, mask) { return }
        }
    }

    mutating func executeBITPOS() throws(RedisError) {
        let bit = try integerArgument(2)
        guard bit == 0 || bit == 1 else { throw RedisError("The bit argument must be 1 or 0.") }
        guard let string = try findStringForRead(arguments[1]) else {
            return reply.writeInteger(bit == 0 ? 0 : -1)
        }
        guard arguments.count <= 6 else { throw .syntax }
        var bits = 0..<string.count * 8
        if arguments.count > 3 {
            let start = try integerArgument(3)
            let isBits = arguments.count == 6 ? try parseUnitIsBits(atArgument: 5) : false
            let end = arguments.count > 4 ? try integerArgument(4) : -1
            bits = Keyspace.bitRange(start: start, end: end, byteCount: string.count, offsetsAreBits: isBits)
        }
        guard !bits.isEmpty else { return reply.writeInteger(-1) }
        var found: Int?
        Keyspace.forEachByte(bits, of: string.bytes) { index, byte, mask in
            let wanted = bit == 1 ? byte : ~byte & mask
            guard wanted != 0 else { return true }
            found = index * 8 + wanted.leadingZeroBitCount
            return false
        }
        // Unless the command has an end offset, the string is treated as followed by zero bits.
        let isOpen = bit == 0 && arguments.count < 5
        reply.writeInteger(found ?? (isOpen ? string.count * 8 : -1))
    }

    // MARK: BITOP

    mutating func executeBITOP() throws(RedisError) {
        enum Combination { case and, or, xor, not }
        let word = arguments[1]
        let combination: Combination
        if word.equalsKeyword("and") {
            combination = .and
        } else if word.equalsKeyword("or") {
            combination = .or
        } else if word.equalsKeyword("xor") {
            combination = .xor
        } else if word.equalsKeyword("not") {
            combination = .not
        } else {
            throw .syntax
        }
        if combination == .not, arguments.count != 4 {
            throw RedisError("BITOP NOT must be called with a single source key.")
        }
        var sources: [[UInt8]] = []
        for index in 3..<arguments.count {
            sources.append(try findStringForRead(arguments[index])?.bytes ?? [])
        }
        let length = sources.reduce(0) { max($0, $1.count) }
        var result = sources[0] + [UInt8](repeating: 0, count: length - sources[0].count)
        for source in sources.dropFirst() {
            switch combination {
            case .and:
                for index in source.indices { result[index] &= source[index] }
                for index in source.count..<length { result[index] = 0 }
            case .or: for index in source.indices { result[index] |= source[index] }
            case .xor: for index in source.indices { result[index] ^= source[index] }
            case .not: break
            }
        }
        if combination == .not { for index in result.indices { result[index] = ~result[index] } }
        if length > 0 {
            storeStringWithRawEncoding(ByteString(result), under: arguments[2])
        } else if deleteKey(arguments[2]) {
            notifyKeyEvent(.generic, "del", arguments[2])
        }
        reply.writeInteger(length)
    }

    /// Stores `bytes` like SET, but with the `raw` encoding even if they spell an integer.
    mutating func storeStringWithRawEncoding(_ bytes: ByteString, under key: ByteString) {
        let index = storeString(bytes, under: key, at: findItemIndex(key))
        replaceValue(at: index, .raw(bytes))
    }
}
