// Frames with a `LengthPrefix`, for NIO's channels.

import Identity
import NIOCore
import Primitives

/// Splits a byte stream into length-prefixed frames, and emits their bodies.
package struct LengthPrefixedDecoder: ByteToMessageDecoder {
    package typealias InboundOut = [UInt8]

    private let byteCountMaximum: Int

    package init(byteCountMaximum: Int) { self.byteCountMaximum = byteCountMaximum }

    package mutating func decode(
        context: ChannelHandlerContext, buffer: inout ByteBuffer
    ) throws -> DecodingState {
        let count = try buffer.withUnsafeReadableBytes {
            try LengthPrefix.bodyLength(in: $0, atMost: byteCountMaximum)
        }
        guard let count, buffer.readableBytes >= LengthPrefix.byteCount + count else { return .needMoreData }
        buffer.moveReaderIndex(forwardBy: LengthPrefix.byteCount)
        let body = buffer.readBytes(length: count) ?? []
        context.fireChannelRead(wrapInboundOut(body))
        return .continue
    }

    /// Decodes the remaining complete frames after the peer has closed. A trailing partial frame is discarded.
    package mutating func decodeLast(
        context: ChannelHandlerContext, buffer: inout ByteBuffer, seenEOF: Bool
    ) throws -> DecodingState {
        try decode(context: context, buffer: &buffer)
    }
}

extension ByteBuffer {
    /// Creates a length-prefixed frame that contains `body`. The body must not exceed `Limits.nodeFrameBytesMaximum`.
    package init(framing body: [UInt8]) {
        precondition(body.count <= Limits.nodeFrameBytesMaximum, "a frame of \(body.count) bytes")
        self.init(bytes: LengthPrefix.frame(body))
    }
}
