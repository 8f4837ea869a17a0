extension UInt64 {
    /// The maximum number of decimal digits of a `UInt64`.
    package static let digitsMaximum = 20

    /// Writes the number in decimal, padded with leading zeros to `width`. Much faster than `String(_:)`.
    ///
    /// - Returns: the position after the last digit.
    @inline(__always)
    package func writeDecimalDigits(
        into text: UnsafeMutableBufferPointer<UInt8>, at start: Int = 0, width: Int = 1
    ) -> Int {
        var (count, rest) = (1, self / 10)
        while rest > 0 {
            count = count &+ 1
            rest = rest / 10
        }
        let end = start + Swift.max(count, width)
        precondition(end <= text.count, "no room for a number")
        var position = end
        rest = self
        while position > start {
            position &-= 1
            text[position] = 48 &+ UInt8(truncatingIfNeeded: rest % 10)
            rest = rest / 10
        }
        return end
    }

    package func appendDigits(to bytes: inout [UInt8], width: Int = 1) {
        withUnsafeTemporaryAllocation(of: UInt8.self, capacity: UInt64.digitsMaximum) { text in
            bytes.append(contentsOf: text[..<writeDecimalDigits(into: text, width: width)])
        }
    }
}
