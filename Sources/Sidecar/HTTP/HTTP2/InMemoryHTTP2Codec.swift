import NIOCore
import NIOEmbedded
import NIOHPACK
import NIOHTTP2
import Primitives

/// Runs SwiftNIO's HTTP/2 state machine on buffers instead of a socket.
final class InMemoryHTTP2Codec {
    enum Event {
        case received(HTTP2Frame)
        /// The frame has passed flow control, and is in `output`.
        case sent(HTTP2Frame)
        case closed(HTTP2StreamID, HTTP2ErrorCode?)
        /// SwiftNIO has refused to send a frame of this stream.
        case unsendable(HTTP2StreamID)
    }

    // The pending output and events. `HTTP2Connection` removes them once it has sent or handled them.
    var output = ByteBuffer()
    var events: [Event] = []
    /// The error code once the codec has stopped, for example because the peer violated the protocol; otherwise nil.
    private(set) var failure: HTTP2ErrorCode?

    private let channel = EmbeddedChannel()
    private var adapter: HTTP2FrameAdapter
    private var lastStream: Int32 = -1
    /// The connection-level flow-control window: the bytes that the peer may still send across all streams.
    private var window: Int = Limits.http2StreamWindowBytes

    /// The connection-level window is huge, so that stalled streams can't block others. The per-stream windows bound the memory.
    private static let connectionWindowBytes: Int = 1 << 30

    init(_ mode: NIOHTTP2Handler.ParserMode) {
        adapter = HTTP2FrameAdapter(isServer: mode == .server)
        var connection = NIOHTTP2Handler.ConnectionConfiguration()
        var stream = NIOHTTP2Handler.StreamConfiguration()
        connection.initialSettings =
            mode == .server
            ? [
                .init(parameter: .maxConcurrentStreams, value: Limits.http2StreamsMaximum),
                .init(parameter: .maxHeaderListSize, value: Limits.requestHeadBytesMaximum),
            ]
            : [
                .init(parameter: .enablePush, value: 0),
                .init(parameter: .maxHeaderListSize, value: Limits.responseHeadBytesMaximum),
            ]
        connection.maximumSequentialContinuationFrames = 64
        // Raise SwiftNIO's flood limits, because the defaults would end ordinary gRPC connections: gRPC resets a stream for each
        // missed deadline, and sends pings to estimate bandwidth.
        connection.maximumSequentialEmptyDataFrames = .max
        connection.maximumRecentlyResetStreams = 4 * Limits.http2StreamsMaximum
        connection.controlFrameRateLimit.maximumCount = Limits.http2StreamsMaximum
        connection.controlFrameRateLimit.windowLength = .milliseconds(50)
        stream.streamResetFrameRateLimit.maximumCount = 4 * Limits.http2StreamsMaximum
        stream.streamResetFrameRateLimit.windowLength = .milliseconds(100)
        let reader = FrameReader(self)
        let handler = NIOHTTP2Handler(
            mode: mode, frameDelegate: reader, connectionConfiguration: connection,
            streamConfiguration: stream)
        do { try channel.pipeline.syncOperations.addHandlers(ByteWriter(self), handler, reader) } catch {
            failure = .internalError
        }
        channel.pipeline.syncOperations.fireChannelActive()
    }

    func receive(_ input: UnsafeRawBufferPointer) {
        guard failure == nil else { return }
        guard let bytes = adapter.rewriteInboundBytes(input, ignoredStream: openAndResetLocalOnlyStream)
        else {
            failure = .protocolError
            return
        }
        channel.pipeline.syncOperations.fireChannelRead(NIOAny(bytes))
        channel.pipeline.syncOperations.fireChannelReadComplete()
    }

    /// Allocates the stream ID for a client's next request.
    func allocateStreamID() -> HTTP2StreamID {
        lastStream += 2
        return HTTP2StreamID(lastStream)
    }

    /// Opens and resets a stream in SwiftNIO without sending anything to the peer, and returns the stream's ID. SwiftNIO discards
    /// headers received on that stream. The dummy request that opens the stream uses only headers from HPACK's static table, so
    /// the compression state stays in sync with the peer's.
    private func openAndResetLocalOnlyStream() -> UInt32? {
        guard lastStream < 1 << 30 else { return nil }
        let (stream, outputEnd, eventCount): (HTTP2StreamID, Int, Int) = (
            allocateStreamID(), output.writerIndex, events.count
        )
        send(.headers(.init(headers: [":method": "GET", ":scheme": "http", ":path": "/"])), on: stream)
        let isOpen: Bool = output.writerIndex > outputEnd
        send(.rstStream(.cancel), on: stream)
        output.moveWriterIndex(to: outputEnd)
        events.removeSubrange(eventCount...)
        return isOpen ? UInt32(lastStream) : nil
    }

    /// Enlarges the connection-level window if it has run low. SwiftNIO accepts this only after the peer's preface.
    func widenConnectionWindow() {
        guard window < Self.connectionWindowBytes / 2 else { return }
        send(.windowUpdate(windowSizeIncrement: Self.connectionWindowBytes - window), on: .rootStream)
    }

    func send(_ payload: HTTP2Frame.FramePayload, on stream: HTTP2StreamID) {
        guard failure == nil else { return }
        channel.pipeline.syncOperations.write(
            NIOAny(HTTP2Frame(streamID: stream, payload: payload)), promise: nil)
    }

    /// Sends data in frames of at most 16 KiB. All data must use this method, because SwiftNIO doesn't know the peer's real frame
    /// size limit.
    func send(data: ByteBuffer, isEnd: Bool, on stream: HTTP2StreamID) {
        var rest: ByteBuffer = data
        while rest.readableBytes > HTTP2FrameAdapter.payloadBytesMaximum,
            let part = rest.readSlice(length: HTTP2FrameAdapter.payloadBytesMaximum)
        {
            send(.data(.init(data: .byteBuffer(part))), on: stream)
        }
        send(.data(.init(data: .byteBuffer(rest), endStream: isEnd)), on: stream)
    }

    func flush() { channel.pipeline.syncOperations.flush() }

    /// Writes a GOAWAY frame directly, bypassing SwiftNIO. After sending a GOAWAY itself, SwiftNIO would raise a connection error
    /// for data on a stream that the peer opened at the same time.
    func sendGoAway(lastStream: HTTP2StreamID, _ code: HTTP2ErrorCode, reason: ByteBuffer = ByteBuffer()) {
        HTTP2FrameAdapter.writeHeader(.goAway, length: 8 + reason.readableBytes, to: &output)
        output.writeMultipleIntegers(Int32(lastStream), UInt32(code.networkCode))
        output.writeImmutableBuffer(reason)
    }

    /// Writes a PING frame directly, bypassing SwiftNIO. `HTTP2FrameAdapter` marks a client's pings as acknowledgements, so
    /// SwiftNIO doesn't answer them.
    func sendPing(_ data: HTTP2PingData, isAck isAnswer: Bool) {
        HTTP2FrameAdapter.writeHeader(
            .ping, length: 8, flags: isAnswer ? HTTP2FrameAdapter.acknowledgement : 0, to: &output)
        // Write the ping data as an integer, because the `Collection` conformance of `HTTP2PingData` omits the last byte.
        output.writeInteger(data.integer)
    }

    /// Tells a client how many streams it may open. The limit that SwiftNIO enforces stays unchanged, so that a client isn't
    /// disconnected before it has received the new value.
    ///
    /// - Parameter isFirst: whether `output` still starts with the server's initial SETTINGS frame. If so, that frame's first
    ///   value is overwritten instead of sending a new frame.
    func sendStreamLimitSetting(_ streamsMaximum: Int, patchesInitialSettings isFirst: Bool) {
        guard !isFirst else {
            output.setInteger(UInt32(streamsMaximum), at: output.readerIndex + 11)
            return
        }
        HTTP2FrameAdapter.writeHeader(.settings, length: 6, to: &output)
        output.writeMultipleIntegers(UInt16(3), UInt32(streamsMaximum))
    }

    /// Must be called before the codec is released, because the channel and its pipeline refer to each other.
    func close() {
        failure = failure ?? .noError
        channel.close(promise: nil)
        channel.embeddedEventLoop.run()
    }

    private final class ByteWriter: ChannelOutboundHandler {
        typealias OutboundIn = IOData

        private unowned let codec: InMemoryHTTP2Codec

        init(_ codec: InMemoryHTTP2Codec) { self.codec = codec }

        func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
            if codec.failure == nil, case .byteBuffer(let bytes) = unwrapOutboundIn(data) {
                HTTP2FrameAdapter.writeFrameSplittingIfOversized(bytes, to: &codec.output)
            }
            promise?.succeed()
        }

        func flush(context: ChannelHandlerContext) {}
    }

    private final class FrameReader: ChannelInboundHandler, NIOHTTP2FrameDelegate {
        typealias InboundIn = HTTP2Frame

        private unowned let codec: InMemoryHTTP2Codec

        init(_ codec: InMemoryHTTP2Codec) { self.codec = codec }

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            codec.events.append(.received(unwrapInboundIn(data)))
        }

        func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
            if let update = event as? NIOHTTP2WindowUpdatedEvent {
                if update.streamID == .rootStream, let size = update.inboundWindowSize { codec.window = size }
            } else if let closed = event as? StreamClosedEvent {
                codec.events.append(.closed(closed.streamID, closed.reason))
            }
        }

        /// Reports a stream on which SwiftNIO refused to send. Errors by the peer aren't handled here: they are detected from the
        /// GOAWAY or RST_STREAM that SwiftNIO sends in response.
        func errorCaught(context: ChannelHandlerContext, error: any Error) {
            if let error = error as? NIOHTTP2Errors.StreamError {
                codec.events.append(.unsendable(error.streamID))
            }
        }

        /// Records a frame that SwiftNIO has written. A GOAWAY from SwiftNIO is dropped and recorded as a failure. Such a frame
        /// may claim that no stream was processed, which would make the peer retry requests unsafely.
        func wroteFrame(_ frame: HTTP2Frame) {
            if case .goAway(_, let code, _) = frame.payload {
                codec.failure = code
            } else {
                codec.events.append(.sent(frame))
            }
        }
    }
}

extension Limits {
    /// The maximum number of concurrent streams on one HTTP/2 connection.
    static let http2StreamsMaximum: Int = 1_024
    /// HTTP/2's initial flow-control window for a stream.
    static let http2StreamWindowBytes: Int = 65_535
}
