/// The framing on many of mesh's stream sockets: a 4-byte big-endian length, followed by that many bytes.
package enum LengthPrefix {
    /// A frame is longer than its reader's limit. Nothing after it can be read.
    package struct TooLong: Error, Equatable, CustomStringConvertible {
        package let byteCount: Int
        package let limit: Int

        package var description: String {
            "frame too large: \(byteCount) bytes (limit \(limit))"
        }
    }

    package static let byteCount = 4

    package static func frame(_ body: [UInt8]) -> [UInt8] {
        var frame: [UInt8] = []
        frame.reserveCapacity(byteCount + body.count)
        frame.appendBigEndian(UInt32(body.count))
        frame += body
        return frame
    }

    /// The length of the first frame's body; nil while its prefix is incomplete.
    package static func bodyLength(in bytes: UnsafeRawBufferPointer, atMost limit: Int) throws(TooLong)
        -> Int?
    {
        guard bytes.count >= byteCount else { return nil }
        let length = Int(bytes.bigEndian(at: 0, as: UInt32.self))
        guard length <= limit else { throw TooLong(byteCount: length, limit: limit) }
        return length
    }

    package static func bodyLength(in bytes: [UInt8], atMost limit: Int) throws(TooLong) -> Int? {
        try bytes.withBytes { (bytes) throws(TooLong) in try bodyLength(in: bytes, atMost: limit) }
    }

    /// Removes the first frame from the bytes that have arrived, and returns its body; nil while it is incomplete.
    package static func takeFrame(from bytes: inout [UInt8], atMost limit: Int) throws(TooLong) -> [UInt8]? {
        guard let length = try bodyLength(in: bytes, atMost: limit), bytes.count >= byteCount + length else {
            return nil
        }
        defer { bytes.removeFirst(byteCount + length) }
        return Array(bytes[byteCount..<byteCount + length])
    }
}
