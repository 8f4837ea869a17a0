// The connection (TCP or a Unix socket) to a peer's sidecar, and the encrypted session that runs on it.
//
// Theory of operation
//
//   dialling ──▶ handshaking ──▶ established ──▶ closed
//      ▲──────────────┘ (next endpoint)
//
//   Endpoints are dialled in order, with relays last. The next dial starts as soon as one fails or has been silent for
//   `dialPause`. The first connection gets the handshake. Later ones are closed, and redialled if that handshake fails.
//
//   A link runs on one event loop. Each read is split into records, which are all decrypted into one buffer before
//   their frames are dispatched; payloads are passed on as slices of that buffer, without copying. For writing, the
//   session collects the frames of one event loop iteration, and large payloads are encrypted from their read buffer
//   directly into `output`. The output is normally sent in one write at the end of the iteration.
//
//   Back-pressure and fairness: once `outputBytesMaximum` bytes are buffered here or in the socket object, `write`
//   returns false, and queues large payloads in their stream. Small payloads, which share a record, don't wait behind
//   other streams' queues: they go into the next record. Streams with large payloads take turns. TCP_NOTSENT_LOWAT keeps
//   the kernel from queueing more than it can send soon, so a small request waits behind only a few records of a bulk
//   stream. On a slow link, turns are shorter (`TCPPacingState`), only one turn is encrypted at a time, and a stream that has
//   just started to wait goes first.
//
//   State store messages are control frames, and can total 100 MB in one iteration. They are queued here in order until
//   there is room, while other control frames overtake them.
//
//   A buffer that has grown is freed a second or two after the traffic that needed it.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package protocol PeerLinkDelegate: AnyObject {
    /// Called when the peer's first handshake message has arrived, which proves that it knows this sidecar's static key. Optional.
    func linkBeganHandshake(_ link: PeerLink)
    func linkEstablished(_ link: PeerLink, _ peer: SessionPeer)
    /// Called when the peer has reauthenticated, with a new certificate or only with new keys.
    func linkDidReauthenticate(_ link: PeerLink, _ peer: SessionPeer)
    /// Called when the peer opens a stream for a new flow. The stream's bytes are buffered until `attachStream` is called.
    func link(_ link: PeerLink, opened stream: StreamID, _ open: FlowOpenRequest)
    /// Called for the control frames that `PeerLink` doesn't handle itself. A `reset` is reported before the stream's
    /// `LocalStreamHandler` is notified. A `reset` is also reported when this side closes a stream because the stream's
    /// authorization is stale or a limit is reached.
    func link(_ link: PeerLink, received frame: ControlFrame)
    /// Called once, as the final callback, when the link has closed or couldn't be established. All streams have been reset by
    /// then. Never called from inside a call to the link.
    func linkClosed(_ link: PeerLink, _ reason: CloseReason, detail: String)
}

extension PeerLinkDelegate {
    package func linkBeganHandshake(_ link: PeerLink) {}
}

/// The workload's side of a stream, which delivers the peer's data to a local socket.
package protocol LocalStreamHandler: AnyObject {
    /// Receives authorized payload from the peer. Call `PeerLink.reportConsumedBytes` as the local socket accepts the bytes.
    func receive(_ bytes: ByteBuffer)
    /// Called after all payload from one socket read has been delivered, so that it can be flushed. Optional for an
    /// implementation that flushes in `receive`.
    func flushReceivedPayload()
    func receiveDatagram(_ bytes: ByteBuffer)
    /// Sets the called workload's port, which later datagrams come from or go to. A handler for streams without datagrams needn't
    /// implement this method.
    func setDatagramPort(_ port: UInt16)
    /// Receives the connected socket of the calling workload, and takes ownership of it. The default implementation closes the socket.
    func receiveSocket(_ descriptor: Int32)
    /// Receives the peer's report on a connection whose socket was passed to the peer. A handler that passes no sockets needn't
    /// implement this method.
    func handlePassedSocketReport(_ account: PassedSocketReport)
    /// Called when the peer has closed its sending direction.
    func receiveEndOfStream()
    /// Called when the stream has been reset.
    func receiveReset(_ reason: CloseReason)
    /// Called when the stream may send again after `PeerLink.write` returned false.
    func streamDidBecomeWritable()
}

extension LocalStreamHandler {
    package func flushReceivedPayload() {}
    package func setDatagramPort(_ port: UInt16) {}
    package func receiveSocket(_ descriptor: Int32) { Glibc.close(descriptor) }
    package func handlePassedSocketReport(_ account: PassedSocketReport) {}
}

package final class PeerLink {
    package let id: LinkID
    /// The authenticated peer, or nil until the session is established.
    package internal(set) var peer: SessionPeer?
    package var counters: LinkCounters {
        var counters = tally
        if let live = session?.counters { counters.session = live }
        return counters
    }
    var tally = LinkCounters()

    weak var delegate: (any PeerLinkDelegate)?
    let sockets: SocketEventDispatcher
    var eventLoop: any EventLoop { sockets.eventLoop }
    var session: Session?
    /// The current socket, or nil before one has connected and after it has reported its close.
    var socket: SessionSocket?
    var phase = Phase.connecting

    // The target and credential of an outbound link.
    var target: PeerDialTarget?
    var credential: Credential?
    var pools: LinkedPoolBundles?
    /// The endpoints that are still to be tried.
    var remaining: [Endpoint] = []
    /// The number of connection attempts in progress.
    var attempts = 0
    var dialledAt = MonotonicTime(nanoseconds: 0)
    var nextDial: Scheduled<Void>?
    var failure: (weight: Int, text: String)?
    /// How the connection was established: directly, by callback or through a relay.
    package internal(set) var path = SessionConnectionKind.direct

    // The source of credentials for an inbound link.
    var credentials: CredentialSource?

    /// The bytes received so far of an encrypted record that hasn't fully arrived.
    var partial = ByteBuffer()
    /// The decrypted records of the current read.
    var plaintext = ByteBuffer()
    /// The events decoded from the current socket read, each with the offset in `plaintext` at which its record begins.
    var events: [(event: SessionEvent, base: Int)] = []
    /// The streams that have received payload during the current read.
    var touched: [PeerLinkStream] = []

    /// The encrypted records of this event loop iteration, waiting to be flushed.
    var output = ByteBuffer()
    var isFlushScheduled = false
    var streams: [StreamID: PeerLinkStream] = [:]
    /// The streams that have data to send and flow-control credit, and are waiting for room in the output.
    var waiting = CircularBuffer<PeerLinkStream>()
    var isServingWaiting = false
    /// Counts how often a stream has sent after waiting from the back of the send queue. Streams that jumped to the front aren't
    /// counted.
    var turnsInLine: UInt64 = 0
    /// The state store messages that are waiting for room in the output.
    var stateMessages = CircularBuffer<[UInt8]>()
    var (stateBytes, stateBytesGiven) = (0, 0)
    /// The socket descriptors that the peer has passed for streams on which `attachStream` hasn't been called yet.
    var borrowed: [StreamID: Int32] = [:]
    /// Whether the peer accepts socket descriptors from this sidecar, according to the peer's last message on the subject.
    var isPeerBorrowing = true
    /// Whether the peer finishes delivering a stream even if this connection closes, provided that the peer has received the
    /// stream's end.
    package internal(set) var finishesStreams = false
    var receipts = PeerReceiptOffsets()

    /// The unanswered pings, by number.
    var pings: [UInt64: PendingPing] = [:]

    var timer: Scheduled<Void>?
    var timerDeadline: MonotonicTime?
    var isTrimScheduled = false
    var hadTraffic = false

    enum Phase {
        case connecting
        case handshaking
        case established
        /// The link is closing, for example after `close`, a GOODBYE from the peer or an error. Records that are already
        /// encrypted may still be sent.
        case closing
        case closed
    }

    /// The first recorded reason for closing the link.
    var ending: (reason: CloseReason, detail: String)?

    /// The number of buffered output bytes at which `write` starts to apply back-pressure.
    static let outputBytesMaximum = 128 << 10
    /// The number of buffered output bytes at which back-pressure is released.
    static let outputBytesLow = 32 << 10
    /// The optimal size of a large `write`, in bytes.
    package static let writeBytes = 4 * TCPPacingState.turnBytesMaximum
    /// The buffer capacity above which buffers are freed when the link is idle.
    static let retainedBytes = 32 << 10

    init(id: LinkID, sockets: SocketEventDispatcher, delegate: (any PeerLinkDelegate)?) {
        self.id = id
        self.sockets = sockets
        self.delegate = delegate
    }

    /// The most recently measured round-trip time.
    package var roundTrip: MonotonicTime.Duration? { session?.roundTrip }

    /// Whether the link loses packets, and the kernel has refused BBR for it.
    package var isBBRUnavailable: Bool { socket?.isBBRRefused == true }

    /// Whether the session's keys were derived with ML-KEM in addition to X25519.
    package var isHybrid: Bool { session?.isHybrid == true }

    package var streamCount: Int { streams.count }

    /// The peer's address and port, or nil if there is no connection.
    package var remoteEndpoint: Endpoint? {
        guard let socket, socket.isLocal else { return socket?.remoteEndpoint }
        // For a peer that is connected over a unix socket, report the dialled peer's first TCP endpoint. If this sidecar accepted
        // the connection, report the loopback address with port 0.
        return target?.endpoints.first ?? Endpoint(IPAddress(v4: 0x7F00_0001), 0)
    }

    // MARK: Control

    /// Sends a control frame. Use `openStream` to open a stream. A `reset` frame also removes the stream, without notifying its
    /// `LocalStreamHandler`.
    package func send(_ frame: ControlFrame) {
        guard phase == .established else { return }
        if case .reset(let stream, let reason) = frame { return resetStream(stream, reason) }
        if case .state(let message) = frame { return sendStateMessage(message) }
        session?.send(frame)
        scheduleFlush()
    }

    /// Measures the session's round-trip time and passes it to `answered`. The result is nil if the session isn't established,
    /// the link closes first, or too many pings are outstanding.
    ///
    /// - Parameter isLarge: whether full-size packets precede the ping and its answer.
    package func ping(isLarge: Bool = false, _ answered: @escaping (MonotonicTime.Duration?) -> Void) {
        let now = MonotonicTime.current()
        guard phase == .established, pings.count < Limits.linkPingsMaximum,
            let number = session?.ping(at: now, isLarge: isLarge)
        else { return answered(nil) }
        pings[number] = PendingPing(sent: now, answered: answered)
        // Flush immediately, because the rest of this event loop iteration would otherwise count as round-trip time.
        flush()
    }

    /// Presents a new certificate to the peer, in a new handshake inside the session.
    package func renewCredential(_ credential: Credential) {
        self.credential = credential
        guard phase == .established else { return }
        session?.renewCredential(credential, at: Now.current())
        scheduleFlush()
    }

    /// Sends GOODBYE and closes the link. All streams are reset with `reason`, and `linkClosed` is called afterwards.
    package func close(_ reason: CloseReason) {
        guard phase != .closing, phase != .closed else { return }
        if ending == nil { ending = (reason, "closed locally") }
        let wasEstablished = phase == .established
        if wasEstablished {
            session?.send(.goodbye(reason))
            flush()
        }
        phase = .closing
        resetStreams(reason)
        if let socket {
            shutDown(socket, afterGoodbye: wasEstablished)
        } else {
            eventLoop.assumeIsolated().execute { self.markClosedAndNotifyDelegate() }
        }
    }

    // MARK: Streams

    /// Opens a stream, on which data may be sent immediately. Returns nil if the session isn't established or has reached its
    /// stream limit.
    package func openStream(
        _ open: FlowOpenRequest, permit: FlowPermit, handler end: any LocalStreamHandler
    ) -> StreamID? {
        guard phase == .established, let id = session?.openStream(open, permit: permit) else { return nil }
        streams[id] = PeerLinkStream(
            id: id, permit: permit, end: end, isDatagram: open.port.protocol == .udp)
        streams[id]?.isAccepted = false
        tally.streamsOpened &+= 1
        scheduleFlush()
        return id
    }

    /// Makes `end` the receiver of the stream's data, in place of the handler that opened the stream.
    package func replaceStreamHandler(of id: StreamID, with end: any LocalStreamHandler) {
        guard let stream = streams[id] else { return end.receiveReset(.sessionLost) }
        stream.end = end
    }

    /// Connects an inbound stream to its local socket, and delivers any buffered data during this call. If the stream has already
    /// closed, `end` is reset during this call.
    package func attachStream(_ id: StreamID, permit: FlowPermit, handler end: any LocalStreamHandler) {
        guard phase == .established, let isDatagram = session?.isDatagramStream(id) else {
            return end.receiveReset(.sessionLost)
        }
        guard let held = session?.authorizeInboundStream(id, permit: permit) else {
            scheduleFlush()
            return end.receiveReset(.policy)
        }
        let stream = PeerLinkStream(id: id, permit: permit, end: end, isDatagram: isDatagram)
        streams[id] = stream
        if !held.bytes.isEmpty { end.receive(ByteBuffer(bytes: held.bytes)) }
        for datagram in held.datagrams { end.receiveDatagram(ByteBuffer(bytes: datagram)) }
        if let descriptor = borrowed.removeValue(forKey: id) { end.receiveSocket(descriptor) }
        if held.hasEnded { end.receiveEndOfStream() }
        end.flushReceivedPayload()
        removeStreamIfClosed(id)
    }

    /// Closes the stream's sending direction after the data already written.
    ///
    /// If the last `write` returned false, bytes may still be queued, and sending them requires the flow to remain authorized. In
    /// that case, wait for `streamDidBecomeWritable` before calling this method and reporting the flow as closed.
    package func finishSending(on id: StreamID) {
        guard let stream = streams[id], !stream.wantsFinish else { return }
        stream.wantsFinish = true
        finishStreamIfDrained(stream)
    }

    /// Resets the stream immediately. Its `LocalStreamHandler` receives no further calls.
    package func resetStream(_ id: StreamID, _ reason: CloseReason) {
        streams[id]?.isGone = true
        streams[id] = nil
        closePassedSocket(for: id)
        session?.resetStream(id, reason)
        scheduleFlush()
    }

    /// Reports that the local socket has accepted `count` of the stream's received bytes.
    package func reportConsumedBytes(_ count: Int, on id: StreamID) {
        session?.recordConsumedBytes(count, on: id, at: readTime)
        scheduleFlushIfPending()
    }

    /// The time of the read being processed, or the current time outside a read.
    var readTime: MonotonicTime { currentRead ?? MonotonicTime.current() }
    var currentRead: MonotonicTime?
}

struct PendingPing {
    let sent: MonotonicTime
    let answered: (MonotonicTime.Duration?) -> Void

    func complete(at now: MonotonicTime) { answered(now - sent) }
}

/// A stream of a link, with the data that it has yet to send.
final class PeerLinkStream {
    let id: StreamID
    let permit: FlowPermit
    var end: any LocalStreamHandler
    let isDatagram: Bool
    /// The bytes that are waiting for flow-control credit or for room in the output.
    var queue: ByteBuffer?
    var datagrams: [(bytes: ByteBuffer, port: UInt16?)] = []
    /// The datagram port that was last sent to the peer.
    var statedPort: UInt16?
    var wantsFinish = false
    /// Whether the peer has accepted the stream. False between sending OPEN and receiving ACCEPTED.
    var isAccepted = true
    /// Whether `write` has returned false, so that the writer is waiting for `streamDidBecomeWritable`.
    var isBlocked = false
    var isWaiting = false
    /// The value of `PeerLink.turnsInLine` when this stream last jumped to the front of the send queue. The stream may jump again
    /// once that counter changes, which means that a stream has sent without jumping.
    var wentFirstAt: UInt64?
    var isFirst = false
    var isTouched = false
    var isGone = false

    init(id: StreamID, permit: FlowPermit, end: any LocalStreamHandler, isDatagram: Bool) {
        self.id = id
        self.permit = permit
        self.end = end
        self.isDatagram = isDatagram
    }

    var isEmpty: Bool { queue == nil && datagrams.isEmpty }
}

package struct LinkCounters: Hashable, Sendable {
    package var session = SessionCounters()
    package var streamsOpened: UInt64 = 0
    package var datagramsDropped: UInt64 = 0
    /// The number of times that the link flushed output to the socket, and that it read from the socket.
    package var writes: UInt64 = 0
    package var reads: UInt64 = 0
}
