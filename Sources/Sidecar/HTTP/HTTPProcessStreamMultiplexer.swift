import Identity
import NIOCore
import Primitives
import SidecarProtocol
import Transport

/// The sidecar's end of the streams to its HTTP process. A flow uses this link in the same way as a session with a peer.
final class HTTPProcessStreamMultiplexer: StreamTransport {
    private final class MultiplexedStreamState {
        let end: any LocalStreamHandler
        var window: Int = Limits.httpWindowBytes
        /// The number of consumed bytes for which credit hasn't been returned to the HTTP process yet.
        var consumed: Int = 0
        var hasSentEnd: Bool = false
        var hasReceivedEnd: Bool = false

        init(_ end: any LocalStreamHandler) { self.end = end }
    }

    private let channel: any HTTPFrameSink
    private var streams: [HTTPStreamNumberKey: MultiplexedStreamState] = [:]
    /// The stream that received the most recent data frames. Its handler is flushed when data for another stream arrives, so that
    /// consecutive frames are written together.
    private var receiver: (id: UInt32, end: any LocalStreamHandler)?
    private var lastStream: UInt32 = .max

    init(_ channel: any HTTPFrameSink) { self.channel = channel }

    func allocateStreamID() -> StreamID {
        repeat { lastStream &+= 2 } while streams[HTTPStreamNumberKey(lastStream)] != nil
        return StreamID(number: lastStream)
    }

    func attach(_ end: any LocalStreamHandler, to id: StreamID) {
        streams[HTTPStreamNumberKey(id.number)] = MultiplexedStreamState(end)
    }

    func hasStream(_ id: StreamID) -> Bool { streams[HTTPStreamNumberKey(id.number)] != nil }

    // MARK: Sending to the HTTP process

    func write(_ bytes: ByteBuffer, on id: StreamID) -> Bool {
        guard let stream = streams[HTTPStreamNumberKey(id.number)] else { return false }
        bytes.withUnsafeReadableBytes { channel.send(.data(id.number, $0)) }
        stream.window -= bytes.readableBytes
        return stream.window > 0
    }

    func finishSending(on id: StreamID) {
        guard let stream = streams[HTTPStreamNumberKey(id.number)], !stream.hasSentEnd else { return }
        stream.hasSentEnd = true
        channel.send(.end(id.number))
        if stream.hasReceivedEnd { streams[HTTPStreamNumberKey(id.number)] = nil }
    }

    func resetStream(_ id: StreamID, _ reason: CloseReason) {
        if streams.removeValue(forKey: HTTPStreamNumberKey(id.number)) != nil {
            channel.send(.reset(id.number, reason))
        }
    }

    func reportConsumedBytes(_ count: Int, on id: StreamID) {
        guard let stream = streams[HTTPStreamNumberKey(id.number)] else { return }
        stream.consumed += count
        guard stream.consumed >= Limits.httpWindowBytes / 4 else { return }
        channel.send(.credit(id.number, stream.consumed))
        stream.consumed = 0
    }

    // These `StreamTransport` requirements are trivial, because the channel to the HTTP process delivers all frames in order and
    // carries no datagrams.
    var finishesStreams: Bool { true }
    func isStreamAccepted(_ id: StreamID) -> Bool { true }
    func queuedByteCount(on id: StreamID) -> Int { 0 }
    func writeDatagram(_ bytes: ByteBuffer, on id: StreamID, port: UInt16?) {}
    func send(_ frame: ControlFrame) {}

    // MARK: Receiving from the HTTP process

    func receive(_ frame: HTTPProcessFrame) {
        switch frame {
        case .message: break
        case .data(let id, let bytes):
            if receiver?.id != id { finishReceivedBatch() }
            guard let stream = streams[HTTPStreamNumberKey(id)], !stream.hasReceivedEnd else { return }
            var copy: ByteBuffer = ByteBufferAllocator().buffer(capacity: bytes.count)
            copy.writeBytes(bytes)
            stream.end.receive(copy)
            receiver = (id, stream.end)
        case .credit(let id, let count):
            guard let stream = streams[HTTPStreamNumberKey(id)] else { return }
            let wasBlocked: Bool = stream.window <= 0
            stream.window = min(stream.window + count, Limits.httpWindowBytes)
            if wasBlocked, stream.window > 0 { stream.end.streamDidBecomeWritable() }
        case .end(let id):
            guard let stream = streams[HTTPStreamNumberKey(id)] else { return }
            stream.hasReceivedEnd = true
            if stream.hasSentEnd { streams[HTTPStreamNumberKey(id)] = nil }
            stream.end.receiveEndOfStream()
        case .reset(let id, let reason):
            streams.removeValue(forKey: HTTPStreamNumberKey(id))?.end.receiveReset(
                reason == .workloadReset ? reason : .protocolError)
        }
    }

    func finishReceivedBatch() { receiver.take()?.end.flushReceivedPayload() }

    /// Resets all streams, because the process has exited.
    func close() {
        let open: [MultiplexedStreamState] = Array(streams.values)
        streams = [:]
        for stream in open { stream.end.receiveReset(.protocolError) }
    }
}

/// A stream number as a dictionary key. The key is cheap to hash, because every frame needs a lookup.
struct HTTPStreamNumberKey: SequentialIdentifier {
    let number: UInt64

    init(_ stream: UInt32) { number = UInt64(stream) }
}
