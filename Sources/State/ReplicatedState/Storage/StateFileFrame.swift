// The two building blocks of a state's segments, snapshots and exports: a header, followed by frames.
//
// Theory of operation
//
//   All numbers are little-endian. A file starts with a 64-byte header:
//
//     0   8  "MESHLOG" (segment), "MESHSNP" (snapshot), "MESHEXP" (export), "MESHEND" (clean shutdown),
//            and the version, 1
//     8   8  size        segment: bytes preallocated, including the header's sector
//                        clean shutdown: the offset after the last frame; else 0
//     16 16  group       the group of replicas to which the state belongs
//     32  8  number      segment, clean shutdown: the segment's number, never reused; else 0
//     40  8  sequence    segment: of its first record; export: 0; else: of the last record that is included
//     48 12  zero
//     60  4  CRC32C of bytes 0 to 59
//
//   In a segment, frames start at offset 512, so that no write shares the header's sector. In snapshots and exports they start at
//   offset 64. Each frame is aligned to 8 bytes:
//
//     0   4  CRC32C of the header's 4 checksum bytes, followed by bytes 4 to the end of the frame
//     4   4  length of the payload, at most `Limits.statePayloadBytesMaximum`
//     8   8  sequence    record: its number; chunk: its index, from 0; end: the number of preceding frames
//     16  4  lag         in a segment: `sequence` minus the last record that was durable when this one was
//                        written, at most 2^32-1; else 0
//     20  1  type        1 to 127: a record type defined by the caller; 128: a chunk; 129: the end of a stream
//     21  3  zero
//     24  …  the payload, padded with zeros to a multiple of 8
//
//   A frame's checksum is seeded with that of the file's header, which includes the group and the segment number. So old frames
//   left in a recycled segment don't validate.

import Primitives

package struct StateFileHeader: Hashable, Sendable {
    package enum Kind: CaseIterable, Sendable {
        case segment, snapshot, export, clean

        fileprivate var magic: [UInt8] {
            switch self {
            case .segment: Array("MESHLOG\u{1}".utf8)
            case .snapshot: Array("MESHSNP\u{1}".utf8)
            case .export: Array("MESHEXP\u{1}".utf8)
            case .clean: Array("MESHEND\u{1}".utf8)
            }
        }
    }

    package static let bytes = 64

    package var kind: Kind
    package var size: UInt64 = 0
    package var group: StateGroupID
    package var number: UInt64 = 0
    package var sequence: UInt64

    package init(
        kind: Kind, size: UInt64 = 0, group: StateGroupID, number: UInt64 = 0, sequence: UInt64
    ) {
        self.kind = kind
        self.size = size
        self.group = group
        self.number = number
        self.sequence = sequence
    }

    package func encoded() -> [UInt8] {
        var bytes = kind.magic
        bytes.appendLittleEndian(size)
        bytes += group.bytes
        bytes.appendLittleEndian(number)
        bytes.appendLittleEndian(sequence)
        bytes += [UInt8](repeating: 0, count: 12)
        bytes.appendLittleEndian(CRC32C.checksum(bytes))
        return bytes
    }

    /// Decodes a header of any kind from the first 64 bytes. Returns nil if they aren't a valid header.
    package init?(_ bytes: some Collection<UInt8>) {
        let bytes = Array(bytes.prefix(StateFileHeader.bytes))
        guard bytes.count == StateFileHeader.bytes,
            let kind = Kind.allCases.first(where: { $0.magic.elementsEqual(bytes[..<8]) }),
            bytes[48..<60].allSatisfy({ $0 == 0 }),
            CRC32C.checksum(Array(bytes[..<60])) == bytes.readLittleEndian(at: 60, as: UInt32.self),
            let group = StateGroupID(Array(bytes[16..<32]))
        else { return nil }
        self.init(
            kind: kind, size: bytes.readLittleEndian(at: 8), group: group,
            number: bytes.readLittleEndian(at: 32),
            sequence: bytes.readLittleEndian(at: 40))
    }

    /// The initial value for the checksums of the file's frames.
    package var seed: UInt32 {
        let bytes = encoded()
        return CRC32C.checksum(Array(bytes[60...]))
    }
}

/// The 16-byte ID of a group of replicas that share one state.
package struct StateGroupID: Hashable, Sendable, CustomStringConvertible {
    package let bytes: [UInt8]

    package init?(_ bytes: [UInt8]) {
        guard bytes.count == 16 else { return nil }
        self.bytes = bytes
    }

    package var description: String { bytes.hex }
}

package struct StateFileFrame: Hashable, Sendable {
    package static let headBytes = 24
    package static let alignment = 8
    package static let chunkType: UInt8 = 128
    package static let endType: UInt8 = 129

    package var sequence: UInt64
    package var lag: UInt32
    package var type: UInt8
    package var payload: [UInt8]

    package init(sequence: UInt64, lag: UInt32 = 0, type: UInt8, payload: [UInt8]) {
        self.sequence = sequence
        self.lag = lag
        self.type = type
        self.payload = payload
    }

    package static func encodedSize(payloadSize count: Int) -> Int {
        (headBytes + count + alignment - 1) / alignment * alignment
    }

    /// Appends the frame's 24-byte header, with zeros in place of the checksum.
    private func appendFrameHeader(to bytes: inout [UInt8]) {
        bytes.appendLittleEndian(UInt32(0))
        bytes.appendLittleEndian(UInt32(payload.count))
        bytes.appendLittleEndian(sequence)
        bytes.appendLittleEndian(lag)
        bytes.appendLittleEndian(UInt32(type))
    }

    /// Returns the encoded frame as header, payload and padding, using `payloadChecksum` instead of reading the payload.
    func encodedPieces(seed: UInt32, payloadChecksum: UInt32) -> [[UInt8]] {
        var (head, checksum): ([UInt8], [UInt8]) = ([], [])
        appendFrameHeader(to: &head)
        let rest = Array(head[4...])
        let padding = [UInt8](
            repeating: 0,
            count: StateFileFrame.encodedSize(payloadSize: payload.count) - head.count - payload.count)
        let both = CRC32C.combine(
            CRC32C.checksum(rest, after: seed), payloadChecksum, secondCount: payload.count)
        checksum.appendLittleEndian(CRC32C.checksum(padding, after: both))
        return [checksum + rest, payload, padding]
    }

    package func append(to bytes: inout [UInt8], seed: UInt32) {
        let start = bytes.count
        let end = start + StateFileFrame.encodedSize(payloadSize: payload.count)
        appendFrameHeader(to: &bytes)
        bytes += payload
        while bytes.count < end { bytes.append(0) }
        bytes.withUnsafeMutableBytes { buffer in
            let covered = UnsafeRawBufferPointer(rebasing: buffer[(start + 4)..<end])
            let crc = CRC32C.checksum(covered, after: seed)
            buffer.storeBytes(of: crc.littleEndian, toByteOffset: start, as: UInt32.self)
        }
    }

    // MARK: Reading

    package enum ParseResult: Equatable, Sendable {
        /// A valid frame. `end` is the index just after it.
        case frame(StateFileFrame, end: Int)
        /// More bytes are needed. The frame, or its header if that is incomplete too, has `needed` bytes in total.
        case incomplete(needed: Int)
        case invalid
    }

    /// Parses the frame at `start`. Its sequence number must be `expected`, unless that is nil.
    package static func parse(
        _ bytes: UnsafeRawBufferPointer, at start: Int, seed: UInt32, sequence expected: UInt64?
    ) -> ParseResult {
        guard let head = DecodedFrameHeader(bytes, at: start) else { return .incomplete(needed: headBytes) }
        guard head.isPlausible, expected == nil || head.sequence == expected else { return .invalid }
        guard start + head.frameBytes <= bytes.count else { return .incomplete(needed: head.frameBytes) }
        guard head.isValid(bytes, at: start, seed: seed) else { return .invalid }
        let payload = Array(bytes[(start + headBytes)..<(start + headBytes + head.length)])
        return .frame(
            StateFileFrame(sequence: head.sequence, lag: head.lag, type: head.type, payload: payload),
            end: start + head.frameBytes)
    }

    /// The 24-byte header of a frame, decoded but not yet validated.
    package struct DecodedFrameHeader {
        package let crc: UInt32
        package let length: Int
        package let sequence: UInt64
        package let lag: UInt32
        package let type: UInt8
        private let rest: UInt32

        /// Decodes the header at `start`. Returns nil if fewer than 24 bytes are available.
        package init?(_ bytes: UnsafeRawBufferPointer, at start: Int) {
            guard start >= 0, start <= bytes.count - headBytes else { return nil }
            func loadLittleEndian<T: FixedWidthInteger>(_ offset: Int, _: T.Type) -> T {
                T(littleEndian: bytes.loadUnaligned(fromByteOffset: start + offset, as: T.self))
            }
            crc = loadLittleEndian(0, UInt32.self)
            length = Int(loadLittleEndian(4, UInt32.self))
            sequence = loadLittleEndian(8, UInt64.self)
            lag = loadLittleEndian(16, UInt32.self)
            rest = loadLittleEndian(20, UInt32.self)
            type = UInt8(truncatingIfNeeded: rest)
        }

        package var frameBytes: Int { encodedSize(payloadSize: length) }
        package var isPlausible: Bool {
            length <= Limits.statePayloadBytesMaximum && rest >> 8 == 0 && 1...endType ~= type
        }
        /// The last record that was durable when this frame was written, or nil if unknown.
        package var lastDurableSequence: UInt64? {
            lag == .max || UInt64(lag) > sequence ? nil : sequence - UInt64(lag)
        }

        package func isValid(_ bytes: UnsafeRawBufferPointer, at start: Int, seed: UInt32) -> Bool {
            let end = start + frameBytes
            guard isPlausible, end <= bytes.count else { return false }
            let covered = UnsafeRawBufferPointer(rebasing: bytes[(start + 4)..<end])
            guard CRC32C.checksum(covered, after: seed) == crc else { return false }
            return bytes[(start + headBytes + length)..<end].allSatisfy { $0 == 0 }
        }
    }
}

extension [UInt8] {
    package mutating func appendLittleEndian(_ value: some FixedWidthInteger) {
        Swift.withUnsafeBytes(of: value.littleEndian) { append(contentsOf: $0) }
    }

    /// Reads a little-endian integer at `offset`. Returns zero if it is out of bounds.
    func readLittleEndian<T: FixedWidthInteger>(at offset: Int, as _: T.Type = T.self) -> T {
        withUnsafeBytes { bytes in
            guard offset >= 0, offset <= bytes.count - MemoryLayout<T>.size else { return 0 }
            return T(littleEndian: bytes.loadUnaligned(fromByteOffset: offset, as: T.self))
        }
    }
}

extension CRC32C {
    /// Returns the checksum of two concatenated pieces: `first` × x^(number of bits in the second piece) + `second`.
    static func combine(_ first: UInt32, _ second: UInt32, secondCount: Int) -> UInt32 {
        // Multiplies two polynomials modulo the CRC polynomial. The top bit is the lowest power.
        func multiplyPolynomials(_ left: UInt32, _ right: UInt32) -> UInt32 {
            var (sum, term): (UInt32, UInt32) = (0, right)
            for bit in (0..<32).reversed() {
                if left >> bit & 1 == 1 { sum ^= term }
                term = term >> 1 ^ (term & 1 == 1 ? 0x82F6_3B78 : 0)
            }
            return sum
        }
        var (shifted, power, count): (UInt32, UInt32, Int) = (first, 1 << 23, secondCount)
        while count > 0 {
            if count & 1 == 1 { shifted = multiplyPolynomials(shifted, power) }
            power = multiplyPolynomials(power, power)
            count = count >> 1
        }
        return shifted ^ second
    }
}
