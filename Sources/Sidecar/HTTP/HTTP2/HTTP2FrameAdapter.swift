// Works around the cases in which SwiftNIO doesn't suit a proxy, or is stricter than common HTTP/2 peers. The adapter reads only frame headers.
//
//   - SwiftNIO opens at most 100 streams if a server sets no limit. The adapter adds a higher default to the first SETTINGS frame.
//   - SwiftNIO applies its own limits only after the peer acknowledges them. The adapter inserts that acknowledgement early.
//   - SwiftNIO can't send headers that exceed one frame. The adapter raises SwiftNIO's frame size, and splits the headers itself.
//   - gRPC resets calls that it never started, which SwiftNIO treats as a connection error. The adapter drops those resets.
//   - gRPC may send a status twice, which is also a connection error. The adapter moves the duplicate to an ignored stream.
//   - SwiftNIO answers pings itself. The adapter marks a client's pings as answers, which SwiftNIO only passes on.

import NIOCore
import Primitives

struct HTTP2FrameAdapter {
    enum HTTP2FrameType: UInt8 {
        case headers = 1
        case reset = 3
        case settings = 4
        case ping = 6
        case goAway = 7
        case continuation = 9
    }

    /// The largest payload that every peer accepts.
    static let payloadBytesMaximum: Int = 16_384

    private static let headerBytes: Int = 9
    static let acknowledgement: UInt8 = 1
    private static let endStream: UInt8 = 1
    private static let endHeaders: UInt8 = 4

    private let isServer: Bool
    private var header = ByteBuffer()
    /// The number of bytes remaining in the current frame's payload, or in a client's preface.
    private var remaining: Int
    private var isDropping: Bool = false
    /// The bytes to insert after the current payload.
    private var suffix: ByteBuffer?
    private var hasSettings: Bool = false
    private var lastStream: UInt32 = 0
    /// The IDs of the streams that the server has recently ended. When `new` is full, it replaces `old`, so that old IDs expire.
    private var ended: (new: Set<UInt32>, old: Set<UInt32>) = ([], [])
    /// The dummy stream to which the current header block is redirected. The block can't be dropped, because it may update
    /// HPACK's table.
    private var substitute: UInt32?

    init(isServer: Bool) {
        self.isServer = isServer
        remaining = isServer ? 24 : 0
    }

    /// Rewrites the peer's bytes for SwiftNIO. Returns nil if the peer's first frame isn't SETTINGS.
    ///
    /// - Parameter ignoredStream: returns a stream whose headers SwiftNIO decodes and discards.
    mutating func rewriteInboundBytes(_ bytes: UnsafeRawBufferPointer, ignoredStream: () -> UInt32?)
        -> ByteBuffer?
    {
        var output: ByteBuffer = ByteBufferAllocator().buffer(capacity: bytes.count)
        var offset: Int = 0
        while offset < bytes.count {
            let count: Int = min(
                bytes.count - offset, remaining > 0 ? remaining : Self.headerBytes - header.readableBytes)
            let part = UnsafeRawBufferPointer(rebasing: bytes[offset..<offset + count])
            offset += count
            if remaining > 0 {
                remaining -= count
                if !isDropping { output.writeBytes(part) }
            } else {
                header.writeBytes(part)
                guard
                    let (word, flags, stream) = header.readMultipleIntegers(as: (UInt32, UInt8, UInt32).self)
                else { continue }
                header.clear()
                if !isServer {
                    redirectHeadersIfStreamEnded(
                        frameType: HTTP2FrameType(rawValue: UInt8(truncatingIfNeeded: word)), flags: flags,
                        stream: stream,
                        ignoredStream: ignoredStream)
                }
                handleFrameHeader(
                    lengthAndType: word, flags: flags, stream: substitute ?? stream, output: &output)
                guard hasSettings else { return nil }
            }
            if remaining == 0, let suffix = suffix.take() { output.writeImmutableBuffer(suffix) }
        }
        return output
    }

    private mutating func redirectHeadersIfStreamEnded(
        frameType kind: HTTP2FrameType?, flags: UInt8, stream: UInt32, ignoredStream: () -> UInt32?
    ) {
        guard kind != .continuation else { return }
        substitute =
            kind == .headers && (ended.new.contains(stream) || ended.old.contains(stream))
            ? ignoredStream() : nil
        guard kind == .reset || kind == .headers && flags & Self.endStream != 0 else { return }
        if ended.new.count >= Limits.http2StreamsMaximum { ended = ([], ended.new) }
        ended.new.insert(stream)
    }

    /// Handles a frame header, and writes it to `output` unless the frame is dropped. `word` holds the frame's length and type.
    private mutating func handleFrameHeader(
        lengthAndType word: UInt32, flags: UInt8, stream: UInt32, output: inout ByteBuffer
    ) {
        var flags: UInt8 = flags
        (remaining, isDropping) = (Int(word >> 8), false)
        switch HTTP2FrameType(rawValue: UInt8(truncatingIfNeeded: word)) {
        case .headers: lastStream = max(lastStream, stream)
        case .reset: isDropping = isServer && stream > lastStream
        case .ping where isServer:
            (isDropping, flags) = (flags & Self.acknowledgement != 0, Self.acknowledgement)
        // Drop the peer's SETTINGS acknowledgements. SwiftNIO has already received an acknowledgement that this adapter inserted,
        // and doesn't know about later settings.
        case .settings where flags & Self.acknowledgement != 0: isDropping = true
        case .settings where remaining <= Self.payloadBytesMaximum:
            // The last value of a setting wins. 3 is MAX_CONCURRENT_STREAMS, and 5 is MAX_FRAME_SIZE.
            Self.writeHeader(
                .settings, length: remaining + (hasSettings ? 6 : 12), stream: stream, to: &output)
            var last = ByteBuffer()
            last.writeMultipleIntegers(UInt16(5), UInt32(1 << 24 - 1))
            if !hasSettings {
                output.writeMultipleIntegers(UInt16(3), UInt32(Limits.http2StreamsMaximum))
                Self.writeHeader(.settings, length: 0, flags: Self.acknowledgement, to: &last)
            }
            (suffix, hasSettings) = (last, true)
            return
        default: break
        }
        if !isDropping { output.writeMultipleIntegers(word, flags, stream) }
    }

    /// Writes a frame from SwiftNIO, splitting it into CONTINUATION frames if it is oversized. Only a HEADERS frame can be
    /// oversized, because data is sent in small frames.
    static func writeFrameSplittingIfOversized(_ buffer: ByteBuffer, to output: inout ByteBuffer) {
        var rest: ByteBuffer = buffer
        guard rest.readableBytes > headerBytes + payloadBytesMaximum,
            case (_, var flags, let stream)? = rest.readMultipleIntegers(as: (UInt32, UInt8, UInt32).self)
        else {
            output.writeBuffer(&rest)
            return
        }
        var kind: HTTP2FrameType = .headers
        while rest.readableBytes > 0,
            let part = rest.readSlice(length: min(rest.readableBytes, payloadBytesMaximum))
        {
            writeHeader(
                kind, length: part.readableBytes,
                flags: rest.readableBytes == 0 ? endHeaders : flags & ~endHeaders, stream: stream, to: &output
            )
            output.writeImmutableBuffer(part)
            (kind, flags) = (.continuation, 0)
        }
    }

    static func writeHeader(
        _ kind: HTTP2FrameType, length: Int, flags: UInt8 = 0, stream: UInt32 = 0, to output: inout ByteBuffer
    ) {
        output.writeMultipleIntegers(UInt32(length) << 8 | UInt32(kind.rawValue), flags, stream)
    }
}
