/// An IPv4 (4 bytes) or IPv6 (16 bytes) address, in network order.
///
/// The address is stored inline rather than in an array, because every connection creates several.
package struct IPAddress: Hashable, Sendable, CustomStringConvertible {
    /// The address's 128 bits; an IPv4 address is the last 32 of `low`.
    package let high: UInt64
    package let low: UInt64
    package let isIPv4: Bool

    package init?(_ bytes: [UInt8]) {
        guard bytes.count == 4 || bytes.count == 16 else { return nil }
        isIPv4 = bytes.count == 4
        high = isIPv4 ? 0 : bytes[..<8].reduce(0) { $0 << 8 | UInt64($1) }
        low = bytes.suffix(8).reduce(0) { $0 << 8 | UInt64($1) }
    }

    /// Creates an IPv4 address. The most significant byte of `number` is the first byte of the dotted form.
    package init(v4 number: UInt32) {
        isIPv4 = true
        high = 0
        low = UInt64(number)
    }

    /// Creates an IPv6 address from its upper and lower 64 bits.
    package init(high: UInt64, low: UInt64) {
        isIPv4 = false
        self.high = high
        self.low = low
    }

    package var isV6: Bool { !isIPv4 }

    package var isLoopback: Bool { isIPv4 ? low >> 24 == 127 : high == 0 && low == 1 }

    package var v4: UInt32? { isIPv4 ? UInt32(truncatingIfNeeded: low) : nil }

    package var bytes: [UInt8] {
        let all = [high, low].flatMap { half in
            stride(from: UInt64(56), through: 0, by: -8).map { UInt8(truncatingIfNeeded: half >> $0) }
        }
        return isIPv4 ? Array(all.suffix(4)) : all
    }

    package var description: String {
        guard let v4 else { return textOfIPv6 }
        return String(unsafeUninitializedCapacity: 15) { IPAddress.writeText(ofIPv4: v4, into: $0) }
    }

    /// Writes an IPv4 address, and returns the number of bytes. Avoids string interpolation, which is slow for numbers, because
    /// every flow record has two addresses.
    fileprivate static func writeText(ofIPv4 number: UInt32, into text: UnsafeMutableBufferPointer<UInt8>)
        -> Int
    {
        var count: Int = UInt64(number >> 24).writeDecimalDigits(into: text)
        for place: UInt32 in 1..<4 {
            text[count] = UInt8(ascii: ".")
            count = UInt64(number >> (24 - 8 * place) & 0xFF).writeDecimalDigits(into: text, at: count + 1)
        }
        return count
    }

    /// The IPv6 address in RFC 5952 format, in which the longest run of at least two zero groups is written as `::`.
    private var textOfIPv6: String {
        let groups = [high, low].flatMap { half in
            [48, 32, 16, 0].map { UInt16(truncatingIfNeeded: half >> UInt64($0)) }
        }
        var longest = 0..<0
        var start = 0
        for (index, group) in groups.enumerated() {
            if group != 0 {
                start = index + 1
            } else if index + 1 - start > longest.count {
                longest = start..<index + 1
            }
        }
        func colonSeparatedHex(_ part: ArraySlice<UInt16>) -> String {
            part.map { String($0, radix: 16) }.joined(separator: ":")
        }
        guard longest.count > 1 else { return colonSeparatedHex(groups[...]) }
        return colonSeparatedHex(groups[..<longest.lowerBound]) + "::"
            + colonSeparatedHex(groups[longest.upperBound...])
    }
}

/// An IPv4 or IPv6 address and a port.
package struct Endpoint: Hashable, Sendable, CustomStringConvertible {
    package var address: IPAddress
    package var port: UInt16

    package init(_ address: IPAddress, _ port: UInt16) {
        self.address = address
        self.port = port
    }

    package var description: String {
        String(
            unsafeUninitializedCapacity: address.isV6 ? Endpoint.textBytesMaximum : 21,
            initializingUTF8With: writeText)
    }

    /// The length of the longest `description`.
    package static var textBytesMaximum: Int { 47 }

    /// Writes the bytes of `description`, and returns their number.
    package func writeText(into text: UnsafeMutableBufferPointer<UInt8>) -> Int {
        let count: Int =
            address.v4.map { IPAddress.writeText(ofIPv4: $0, into: text) }
            ?? text.initialize(fromContentsOf: "[\(address)]".utf8)
        text[count] = UInt8(ascii: ":")
        return UInt64(port).writeDecimalDigits(into: text, at: count + 1)
    }
}
