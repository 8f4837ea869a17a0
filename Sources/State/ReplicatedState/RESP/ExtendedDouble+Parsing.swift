// Reads an `ExtendedDouble` as C's `strtold` does on x86-64, correctly rounded.

import Primitives

extension ExtendedDouble {
    /// Parses a number or an infinity. Returns nil for malformed text, white space, NaN or a value out of range.
    init?(_ bytes: ByteString) {
        let value: ExtendedDouble? = bytes.withUnsafeBytes { raw in
            guard let text = DecimalText.textIfPossiblyNumeric(raw),
                let value = ExtendedDouble.parse(text.lowercased())
            else {
                return nil
            }
            guard !value.isFinite || value.significand == 0 else { return value }
            return DecimalText.spellsInfinityOrZero(raw, checksInfinity: !value.isFinite) ? value : nil
        }
        guard let value else { return nil }
        self = value
    }

    private static func parse(_ text: String) -> ExtendedDouble? {
        var rest: ArraySlice<UInt8> = ArraySlice(text.utf8)
        let isNegative: Bool = consumeSignIsNegative(from: &rest)
        if rest.elementsEqual("inf".utf8) || rest.elementsEqual("infinity".utf8) {
            return .infinity(isNegative: isNegative)
        }
        let isHexadecimal: Bool = rest.starts(with: "0x".utf8)
        if isHexadecimal { rest.removeFirst(2) }
        let radix: UInt64 = isHexadecimal ? 16 : 10
        var number = BigUnsignedInteger()
        var (digits, point): (Int, Int?) = (0, nil)
        while let byte = rest.first {
            if byte == UInt8(ascii: "."), point == nil {
                point = digits
            } else if let digit = value(ofDigit: byte), digit < radix {
                number.multiply(by: radix, adding: digit)
                digits += 1
            } else {
                break
            }
            rest.removeFirst()
        }
        guard digits > 0, let power = parseExponent(in: rest, after: isHexadecimal ? "p" : "e") else {
            return nil
        }
        let fraction: Int = digits - (point ?? digits)
        guard !isHexadecimal else {
            return number.toExtendedDouble(powerOfTwo: power - 4 * fraction, isNegative: isNegative)
        }
        // Clamp the exponent: beyond these powers of ten, any input of the allowed length is zero or infinite.
        let tens: Int = min(max(power - fraction, -5_500), 5_000)
        return number.toExtendedDouble(powerOfTen: tens, isNegative: isNegative)
    }

    private static func consumeSignIsNegative(from rest: inout ArraySlice<UInt8>) -> Bool {
        guard let sign = rest.first, "+-".utf8.contains(sign) else { return false }
        rest.removeFirst()
        return sign == UInt8(ascii: "-")
    }

    private static func value(ofDigit byte: UInt8) -> UInt64? {
        switch byte {
        case UInt8(ascii: "0")...UInt8(ascii: "9"): UInt64(byte - UInt8(ascii: "0"))
        case UInt8(ascii: "a")...UInt8(ascii: "f"): UInt64(byte - UInt8(ascii: "a")) + 10
        default: nil
        }
    }

    /// Parses an exponent introduced by `letter`. Returns 0 if `text` is empty, and nil if it is malformed.
    private static func parseExponent(in text: ArraySlice<UInt8>, after letter: Unicode.Scalar) -> Int? {
        guard let first = text.first else { return 0 }
        var rest: ArraySlice<UInt8> = text.dropFirst()
        let isNegative: Bool = consumeSignIsNegative(from: &rest)
        guard first == UInt8(ascii: letter), !rest.isEmpty else { return nil }
        var power: Int = 0
        for byte in rest {
            guard let digit = value(ofDigit: byte), digit < 10 else { return nil }
            power = min(power * 10 + Int(digit), 1_000_000)
        }
        return isNegative ? -power : power
    }
}

/// An arbitrary-precision unsigned integer.
private struct BigUnsignedInteger {
    /// The 64-bit limbs, least significant first. The last is never zero.
    private var limbs: [UInt64] = []
    /// Whether a division has left a remainder.
    private var isInexact: Bool = false

    /// The exponent of the largest power of five that fits in a 64-bit limb.
    private static let fivesAtOnce: Int = 27

    mutating func multiply(by factor: UInt64, adding addend: UInt64 = 0) {
        var carry: UInt64 = addend
        for index in limbs.indices {
            let product: UInt128 = UInt128(limbs[index]) * UInt128(factor) + UInt128(carry)
            (limbs[index], carry) = (UInt64(truncatingIfNeeded: product), UInt64(product >> 64))
        }
        if carry != 0 { limbs.append(carry) }
    }

    private mutating func divide(by divisor: UInt64) {
        var remainder: UInt64 = 0
        for index in limbs.indices.reversed() {
            (limbs[index], remainder) = divisor.dividingFullWidth((high: remainder, low: limbs[index]))
        }
        if limbs.last == 0 { limbs.removeLast() }
        if remainder != 0 { isInexact = true }
    }

    /// Returns this number × 10^tens, rounded to an `ExtendedDouble`.
    func toExtendedDouble(powerOfTen tens: Int, isNegative: Bool) -> ExtendedDouble {
        guard !limbs.isEmpty else { return toExtendedDouble(powerOfTwo: 0, isNegative: isNegative) }
        var number: BigUnsignedInteger = self
        // Add low-order limbs for precision: each division removes less than a limb, and more than two limbs must remain.
        let added: Int = tens < 0 ? -tens / BigUnsignedInteger.fivesAtOnce + 3 : 0
        number.limbs.insert(contentsOf: repeatElement(0, count: added), at: 0)
        for left in stride(from: abs(tens), to: 0, by: -BigUnsignedInteger.fivesAtOnce) {
            let fives: UInt64 = (0..<min(left, BigUnsignedInteger.fivesAtOnce)).reduce(1) { product, _ in
                product * 5
            }
            if tens < 0 { number.divide(by: fives) } else { number.multiply(by: fives) }
        }
        return number.toExtendedDouble(powerOfTwo: tens - 64 * added, isNegative: isNegative)
    }

    /// Returns this number × 2^exponent, rounded to an `ExtendedDouble`.
    func toExtendedDouble(powerOfTwo exponent: Int, isNegative: Bool) -> ExtendedDouble {
        let padded: [UInt64] = [0, 0, 0] + limbs
        let (count, shift): (Int, Int) = (padded.count, limbs.last?.leadingZeroBitCount ?? 0)
        let third: UInt64 = padded[count - 3]
        let top: UInt128 =
            (UInt128(padded[count - 1]) << 64 | UInt128(padded[count - 2])) << shift
            | UInt128(third >> (64 - shift))
        let hasRest: Bool = isInexact || third << shift != 0 || padded[..<(count - 3)].contains { $0 != 0 }
        return ExtendedDouble(
            top | (hasRest ? 1 : 0), exponent: exponent + 64 * (limbs.count - 2) - shift,
            isNegative: isNegative)
    }
}
