import Workloads

/// The one's complement sum of RFC 1071, over 16-bit words in network byte order.
package struct InternetChecksum {
    private var sum: UInt64 = 0

    package init() {}

    /// Adds bytes to the sum. Every chunk except the last must have an even length.
    package mutating func add(_ bytes: RawSpan) {
        // Sum 32-bit words in native byte order. RFC 1071 §2(B) allows this, because one's complement addition wraps the carry around.
        let count = bytes.byteCount
        // Use an unsafe buffer, because the span's bounds checks would prevent the compiler from vectorizing the loop.
        var native = bytes.withUnsafeBytes { bytes in
            var sum: UInt64 = 0
            for word in 0..<count / 4 {
                sum &+= UInt64(bytes.loadUnaligned(fromByteOffset: word &* 4, as: UInt32.self))
            }
            return sum
        }
        var offset = count & ~3
        if offset &+ 2 <= count {
            native &+= UInt64(bytes.unsafeLoadUnaligned(fromByteOffset: offset, as: UInt16.self))
            offset &+= 2
        }
        if offset < count {
            // Pad an odd length with a zero byte, so that the last byte is the high half of its 16-bit word.
            native &+= UInt64(UInt16(bytes.uint8(offset)).littleEndian)
        }
        sum &+= UInt64(UInt16(bigEndian: InternetChecksum.foldTo16Bits(native)))
    }

    package mutating func add(_ word: UInt16) { sum &+= UInt64(word) }

    package mutating func add(_ words: UInt32) {
        sum &+= UInt64(words >> 16) &+ UInt64(words & 0xFFFF)
    }

    /// Returns the checksum of a TCP segment or UDP datagram, including its IPv4 pseudo-header (RFC 9293 §3.1).
    static func transportChecksum(
        of segment: RawSpan, _ flowProtocol: FlowProtocol, from source: IPv4Address,
        to destination: IPv4Address
    ) -> UInt16 {
        var checksum = InternetChecksum()
        checksum.add(source.number)
        checksum.add(destination.number)
        checksum.add(UInt16(flowProtocol.rawValue))
        checksum.add(UInt16(truncatingIfNeeded: segment.byteCount))
        checksum.add(segment)
        return checksum.value
    }

    /// The checksum to write into the header. The value is 0 if the summed bytes already contain a correct checksum.
    package var value: UInt16 { ~InternetChecksum.foldTo16Bits(sum) }

    private static func foldTo16Bits(_ sum: UInt64) -> UInt16 {
        var sum = sum
        while sum >> 16 != 0 { sum = (sum & 0xFFFF) &+ (sum >> 16) }
        return UInt16(truncatingIfNeeded: sum)
    }
}
