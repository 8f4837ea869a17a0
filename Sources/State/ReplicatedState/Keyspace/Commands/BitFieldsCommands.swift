// BITFIELD: treats parts of a string as integers of 1 to 64 bits at any bit offset (Redis's bitops.c).

extension Keyspace {
    private struct BitFieldOperation {
        enum Kind { case get, set, increase }
        enum OverflowMode { case wrap, saturate, fail }

        var kind: Kind
        var overflow: OverflowMode
        var position: Int
        var field: BitFieldType
        var number: Int64 = 0
    }

    mutating func executeBITFIELD(isReadOnly: Bool) throws(RedisError) {
        let (steps, last) = try parseBitFieldOperations()
        guard let last else {
            let string = try findStringForRead(arguments[1])?.bytes ?? []
            reply.writeArrayHeader(steps.count)
            for step in steps { reply.writeInteger(step.field.readValue(atBit: step.position, in: string)) }
            return
        }
        if isReadOnly { throw RedisError("BITFIELD_RO only supports the GET subcommand") }
        var answers: [Int64?] = []
        try modifyBitmap(throughBit: last) { bytes in
            var count = 0
            for step in steps {
                answers.append(Keyspace.applyBitFieldOperation(step, to: &bytes, changeCount: &count))
            }
            return count
        }
        reply.writeArrayHeader(answers.count)
        for answer in answers { if let answer { reply.writeInteger(answer) } else { reply.writeNull() } }
    }

    /// Parses the BITFIELD operations. Also returns the offset of the last bit that they write, or nil if they only read.
    private func parseBitFieldOperations() throws(RedisError) -> ([BitFieldOperation], last: Int?) {
        var steps: [BitFieldOperation] = []
        var overflow = BitFieldOperation.OverflowMode.wrap
        var last: Int?
        var position = 2
        while position < arguments.count {
            let word = arguments[position]
            let left = arguments.count - position - 1
            let kind: BitFieldOperation.Kind
            if word.equalsKeyword("get"), left >= 2 {
                kind = .get
            } else if word.equalsKeyword("set"), left >= 3 {
                kind = .set
            } else if word.equalsKeyword("incrby"), left >= 3 {
                kind = .increase
            } else if word.equalsKeyword("overflow"), left >= 1 {
                overflow = try self.parseOverflowMode(position + 1)
                position += 2
                continue
            } else {
                throw .syntax
            }
            guard let field = BitFieldType(arguments[position + 1]) else {
                throw RedisError(
                    "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 "
                        + "is.")
            }
            let offset = try parseBitOffset(at: position + 2, fieldWidth: Int64(field.width))
            var step = BitFieldOperation(kind: kind, overflow: overflow, position: offset, field: field)
            if kind != .get {
                last = max(last ?? 0, offset + field.width - 1)
                step.number = try integerArgument(position + 3)
            }
            steps.append(step)
            position += kind == .get ? 3 : 4
        }
        return (steps, last)
    }

    private func parseOverflowMode(_ index: Int) throws(RedisError) -> BitFieldOperation.OverflowMode {
        if arguments[index].equalsKeyword("wrap") { return .wrap }
        if arguments[index].equalsKeyword("sat") { return .saturate }
        if arguments[index].equalsKeyword("fail") { return .fail }
        throw RedisError("Invalid OVERFLOW type specified")
    }

    /// Runs one BITFIELD operation and returns its reply. Returns nil, changing nothing, if it overflows under OVERFLOW FAIL.
    private static func applyBitFieldOperation(
        _ step: BitFieldOperation, to bytes: inout [UInt8], changeCount count: inout Int
    ) -> Int64? {
        let old = step.field.readValue(atBit: step.position, in: bytes)
        guard step.kind != .get else { return old }
        let isSum = step.kind == .increase
        let base = isSum ? old : step.number
        let added = isSum ? step.number : 0
        var new = base &+ added
        if let isHigh = step.field.overflowIsAboveMaximum(base: base, adding: added) {
            switch step.overflow {
            case .fail: return nil
            case .wrap: new = step.field.truncatedToWidth(new)
            case .saturate: new = isHigh ? step.field.maximumValue : step.field.minimumValue
            }
        }
        step.field.writeValue(new, atBit: step.position, in: &bytes)
        if old != new { count += 1 }
        return isSum ? new : old
    }
}

/// The integer type of a BITFIELD operation, such as `i8` or `u63`.
struct BitFieldType {
    let isSigned: Bool
    /// The width in bits: 1 to 64 if signed, 1 to 63 if unsigned.
    let width: Int

    init?(_ word: ByteString) {
        switch word.bytes.first {
        case UInt8(ascii: "i"): isSigned = true
        case UInt8(ascii: "u"): isSigned = false
        default: return nil
        }
        guard let width = ByteString(Array(word.bytes.dropFirst())).integer, width >= 1,
            width <= (isSigned ? 64 : 63)
        else { return nil }
        self.width = Int(width)
    }

    var maximumValue: Int64 {
        Int64(truncatingIfNeeded: UInt64.max >> UInt64(64 - width + (isSigned ? 1 : 0)))
    }
    var minimumValue: Int64 { isSigned ? -maximumValue - 1 : 0 }

    /// Returns true if `base + added` exceeds the field's maximum, false if it is below the minimum, and nil if it fits. For an
    /// unsigned field, a negative `base` counts as exceeding the maximum.
    func overflowIsAboveMaximum(base: Int64, adding added: Int64) -> Bool? {
        guard isSigned else {
            let value = UInt64(bitPattern: base)
            let most = UInt64(maximumValue)
            let room = Int64(bitPattern: most &- value)
            if value > most || added > 0 && added > room { return true }
            return added < 0 && added < 0 &- base ? false : nil
        }
        // If `base` is outside the field's range, the subtraction for `room` can wrap around. As in Redis, the minimum integer
        // then counts as above the maximum.
        let room = maximumValue &- base
        if base > maximumValue || (width != 64 || base >= 0 && added > 0) && added > room { return true }
        let rest = minimumValue &- base
        if base < minimumValue || (width != 64 || base < 0 && added < 0) && added < rest { return false }
        return nil
    }

    /// Truncates `number` to the field's width, sign-extending the result if the field is signed.
    func truncatedToWidth(_ number: Int64) -> Int64 {
        let shift = Int64(64 - width)
        if isSigned { return (number << shift) >> shift }
        return Int64(truncatingIfNeeded: (UInt64(bitPattern: number) << UInt64(shift)) >> UInt64(shift))
    }

    /// Reads the field at bit offset `index`. Bits beyond the end of `bytes` read as zero.
    func readValue(atBit index: Int, in bytes: [UInt8]) -> Int64 {
        var number: UInt64 = 0
        for bit in index..<index + width {
            let byte = bit >> 3 < bytes.count ? bytes[bit >> 3] : 0
            number = number << 1 | UInt64(byte >> UInt8(7 - bit & 7) & 1)
        }
        return truncatedToWidth(Int64(bitPattern: number))
    }

    /// Writes `number` to the field at bit offset `position`. The field must fit within `bytes`.
    func writeValue(_ number: Int64, atBit position: Int, in bytes: inout [UInt8]) {
        for index in 0..<width {
            let bit = position + index
            let mask: UInt8 = 0x80 >> UInt8(bit & 7)
            if number >> Int64(width - 1 - index) & 1 == 1 {
                bytes[bit >> 3] |= mask
            } else {
                bytes[bit >> 3] &= ~mask
            }
        }
    }
}
