// An HTTP/2 connection of the HTTP process, with the buffers and flow control of its streams.
//
// Each stream is paired with one on the other connection. A stream's window grows only as the paired stream forwards the data, so
// a stalled reader blocks only its own stream.

import NIOCore
import NIOHPACK
import NIOHTTP2
import Primitives

final class HTTP2Stream {
    enum EndOfStream {
        case plain
        case trailers(HPACKHeaders)
    }

    // `call` is the stream's request and response. `counterpart` is the paired stream on the other HTTP/2 connection. The code
    // that forwards between the two connections sets both, and clears them when the stream closes.
    var call: HTTP2Exchange?
    var counterpart: HTTP2Stream?

    /// The stream's ID, or the root stream's ID while the request is waiting to be sent.
    fileprivate(set) var id: HTTP2StreamID
    fileprivate(set) var isClosed: Bool = false
    fileprivate var head: (headers: HPACKHeaders, isEnd: Bool)?
    fileprivate var pending = ByteBuffer()
    fileprivate var ending: EndOfStream?
    /// The number of bytes buffered in SwiftNIO until the peer's flow-control window opens.
    fileprivate var blockedByteCount: Int = 0
    fileprivate var window: Int = Limits.http2StreamWindowBytes
    fileprivate var hasReceivedEnd: Bool = false
    fileprivate var hasSentEnd: Bool = false
    fileprivate var stopsInputAfterEnd: Bool = false
    fileprivate var isQueued: Bool = false
    fileprivate var openedAt = MonotonicTime(nanoseconds: 0)
    fileprivate var needsWindow: Bool = false

    fileprivate init(_ id: HTTP2StreamID) { self.id = id }

    var isStarted: Bool { id != .rootStream }
    var unsentByteCount: Int { pending.readableBytes + blockedByteCount }
}

final class HTTP2Connection {
    enum CloseCause: Equatable {
        case finished
        /// The server states that it hasn't processed the request, or the request was never sent.
        case unprocessed
        case reset(HTTP2ErrorCode)
        case connectionLost
        case notHTTP2
    }

    enum Event {
        case headers(HTTP2Stream, HPACKHeaders, isEnd: Bool)
        case data(HTTP2Stream, ByteBuffer, isEnd: Bool)
        case closed(HTTP2Stream, CloseCause)
        /// SwiftNIO has rejected a request or the connection as invalid.
        case invalid
        /// The client has sent a PING to check that the server is alive.
        case ping(HTTP2PingData)
        /// The server has sent GOAWAY with ENHANCE_YOUR_CALM and this debug data.
        case complaint(ByteBuffer)
    }

    private(set) var streams: [HTTP2StreamID: HTTP2Stream] = [:]
    /// Whether this client is waiting for a PING acknowledgement.
    private(set) var isProbing: Bool = false
    /// The stream limit that this server has announced, or nil if none yet. While it is nil, the server sends nothing to the client.
    private(set) var announcedMaximum: Int?
    private var isLost: Bool = false

    private let pipe: HTTPProcessStream
    private let codec: InMemoryHTTP2Codec
    private let isServer: Bool
    private var events = CircularBuffer<Event>(initialCapacity: 4)
    /// The requests that haven't been sent yet. They wait for the server's SETTINGS frame, for a free stream under the server's
    /// limit, or for room in the connection's output.
    private var unstarted = CircularBuffer<HTTP2Stream>(initialCapacity: 2)
    private var sending: [HTTP2Stream] = []
    private var receiving: [HTTP2Stream] = []
    private var hasReceivedBytes: Bool = false
    /// The peer's limit on concurrent streams, or nil until its SETTINGS frame arrives. No request is sent before then, because
    /// the peer might be an HTTP/1 server, which could misread the HTTP/2 bytes as a different request.
    private(set) var streamsMaximum: Int?
    private var lastStream: HTTP2StreamID = .rootStream
    /// The last stream ID and error code of the GOAWAY that this server has sent, or this client has received.
    private var goAway: (lastStream: HTTP2StreamID, code: HTTP2ErrorCode)?

    /// The amount of unsent output at which a server stops reading, so that responses can't pile up. Clients never pause, to
    /// avoid deadlock.
    private static let pausingOutputBytes: Int = 1 << 20
    /// The connection is aborted when this many bytes of output are unsent. Flow control keeps DATA frames below this limit, so
    /// only a flood of other frames reaches it.
    private static let outputBytesMaximum: Int = 128 << 20

    init(_ mode: NIOHTTP2Handler.ParserMode, pipe: HTTPProcessStream) {
        self.pipe = pipe
        codec = InMemoryHTTP2Codec(mode)
        isServer = mode == .server
    }

    var isIdle: Bool { streams.isEmpty && unstarted.isEmpty && events.isEmpty }
    var hasFailed: Bool { codec.failure != nil }
    var isClosing: Bool { isLost || goAway != nil }
    var acceptsNewStreams: Bool { !isClosing && Int32(lastStream) < 1 << 30 }
    var unsentByteCount: Int { streams.values.reduce(0) { $0 + $1.unsentByteCount } }
    var isNotHTTP2: Bool { isLost && hasReceivedBytes && streamsMaximum == nil }
    var hasEvents: Bool { !events.isEmpty }

    // MARK: Receiving

    func nextEvent() -> Event? {
        while events.isEmpty, !isLost, readAvailableInput() {}
        return events.popFirst()
    }

    private func readAvailableInput() -> Bool {
        if let code = codec.failure {
            if goAway == nil, isServer || streamsMaximum != nil {
                codec.sendGoAway(lastStream: isServer ? lastStream : .rootStream, code)
            }
            if isServer { events.append(.invalid) }
            handleConnectionLoss()
        } else if pipe.unsentByteCount > Self.outputBytesMaximum {
            pipe.resetImmediately()
            handleConnectionLoss()
        } else if !pipe.hasInput {
            guard pipe.hasEnded else { return false }
            handleConnectionLoss()
        } else {
            guard !isServer || pipe.unsentByteCount + codec.output.readableBytes < Self.pausingOutputBytes
            else { return false }
            hasReceivedBytes = true
            pipe.consumeInput(codec.receive)
            handleCodecEvents()
        }
        return true
    }

    private func handleCodecEvents() {
        var index: Int = 0
        while index < codec.events.count {
            let event: InMemoryHTTP2Codec.Event = codec.events[index]
            index += 1
            switch event {
            case .received(let frame): receive(frame)
            case .sent(let frame): handleSentFrame(frame)
            case .closed(let id, let code):
                if let stream = streams[id] { close(stream, closeCause(of: id, code)) }
            case .unsendable(let id): if let stream = streams[id] { reset(stream, .internalError) }
            }
        }
        codec.events.removeAll(keepingCapacity: codec.events.capacity <= 256)
    }

    private func receive(_ frame: HTTP2Frame) {
        let id: HTTP2StreamID = frame.streamID
        switch frame.payload {
        case .headers(let content):
            if isServer, id > lastStream { (streams[id], lastStream) = (HTTP2Stream(id), id) }
            guard let stream = streams[id] else { return }
            if isServer, let goAway, id > goAway.lastStream { return reset(stream, .refusedStream) }
            stream.hasReceivedEnd = content.endStream
            events.append(.headers(stream, content.headers, isEnd: content.endStream))
        case .data(let content):
            guard let stream = streams[id], case .byteBuffer(let bytes) = content.data else { return }
            stream.hasReceivedEnd = content.endStream
            stream.window -= bytes.readableBytes + (content.paddingBytes.map { $0 + 1 } ?? 0)
            events.append(.data(stream, bytes, isEnd: content.endStream))
            guard !stream.needsWindow, !content.endStream else { return }
            stream.needsWindow = true
            receiving.append(stream)
        case .settings(.settings(let settings)):
            streamsMaximum =
                settings.last { $0.parameter == .maxConcurrentStreams }?.value ?? streamsMaximum
        case .ping(let data, let isAnswer) where isAnswer:
            if isServer { events.append(.ping(data)) } else { isProbing = false }
        case .goAway(let last, let code, let reason) where !isServer:
            if code == .enhanceYourCalm {
                events.append(
                    .complaint(ByteBuffer(bytes: (reason ?? ByteBuffer()).readableBytesView.prefix(256))))
            }
            goAway = (last, code)
            while let stream = unstarted.popFirst() { close(stream, .unprocessed) }
        default: break
        }
    }

    private func handleSentFrame(_ frame: HTTP2Frame) {
        switch frame.payload {
        case .data(let content):
            guard let stream = streams[frame.streamID] else { return }
            stream.blockedByteCount -= content.data.readableBytes
            stream.hasSentEnd = content.endStream
        case .headers(let content): if content.endStream { streams[frame.streamID]?.hasSentEnd = true }
        case .rstStream: if isServer, frame.streamID > lastStream { events.append(.invalid) }
        default: break
        }
    }

    /// Returns why a stream was closed. A stream above the last stream ID of a GOAWAY counts as unprocessed, unless the GOAWAY
    /// has an error code. Some servers always set that ID to 0 when they report an error, even if they have processed streams.
    private func closeCause(of id: HTTP2StreamID, _ code: HTTP2ErrorCode?) -> CloseCause {
        if let goAway, id > goAway.lastStream {
            return goAway.code == .noError ? .unprocessed : .connectionLost
        }
        return code.map { $0 == .refusedStream ? .unprocessed : .reset($0) } ?? .finished
    }

    // MARK: Sending

    func sendSettings(maxConcurrentStreams streamsMaximum: Int) {
        let maximum: Int = min(streamsMaximum, Limits.http2StreamsMaximum)
        guard maximum != announcedMaximum else { return }
        codec.sendStreamLimitSetting(maximum, patchesInitialSettings: announcedMaximum == nil)
        announcedMaximum = maximum
    }

    func sendLivenessPing() {
        guard !isProbing, !isLost else { return }
        isProbing = true
        codec.sendPing(HTTP2PingData(), isAck: false)
    }

    func answerPing(_ data: HTTP2PingData) { codec.sendPing(data, isAck: true) }

    /// The request that has waited longest to be sent, with its deadline.
    var oldestUnstarted: (stream: HTTP2Stream, deadline: MonotonicTime, isAtLimit: Bool)? {
        guard let stream = unstarted.first else { return nil }
        let isAtLimit: Bool = streamsMaximum.map { streams.count >= $0 } ?? false
        return (
            stream, stream.openedAt + (isAtLimit ? Limits.http2LimitWait : Limits.http2ProgramWait), isAtLimit
        )
    }

    func openStream(_ headers: HPACKHeaders, isEnd: Bool, at now: MonotonicTime) -> HTTP2Stream {
        let stream = HTTP2Stream(.rootStream)
        (stream.head, stream.openedAt) = ((headers, isEnd), now)
        unstarted.append(stream)
        return stream
    }

    func respond(_ headers: HPACKHeaders, isEnd: Bool, on stream: HTTP2Stream) {
        if !stream.isClosed { codec.send(.headers(.init(headers: headers, endStream: isEnd)), on: stream.id) }
    }

    func send(_ bytes: ByteBuffer, ending: HTTP2Stream.EndOfStream?, on stream: HTTP2Stream) {
        guard !stream.isClosed else { return }
        if bytes.readableBytes > 0 { stream.pending.writeImmutableBuffer(bytes) }
        stream.ending = ending
        enqueueForSending(stream)
    }

    /// Tells the client to stop sending, once it has the whole response.
    func stopClientUpload(of stream: HTTP2Stream) {
        guard !stream.hasReceivedEnd else { return }
        stream.stopsInputAfterEnd = true
        enqueueForSending(stream)
    }

    private func enqueueForSending(_ stream: HTTP2Stream) {
        if !stream.isQueued { sending.append(stream) }
        stream.isQueued = true
    }

    /// Sends queued requests and data, as far as the stream limit and backpressure allow.
    func sendQueuedRequestsAndData() {
        while streams.count < streamsMaximum ?? 0, !pipe.isCongested, let stream = unstarted.popFirst() {
            guard let head = stream.head.take() else { continue }
            lastStream = codec.allocateStreamID()
            stream.id = lastStream
            streams[stream.id] = stream
            codec.send(.headers(.init(headers: head.headers, endStream: head.isEnd)), on: stream.id)
        }
        guard !sending.isEmpty || !codec.events.isEmpty else { return }
        for stream in sending where !pipe.isCongested { sendPendingData(of: stream) }
        codec.flush()
        handleCodecEvents()
        for stream in sending {
            if stream.stopsInputAfterEnd, stream.hasSentEnd { reset(stream, .noError) }
            stream.isQueued =
                !stream.isClosed
                && (stream.pending.readableBytes > 0 || stream.ending != nil || stream.stopsInputAfterEnd)
        }
        sending.removeAll { !$0.isQueued }
    }

    /// Passes a stream's pending data to SwiftNIO, one buffer at a time, so that many tiny frames can't use more memory than
    /// their payload.
    private func sendPendingData(of stream: HTTP2Stream) {
        guard stream.isStarted, !stream.isClosed, stream.blockedByteCount == 0 else { return }
        let ending: HTTP2Stream.EndOfStream? = stream.ending.take()
        let isEnd: Bool = if case .plain? = ending { true } else { false }
        if stream.pending.readableBytes > 0 || isEnd {
            stream.blockedByteCount = stream.pending.readableBytes
            codec.send(data: stream.pending, isEnd: isEnd, on: stream.id)
            stream.pending = ByteBuffer()
        }
        if case .trailers(let trailers)? = ending {
            codec.send(.headers(.init(headers: trailers, endStream: true)), on: stream.id)
        }
    }

    /// Widens the receive windows of streams whose paired streams have room, and writes all output to the pipe.
    func flush() {
        // Divide 4 MiB among the streams: a few streams get large windows, and many get the initial size.
        let target: Int = min(max((4 << 20) / max(1, streams.count), Limits.http2StreamWindowBytes), 1 << 20)
        receiving.removeAll { stream in
            stream.needsWindow = !stream.isClosed && !stream.hasReceivedEnd && stream.window < target / 2
            guard stream.needsWindow, let counterpart = stream.counterpart, counterpart.isStarted else {
                return !stream.needsWindow
            }
            let increment: Int = target - stream.window - counterpart.unsentByteCount
            guard increment >= target / 4 else { return false }
            stream.window += increment
            codec.send(.windowUpdate(windowSizeIncrement: increment), on: stream.id)
            return false
        }
        if streamsMaximum != nil, !isLost { codec.widenConnectionWindow() }
        handleCodecEvents()
        writeOutput()
    }

    private func writeOutput() { if !isServer || announcedMaximum != nil { pipe.write(&codec.output) } }

    // MARK: Closing

    /// Resets a stream. If `afterData` is true, as much pending data as flow control allows is sent first.
    func reset(_ stream: HTTP2Stream, _ code: HTTP2ErrorCode, afterData: Bool = false) {
        guard !stream.isClosed else { return }
        if afterData {
            sendPendingData(of: stream)
            codec.flush()
        }
        if stream.isStarted {
            codec.send(.rstStream(code), on: stream.id)
        } else if let index = unstarted.firstIndex(where: { $0 === stream }) {
            unstarted.remove(at: index)
        }
        close(stream, .reset(code))
    }

    private func close(_ stream: HTTP2Stream, _ closure: CloseCause) {
        (stream.isClosed, stream.head, stream.pending, stream.blockedByteCount) = (true, nil, ByteBuffer(), 0)
        streams[stream.id] = nil
        events.append(.closed(stream, closure))
    }

    /// Sends GOAWAY, so that the client sends further requests on a new connection.
    ///
    /// - Parameter declined: streams that weren't processed. If the connection's newest streams are declined, the GOAWAY's last
    ///   stream ID is lowered to exclude them, because some clients retry only requests above that ID.
    func refuseNewStreams(including declined: [HTTP2Stream]) {
        guard !isClosing else { return }
        let ids: Set<HTTP2StreamID> = Set(declined.map(\.id))
        var last: HTTP2StreamID = lastStream
        while ids.contains(last) { last = last == 1 ? .rootStream : last.advanced(by: -2) }
        goAway = (last, .noError)
        codec.sendGoAway(lastStream: last, .noError)
    }

    /// Forwards a server's ENHANCE_YOUR_CALM to the client. A gRPC client lengthens its keepalive interval when it reads
    /// `too_many_pings`.
    func sendEnhanceYourCalmGoAway(_ reason: ByteBuffer) {
        guard !isClosing else { return }
        goAway = (lastStream, .enhanceYourCalm)
        codec.sendGoAway(lastStream: lastStream, .enhanceYourCalm, reason: reason)
    }

    private func handleConnectionLoss() {
        (isLost, isProbing) = (true, false)
        for stream in streams.values.sorted(by: { $0.id < $1.id }) { close(stream, .connectionLost) }
        while let stream = unstarted.popFirst() {
            close(stream, isNotHTTP2 ? .notHTTP2 : .unprocessed)
        }
    }

    /// Resets the connection without sending GOAWAY.
    func abort() {
        handleConnectionLoss()
        events.removeAll()
        pipe.flushAndReset()
        codec.close()
    }

    func close() {
        writeOutput()
        codec.close()
    }
}

extension Limits {
    /// How long a request waits for a free stream while the program's limit on concurrent streams is reached.
    static let http2LimitWait: MonotonicTime.Duration = .seconds(10)
    /// How long a request waits for a program that hasn't sent its settings or isn't reading.
    static let http2ProgramWait: MonotonicTime.Duration = .seconds(60)
}
