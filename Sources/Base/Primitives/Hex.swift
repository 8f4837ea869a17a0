extension Collection<UInt8> {
    /// The bytes in lower-case hexadecimal, with two digits per byte.
    package var hex: String {
        String(unsafeUninitializedCapacity: count * 2) { out in
            var index = 0
            for byte in self {
                out[index] = Hex.digit(byte >> 4)
                out[index + 1] = Hex.digit(byte & 15)
                index += 2
            }
            return index
        }
    }
}

@usableFromInline package enum Hex {
    /// Returns the lower-case ASCII hexadecimal digit for a value from 0 to 15.
    @inlinable package static func digit(_ value: UInt8) -> UInt8 {
        value &+ (value < 10 ? UInt8(ascii: "0") : UInt8(ascii: "a") - 10)
    }

    package static func value(of digit: UInt8) -> UInt8? {
        switch digit {
        case UInt8(ascii: "0")...UInt8(ascii: "9"): digit - UInt8(ascii: "0")
        case UInt8(ascii: "a")...UInt8(ascii: "f"): digit - UInt8(ascii: "a") + 10
        case UInt8(ascii: "A")...UInt8(ascii: "F"): digit - UInt8(ascii: "A") + 10
        default: nil
        }
    }
}

extension [UInt8] {
    /// Decodes hexadecimal text. Returns nil unless it is an even number of hexadecimal digits.
    package init?(hex: some StringProtocol) {
        let digits = [UInt8](hex.utf8)
        guard digits.count % 2 == 0 else { return nil }
        self = []
        reserveCapacity(digits.count / 2)
        for index in stride(from: 0, to: digits.count, by: 2) {
            guard let high = Hex.value(of: digits[index]), let low = Hex.value(of: digits[index + 1])
            else { return nil }
            append(high << 4 | low)
        }
    }
}
