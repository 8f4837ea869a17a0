// The socket of a session, watched by the event loop's own epoll instance. It uses TCP, or a Unix socket if both sidecars belong
// to the same user on one host. A Unix socket also carries the workloads' socket descriptors.

import CLinuxShims
import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO

/// Receives the events of a `SessionSocket`. The handler owns the encrypted sidecar-to-sidecar session on that socket.
protocol SessionSocketHandler: AnyObject {
    /// Handles received bytes. They are valid only during this call, because their storage is reused for the next read.
    func socketDidRead(_ bytes: inout ByteBuffer)
    /// Called when the socket can accept more output again: `hasRoom` has become true, or `hasTurnQueued` has become false.
    func socketDidBecomeWritable()
    /// Called once, as the final callback, when the socket has closed. Never called from inside a call to the socket.
    func socketDidClose(_ socket: SessionSocket, reason why: String)
}

/// A session's socket, which writes as much as the kernel accepts immediately and buffers the rest. Must be used on its event loop.
final class SessionSocket: SocketHandler {
    /// The socket's descriptor, or -1 after it has been closed.
    private(set) var descriptor: Int32
    private let events: SocketEventDispatcher
    /// The handler of the socket's events. The reference is strong until the socket closes, so that the handler can still send
    /// GOODBYE after its other owners have released it.
    private var user: (any SessionSocketHandler)?

    private var unsent: [ByteBuffer] = []
    private(set) var unsentByteCount = 0
    /// Whether the socket accepts more output. Becomes false at `outputBytesMaximum` unsent bytes, and true again at `outputBytesLow`.
    private(set) var hasRoom = true
    /// Whether the kernel still has unsent stream data for a slow connection. Large payloads wait meanwhile, because the kernel
    /// would accept far more data than it can send soon.
    private(set) var hasTurnQueued = false
    private var awaitsRoom = false
    private var pacing = TCPSendPacer()
    /// Whether the sending direction is closed. A FIN follows the unsent bytes.
    private var isFinished = false

    let isLocal: Bool
    /// `lent` holds the file descriptors to send with the next bytes. `borrowed` holds the file descriptors that were received
    /// and haven't been taken yet.
    private var lent: [Int32] = []
    private var borrowed: [Int32] = []
    /// Whether sending is paused because the kernel temporarily refuses to pass more file descriptors. The socket still has room
    /// for bytes.
    private var isResting = false

    /// Wraps a connected socket, and takes ownership of `descriptor`.
    init(_ descriptor: Int32, _ events: SocketEventDispatcher, user: any SessionSocketHandler) {
        self.descriptor = descriptor
        self.events = events
        self.user = user
        isLocal = Socket.value(.socketLevel(SO_DOMAIN), of: descriptor) == AF_UNIX
        guard !isLocal else { return }
        // Errors are ignored, because the connection works without any of these options.
        Socket.set(.noDelay, on: descriptor)
        Socket.set(.tcp(TCPSendPacer.notSentLowWater), to: 128 << 10, on: descriptor)
        // Cap the retransmission timeout, which Linux 6.15 and later allow. Otherwise TCP doubles it up to 120 s.
        Socket.set(
            .tcp(SessionSocket.retransmissionMaximum), to: Int32(Limits.retransmissionDuration.milliseconds),
            on: descriptor)
    }

    deinit {
        if descriptor >= 0 { Glibc.close(descriptor) }
        for other in lent + borrowed { Glibc.close(other) }
    }

    /// TCP_RTO_MAX_MS, which the Glibc module doesn't export.
    static let retransmissionMaximum: Int32 = 44

    /// Starts watching the socket for input.
    func startWatchingForInput() {
        if !events.watchLevelTriggered(SocketEventDispatcher.input, of: descriptor, for: self) {
            close("cannot poll the socket: \(SystemError("epoll_ctl"))")
        }
    }

    var remoteEndpoint: Endpoint? { descriptor < 0 ? nil : Socket.peerEndpoint(of: descriptor) }

    func handleEvents(_ events: UInt32) {
        guard descriptor >= 0 else { return }
        if events & SocketEventDispatcher.output != 0, awaitsRoom { flush() }
        // Read on hang-ups and errors too, so that they are detected after the bytes that preceded them.
        if events & ~SocketEventDispatcher.output != 0, descriptor >= 0 { read() }
    }

    /// Reads once per event loop iteration, to be fair to other sockets. epoll reports any remaining data again.
    private func read() {
        switch isLocal ? events.read(descriptor, taking: &borrowed) : events.read(descriptor) {
        case .bytes(var bytes, _): user?.socketDidRead(&bytes)
        case .nothing: break
        case .end: close("the peer closed the connection")
        case .failure(let code): close("\(SystemError("read", code: code))")
        }
    }

    // MARK: Descriptors

    /// Queues a duplicate of the descriptor `other`, to be sent to the peer no later than the next bytes written.
    func queueDescriptorForSending(_ other: Int32) {
        let copy = fcntl(other, F_DUPFD_CLOEXEC, 0)
        guard copy >= 0 else { return close("\(SystemError("cannot pass on a workload's connection"))") }
        lent.append(copy)
    }

    /// Takes the descriptor that arrived first.
    func takeOldestReceivedDescriptor() -> Int32? { borrowed.isEmpty ? nil : borrowed.removeFirst() }

    /// Sends the queued descriptors, each batch with at least one byte.
    ///
    /// - Returns: the number of bytes sent, or -1 if the connection has failed.
    private func sendQueuedDescriptors() -> Int {
        var total = 0
        while !lent.isEmpty, let first = unsent.first {
            let some = Array(lent.prefix(Int(MESH_DESCRIPTORS_MAXIMUM)))
            let size = some.count < lent.count ? 1 : first.readableBytes
            let sent = first.withUnsafeReadableBytes {
                mesh_send(descriptor, $0.baseAddress, size, some, some.count)
            }
            guard sent > 0 else {
                // ETOOMANYREFS means that this user's processes have too many descriptors in flight, so retry shortly.
                if sent < 0, errno == ETOOMANYREFS {
                    pauseSending()
                    return total
                }
                return sent == 0 || errno == EAGAIN ? total : -1
            }
            total += sent
            for other in some { Glibc.close(other) }
            lent.removeFirst(some.count)
            unsent[0].moveReaderIndex(forwardBy: sent)
            if unsent[0].readableBytes == 0 { unsent.removeFirst() }
        }
        return total
    }

    private func pauseSending() {
        isResting = true
        events.schedule(.milliseconds(10)) { [self] in
            isResting = false
            if descriptor >= 0 { flush() }
        }
    }

    // MARK: Writing

    var pace: TCPPacingState { pacing.pace }
    var isBBRRefused: Bool { pacing.isBBRRefused }

    /// Updates the pacing from the TCP connection's statistics. Called before large payloads are encrypted.
    func updatePacingFromTCPStatistics() {
        if !isLocal, descriptor >= 0 { pacing.updatePacingFromTCPStatistics(socket: descriptor) }
    }

    func write(_ bytes: ByteBuffer) {
        guard descriptor >= 0, !isFinished else { return }
        let isBehindOthers: Bool = awaitsRoom && !unsent.isEmpty
        unsent.append(bytes)
        unsentByteCount += bytes.readableBytes
        if isBehindOthers { updateOutputBackpressure() } else { flush() }
    }

    /// Writes the buffered bytes. Whatever the kernel doesn't accept now is sent when the socket becomes writable.
    private func flush() {
        guard !isResting else { return updateOutputBackpressure() }
        var count = lent.isEmpty ? 0 : sendQueuedDescriptors()
        if lent.isEmpty, !unsent.isEmpty, count >= 0 {
            let more = SocketEventDispatcher.send(&unsent, to: descriptor, isLast: false)
            count = more < 0 ? more : count + more
        }
        // On a write error, just drop the output. The next read detects the failure, after the peer's last data.
        if count < 0 { unsent = [] }
        unsentByteCount = unsent.isEmpty ? 0 : unsentByteCount - count
        let hadTurnQueued: Bool = hasTurnQueued
        hasTurnQueued =
            pace.isSlow
            && (!unsent.isEmpty
                || (hadTurnQueued || count > Session.coalescedBytesMaximum)
                    && Poll.pendingEvents(of: .output(descriptor)) == 0)
        if hadTurnQueued, !hasTurnQueued { user?.socketDidBecomeWritable() }
        if awaitsRoom != ((!unsent.isEmpty || hasTurnQueued) && !isResting) {
            awaitsRoom.toggle()
            events.changeEvents(
                descriptor,
                to: awaitsRoom
                    ? SocketEventDispatcher.input | SocketEventDispatcher.output : SocketEventDispatcher.input
            )
        }
        if unsent.isEmpty, isFinished { shutdown(descriptor, Int32(SHUT_WR)) }
        updateOutputBackpressure()
    }

    private func updateOutputBackpressure() {
        if hasRoom {
            hasRoom = unsentByteCount < PeerLink.outputBytesMaximum
        } else if unsentByteCount <= PeerLink.outputBytesLow {
            hasRoom = true
            user?.socketDidBecomeWritable()
        }
    }

    // MARK: Closing

    /// Shuts down the sending direction after the buffered bytes have been sent.
    func shutDownWriting() {
        guard !isFinished, descriptor >= 0 else { return }
        isFinished = true
        if unsent.isEmpty { shutdown(descriptor, Int32(SHUT_WR)) }
    }

    /// Closes the socket immediately, and drops any unsent bytes.
    func close(_ why: String = "closed locally") {
        guard descriptor >= 0 else { return }
        events.removeHandler(descriptor)
        Glibc.close(descriptor)
        descriptor = -1
        unsent = []
        events.eventLoop.assumeIsolated().execute { [self] in
            let user = user
            self.user = nil
            user?.socketDidClose(self, reason: why)
        }
    }
}
