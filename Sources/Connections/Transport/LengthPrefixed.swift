// Frames with a `LengthPrefix`, for NIO's channels.

import Identity
import NIOCore
import Primitives

/// Cuts what comes into frames' bodies.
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

    /// An unfinished frame is of no use once the peer has closed.
    package mutating func decodeLast(
        context: ChannelHandlerContext, buffer: inout ByteBuffer, seenEOF: Bool
    ) throws -> DecodingState {
        try decode(context: context, buffer: &buffer)
    }
}

extension ByteBuffer {
    /// The frame around `body`. A body past `Limits.nodeFrameBytesMaximum` is a programmer's error.
    package init(framing body: [UInt8]) {
        precondition(body.count <= Limits.nodeFrameBytesMaximum, "a frame of \(body.count) bytes")
        self.init(bytes: LengthPrefix.frame(body))
    }
}
