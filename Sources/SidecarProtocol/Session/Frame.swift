// The frames inside an encrypted record. Each has a 7-byte header and a body:
//
//   type (1) · stream (4; 0 if none) · body length (2) · body
//
// All numbers are big-endian, and a record holds only whole frames. A reader may skip unknown types from 0x80 upward. An unknown
// type below that is an error, and normally so is a body that is too short. Extra bytes after a body's fixed-size fields are
// normally ignored, because a newer version may have added them.

import Identity
import Primitives

package enum FrameType: UInt8, Hashable, Sendable {
    case data = 0x01
    /// A single datagram, never split.
    case datagram = 0x02
    /// The sender has closed its direction of the stream.
    case end = 0x03
    case reset = 0x04
    /// Flow-control credit: the number of additional bytes that the receiver of this frame may send.
    case credit = 0x05
    case open = 0x06
    case accepted = 0x07
    case calls = 0x10
    case verdicts = 0x11
    case head = 0x12
    case goodbye = 0x13
    /// A message between replicas of one workload's state; see StateGossip.
    case state = 0x14
    case ping = 0x20
    case pong = 0x21
    /// The three messages of a re-handshake inside the session, and the acknowledgement of the last one.
    case rekey1 = 0x30
    case rekey2 = 0x31
    case rekey3 = 0x32
    case rekeyed = 0x33
    /// A `PolicyMessage`. A peer of an earlier release skips this frame, and keeps its current policy.
    case policy = 0x80
    /// The sequence number of the sender's trust bundle.
    case bundle = 0x81
    /// Changes the port, on the called workload, that the stream's subsequent datagrams come from or go to. A peer that doesn't
    /// know this frame type keeps using the stream's original port.
    case port = 0x82
    /// Sent when a sidecar passes the socket of a stream's connection to its peer. Used only between sidecars on the same host.
    case socket = 0x83
    /// Carries a `PassedSocketReport`. If the called workload's sidecar was passed a stream's socket, that sidecar sends this
    /// frame before it closes the stream.
    case account = 0x84
    /// Carries the sending instance's `InstanceAddressAndDNSInfo`. A peer of an earlier release skips this frame, and sees the
    /// sender at the address that all instances of the sender's workload share.
    case instance = 0x85
    /// Announces a capability: once a stream's END frame has arrived, the sender of this frame keeps delivering the stream's
    /// data, even if a RESET follows or the session ends. The reason for closing must allow that (`CloseReason.allowsDelivery`).
    case finishesStreams = 0x86
}

package struct FrameHeader: Hashable, Sendable {
    package static let byteCount = 7
    /// The size of the largest frame body that fits into a record, together with the length prefix, the frame header and the tag.
    package static let bodyBytesMaximum =
        Limits.recordBytesMaximum - 2 - byteCount - AEAD.tagByteCount

    /// The raw frame type, which may be one that this version doesn't know.
    package let type: UInt8
    package let stream: StreamID
    package let count: Int

    package init(_ type: FrameType, _ stream: StreamID, count: Int) {
        self.type = type.rawValue
        self.stream = stream
        self.count = count
    }

    /// Reads the header at `offset`, and makes sure that the body is all there.
    package init(reading plaintext: UnsafeRawBufferPointer, at offset: Int) throws(SessionError) {
        guard plaintext.count - offset >= FrameHeader.byteCount else { throw .truncatedFrame }
        type = plaintext[offset]
        stream = StreamID(number: plaintext.bigEndian(at: offset + 1, as: UInt32.self))
        count = Int(plaintext.bigEndian(at: offset + 5, as: UInt16.self))
        guard plaintext.count - offset - FrameHeader.byteCount >= count else { throw .truncatedFrame }
    }

    func withBytes<Result, Failure: Error>(
        _ body: (UnsafeRawBufferPointer) throws(Failure) -> Result
    ) throws(Failure) -> Result {
        // Build an 8-byte word whose last 7 bytes are the header.
        let word =
            UInt64(type) << 48 | UInt64(stream.number) << 16 | UInt64(UInt16(truncatingIfNeeded: count))
        var bytes = word.bigEndian
        return try withUnsafeBytes(of: &bytes) { (raw) throws(Failure) in
            try body(UnsafeRawBufferPointer(rebasing: raw[1...]))
        }
    }
}

/// The frames waiting to be encrypted, grouped into records.
///
/// Small frames from all streams accumulate here during an event loop iteration, and are sent in one record.
struct PendingFrames {
    /// Marks where the plaintext of a record that awaits encryption ends in `bytes`.
    struct PendingRecordBoundary {
        var end: Int
        /// Whether this is the last record to be encrypted with the current sending key.
        var endsKey = false
    }

    static let recordBytesMaximum = Limits.recordBytesMaximum - 2 - AEAD.tagByteCount

    private(set) var bytes: [UInt8] = []
    private(set) var records: [PendingRecordBoundary] = []

    var isEmpty: Bool { bytes.isEmpty }

    /// The frames' size on the wire.
    var sealedByteCount: Int { bytes.count + records.count * (2 + AEAD.tagByteCount) }

    /// The maximum buffer capacity that is retained for the next event loop iteration. A larger buffer is freed.
    static let retainedBytesMaximum = 32 << 10

    mutating func append(
        _ type: FrameType, _ stream: StreamID = StreamID(number: 0), _ body: UnsafeRawBufferPointer
    ) {
        precondition(body.count <= FrameHeader.bodyBytesMaximum, "a frame fits a record")
        let count = FrameHeader.byteCount + body.count
        let start = records.count > 1 ? records[records.count - 2].end : 0
        if let last = records.last, !last.endsKey, last.end - start + count <= Self.recordBytesMaximum {
            records[records.count - 1].end += count
        } else {
            records.append(PendingRecordBoundary(end: bytes.count + count))
        }
        FrameHeader(type, stream, count: body.count).withBytes { bytes.append(contentsOf: $0) }
        bytes.append(contentsOf: body)
    }

    mutating func append(
        _ type: FrameType, _ stream: StreamID = StreamID(number: 0), _ body: [UInt8] = []
    ) {
        body.withUnsafeBytes { append(type, stream, $0) }
    }

    /// Marks the last record as the final one for the current key, so that later frames are encrypted with the next key.
    mutating func switchKeyAfterLastRecord() { records[records.count - 1].endsKey = true }

    mutating func removeAll() {
        bytes.removeAll(keepingCapacity: bytes.capacity <= Self.retainedBytesMaximum)
        records.removeAll(keepingCapacity: true)
    }
}
