// The frames inside a record: a header of 7 bytes, and a body.
//
//   type 1 · stream 4 (0 where it belongs to none) · length of the body 2 · body
//
// All numbers are big-endian. A record holds whole frames. Types from 0x80 upward may be skipped by a
// reader that doesn't know them; an unknown one below is an error, and so is a body that is too short. A
// body that is longer than known is read as far as known: a newer version added to it.

import Identity
import Primitives

package enum FrameType: UInt8, Hashable, Sendable {
    case data = 0x01
    /// A single datagram, never split.
    case datagram = 0x02
    /// The sender's half of the stream has ended.
    case end = 0x03
    case reset = 0x04
    /// More bytes that the receiver of this frame may send.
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
    /// The three messages of a handshake inside the session, and the answer to the last.
    case rekey1 = 0x30
    case rekey2 = 0x31
    case rekey3 = 0x32
    case rekeyed = 0x33
    /// A `PolicyMessage`. A peer that doesn't know it skips it, and keeps the policy that it has.
    case policy = 0x80
    /// Number of the sender's trust bundle.
    case bundle = 0x81
    /// The callee's port that the next datagrams of the stream come from, or go to. A peer that doesn't know it takes
    /// them for the asked port's.
    case port = 0x82
    /// A descriptor comes with these bytes: the connection that the stream is about. Between sidecars of one host.
    case socket = 0x83
    /// Facts that only the callee's sidecar can know of such a stream, before it ends it.
    case account = 0x84
    /// The sender's `InstanceStatement`. A peer that doesn't know it sees the sender at its workload's address.
    case instance = 0x85
    /// The sender delivers a stream whose END has arrived, even after a RESET or the end of the session.
    case finishesStreams = 0x86
}

package struct FrameHeader: Hashable, Sendable {
    package static let byteCount = 7
    /// The largest body that fits a record beside its length, the header and the tag.
    package static let bodyBytesMaximum =
        Limits.recordBytesMaximum - 2 - byteCount - AEAD.tagByteCount

    /// As on the wire; unknown ones occur.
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
        // A word of 8 bytes, of which the last 7 are the header.
        let word =
            UInt64(type) << 48 | UInt64(stream.number) << 16 | UInt64(UInt16(truncatingIfNeeded: count))
        var bytes = word.bigEndian
        return try withUnsafeBytes(of: &bytes) { (raw) throws(Failure) in
            try body(UnsafeRawBufferPointer(rebasing: raw[1...]))
        }
    }
}

/// Frames that wait to be sealed, cut into records.
///
/// Small frames of all streams gather here during a turn of the event loop, and leave in one record.
struct PendingFrames {
    /// A pending record: where its plaintext ends in `bytes`.
    struct Record {
        var end: Int
        /// The frame that ends it was the last under the sending key.
        var endsKey = false
    }

    static let recordBytesMaximum = Limits.recordBytesMaximum - 2 - AEAD.tagByteCount

    private(set) var bytes: [UInt8] = []
    private(set) var records: [Record] = []

    var isEmpty: Bool { bytes.isEmpty }

    /// The frames' size on the wire.
    var sealedByteCount: Int { bytes.count + records.count * (2 + AEAD.tagByteCount) }

    /// Room in `bytes` that is kept for the next turn; more is given back.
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
            records.append(Record(end: bytes.count + count))
        }
        FrameHeader(type, stream, count: body.count).withBytes { bytes.append(contentsOf: $0) }
        bytes.append(contentsOf: body)
    }

    mutating func append(
        _ type: FrameType, _ stream: StreamID = StreamID(number: 0), _ body: [UInt8] = []
    ) {
        body.withUnsafeBytes { append(type, stream, $0) }
    }

    /// Later frames are sealed under the next key.
    mutating func endKey() { records[records.count - 1].endsKey = true }

    mutating func removeAll() {
        bytes.removeAll(keepingCapacity: bytes.capacity <= Self.retainedBytesMaximum)
        records.removeAll(keepingCapacity: true)
    }
}
