import Primitives

/// An emulation of C's `long double` on x86-64, with a 64-bit significand, used by INCRBYFLOAT and HINCRBYFLOAT.
///
/// The arithmetic uses integers, so replicas on different processors get the same digits.
struct ExtendedDouble {
    /// The value is significand × 2^exponent. Only zero and subnormal numbers lack the significand's top bit.
    let significand: UInt64
    let exponent: Int
    let isNegative: Bool

    private static let exponentMinimum: Int = -16_445
    private static let exponentMaximum: Int = 16_320

    static let zero = ExtendedDouble(0, exponent: 0, isNegative: false)

    static func infinity(isNegative: Bool) -> ExtendedDouble {
        ExtendedDouble(1, exponent: 2 * exponentMaximum, isNegative: isNegative)
    }

    /// Rounds magnitude × 2^exponent to the nearest representable number, with ties to even.
    ///
    /// - Parameter magnitude: if it has 66 bits or more, its lowest bit may be a sticky bit that represents a remainder.
    init(_ magnitude: UInt128, exponent: Int, isNegative: Bool) {
        self.isNegative = isNegative
        var shift: Int = max(64 - magnitude.leadingZeroBitCount, ExtendedDouble.exponentMinimum - exponent)
        var rounded: UInt128 = magnitude >> shift
        if (1...128).contains(shift) {
            let (rest, half): (UInt128, UInt128) = (magnitude - rounded << shift, 1 << (shift - 1))
            if rest > half || rest == half && rounded & 1 == 1 { rounded += 1 }
        }
        if rounded > UInt64.max { (rounded, shift) = (rounded >> 1, shift + 1) }
        significand = UInt64(rounded)
        self.exponent = rounded == 0 ? ExtendedDouble.exponentMinimum : exponent + shift
    }

    /// Converts a `Double`, which must be finite.
    init(exactly value: Double) {
        let bits: UInt64 =
            value.isNormal ? value.significandBitPattern | 1 << 52 : value.significandBitPattern
        self.init(
            UInt128(bits), exponent: value.isNormal ? Int(value.exponent) - 52 : -1074,
            isNegative: value.sign == .minus)
    }

    var isFinite: Bool { exponent <= ExtendedDouble.exponentMaximum }

    /// Adds two numbers. If either is infinite, so is the result.
    static func + (left: ExtendedDouble, right: ExtendedDouble) -> ExtendedDouble {
        guard left.isFinite, right.isFinite else { return left.isFinite ? right : left }
        let isLeftLarger: Bool = (left.exponent, left.significand) >= (right.exponent, right.significand)
        let (large, small) = isLeftLarger ? (left, right) : (right, left)
        let distance: Int = large.exponent - small.exponent
        let (first, whole): (UInt128, UInt128) = (
            UInt128(large.significand) << 63, UInt128(small.significand) << 63
        )
        let second: UInt128 = whole >> distance | ((whole >> distance) << distance == whole ? 0 : 1)
        return ExtendedDouble(
            large.isNegative == small.isNegative ? first + second : first - second,
            exponent: large.exponent - 63,
            isNegative: large.isNegative)
    }

    /// Multiplies by `factor` and converts to `Double`. As in C, the product is first rounded to extended precision.
    func multipliedAsDouble(by factor: UInt32) -> Double {
        let product = ExtendedDouble(
            UInt128(significand) * UInt128(factor), exponent: exponent, isNegative: isNegative)
        return Double(
            sign: isNegative ? .minus : .plus, exponent: product.exponent,
            significand: Double(product.significand))
    }

    /// The number formatted like `%.17Lf`, without trailing zeros.
    var text: ByteString {
        guard significand != 0 else { return "0" }
        var digits = ExactDecimal(significand: significand, exponent: exponent)
        digits.round(toFractionDigits: 17)
        return ByteString(digits.fixedNotation(isNegative: isNegative))
    }
}
