import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol

/// The HTTP process's end of one stream, which behaves like a non-blocking socket.
final class HTTPProcessStream {
    let id: UInt32
    /// The connection to schedule when a frame arrives. Nil after `halfCloseAndDiscardInput`, or once this process has reset the
    /// stream.
    var connection: HTTPConnection?
    /// For an upstream stream, the instance that the request goes to. Until `isOpened` is set, this is the preferred instance.
    /// Afterwards, this is the instance that was actually reached.
    var link: LinkID?
    var isOpened: Bool = false
    private(set) var input = ByteBuffer()
    private(set) var hasReceivedEnd: Bool = false
    /// Whether the stream has failed because the other end reset it. Input that arrived before the reset can still be read,
    /// unless the reset's reason doesn't allow delivery.
    private(set) var isReset: Bool = false
    /// Whether the stream is fully closed, so that no more frames are sent or received.
    private(set) var isGone: Bool = false

    private unowned let worker: HTTPWorker
    private var output = ByteBuffer()
    private var window: Int = Limits.httpWindowBytes
    private var consumed: Int = 0
    private var isFinished: Bool = false
    private var hasSentEnd: Bool = false
    private var closedAt: MonotonicTime?

    /// How long input is discarded after `halfCloseAndDiscardInput`. Data that arrives later resets the stream. An immediate
    /// reset could destroy the last response.
    private static let lingerTimeout: MonotonicTime.Duration = .seconds(10)

    init(_ id: UInt32, worker: HTTPWorker) {
        self.id = id
        self.worker = worker
    }

    var hasInput: Bool { input.readableBytes > 0 }
    /// Whether no more input will arrive.
    var hasEnded: Bool { hasReceivedEnd || isReset }
    var isAtEnd: Bool { hasEnded && !hasInput }
    var unsentByteCount: Int { output.readableBytes }
    var isCongested: Bool { output.readableBytes > 0 }

    // MARK: Reading

    /// Passes the next buffered input, which may be empty, to `body`. `body` consumes bytes by advancing its argument, and any
    /// bytes left there stay unread.
    func read<Result>(_ body: (inout UnsafeRawBufferPointer) -> Result) -> Result {
        let (result, count): (Result, Int) = input.withUnsafeReadableBytes { bytes in
            let offered: Int = min(bytes.count, Limits.httpReadBytes)
            var rest = UnsafeRawBufferPointer(start: bytes.baseAddress, count: offered)
            return (body(&rest), offered - rest.count)
        }
        consume(count)
        return result
    }

    /// Passes the next input to `body`, and consumes all of it.
    func consumeInput(_ body: (UnsafeRawBufferPointer) -> Void) {
        read {
            body($0)
            $0 = UnsafeRawBufferPointer(start: nil, count: 0)
        }
    }

    private func consume(_ count: Int) {
        input.moveReaderIndex(forwardBy: count)
        input.discardReadBytesAndShrink()
        consumed += count
        guard consumed >= Limits.httpWindowBytes / 4, !isGone else { return }
        worker.channel.send(.credit(id, consumed))
        consumed = 0
    }

    // MARK: Writing

    /// Sends or buffers all of `bytes`. To bound the buffer, stop writing while `isCongested` is true.
    func write(_ bytes: UnsafeRawBufferPointer) {
        guard !bytes.isEmpty, !isFinished else { return }
        guard !isGone else {
            // As in TCP, writing to a peer that has closed its socket causes a reset.
            if !isReset { worker.scheduleConnectionToRun(connection) }
            isReset = true
            return
        }
        let sent: Int = isCongested ? 0 : send(bytes)
        if sent < bytes.count { output.writeBytes(UnsafeRawBufferPointer(rebasing: bytes[sent...])) }
    }

    func write(_ buffer: inout ByteBuffer) {
        guard buffer.readableBytes > 0 else { return }
        buffer.withUnsafeReadableBytes(write)
        buffer.moveReaderIndex(to: buffer.writerIndex)
        buffer.discardReadBytesAndShrink()
    }

    private func send(_ bytes: UnsafeRawBufferPointer) -> Int {
        let count: Int = min(bytes.count, window)
        if count > 0 { worker.channel.send(.data(id, UnsafeRawBufferPointer(rebasing: bytes[..<count]))) }
        window -= count
        return count
    }

    private func flush() {
        guard !isGone else { return }
        output.readWithUnsafeReadableBytes(send)
        output.discardReadBytesAndShrink()
        guard isFinished, !hasSentEnd, !isCongested else { return }
        hasSentEnd = true
        worker.channel.send(.end(id))
        if hasReceivedEnd { removeFromWorker() }
    }

    // MARK: Closing

    /// Half-closes the stream after the buffered output has been sent.
    func halfCloseAfterFlush() {
        isFinished = true
        flush()
    }

    /// Half-closes the stream like `halfCloseAfterFlush`, and also discards all input.
    func halfCloseAndDiscardInput() {
        connection = nil
        closedAt = closedAt ?? worker.now
        consume(input.readableBytes)
        halfCloseAfterFlush()
    }

    /// Sends the buffered output, then resets the stream.
    func flushAndReset() {
        while isCongested {
            window = Limits.httpWindowBytes
            flush()
        }
        sendResetAndRemove(reason: .workloadReset)
    }

    /// Resets the stream immediately, dropping all data in transit.
    func resetImmediately() { sendResetAndRemove(reason: .protocolError) }

    private func sendResetAndRemove(reason: CloseReason) {
        if !isGone { worker.channel.send(.reset(id, reason)) }
        (connection, input, isFinished) = (nil, ByteBuffer(), true)
        removeFromWorker()
    }

    private func removeFromWorker() {
        guard !isGone else { return }
        (isGone, output) = (true, ByteBuffer())
        worker.remove(self)
    }

    // MARK: Receiving from the sidecar

    func receive(_ frame: HTTPProcessFrame) {
        worker.scheduleConnectionToRun(connection)
        switch frame {
        case .message: break
        case .data(_, let bytes):
            input.writeBytes(bytes)
            guard let closedAt else { return }
            if worker.now - closedAt > Self.lingerTimeout { flushAndReset() } else { consume(bytes.count) }
        case .credit(_, let count):
            window += count
            flush()
        case .end:
            hasReceivedEnd = true
            if hasSentEnd { removeFromWorker() }
        case .reset(_, let reason):
            if !reason.allowsDelivery { (input, hasReceivedEnd) = (ByteBuffer(), false) }
            // A reset that follows the end of the stream and allows delivery isn't a failure, because the peer's sidecar may
            // simply have exited. But a reset that the workload itself caused is always a failure.
            isReset = !hasReceivedEnd || reason == .workloadReset
            removeFromWorker()
        }
    }
}
