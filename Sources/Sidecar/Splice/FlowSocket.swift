// A TCP connection of the workload, spliced onto a stream of a session.
//
// Theory of operation
//
//       workload ── recv ──▶ link.write          back-pressure: the link says it is full, and nothing is
//                                                read before it says becameSendable
//       workload ◀── send ── receive             back-pressure: the peer gets credit for bytes only
//                                                once the socket has taken them
//
//   An ending in one direction (FIN) passes through and leaves the other one open. Any other ending is a
//   reset for both workloads: ours gets it by a close with SO_LINGER 0.
//
//   What the workload says before its flow has a stream stays in the socket. Readiness is told once, so
//   `hasInput` remembers it until a read has found nothing more.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport

final class FlowSocket: WorkloadFlow, SocketHandler {
    let handle: FlowHandle
    let isOutbound: Bool
    /// Resets the workload's connection where closing the socket doesn't: one of the user-space stack's.
    var resetsWorkload: (() -> Void)?
    /// Whether the stack can't have heard of that reset yet.
    var isResetWaiting: (() -> Bool)?
    /// The peer gets these bytes before those of the socket: a header of the PROXY protocol.
    var preface: [UInt8] = []
    /// False for a socket that isn't TCP, which can't be counted or reset once it is lent.
    var isLendable = true
    private unowned let owner: any FlowOwner
    private let events: SocketEvents
    /// -1 once it is closed.
    private var socket: Int32

    /// Nil while the flow waits for its callee.
    private var link: (any StreamLink)?
    private var stream = StreamID(number: 0)

    private var isLinkReady = false
    private var hasInput = false
    /// The workload has half-closed or closed: an EOF follows its last bytes.
    private var hasEnd = false
    /// Bytes of the peer that the socket hasn't taken yet.
    private var output: [ByteBuffer] = []
    private var isAwaitingRoom = false
    private var watchesRoom = false
    private var isWatched = false

    /// The link has all of the workload's bytes, and was told of their end.
    private(set) var workloadEnded = false
    private var peerEnded = false
    /// The workload has all of the peer's bytes, and sees their end.
    private var isOutputShut = false
    /// Reported, or cut: nothing more is said about this flow.
    private var isOver = false

    /// - Parameter socket: connected, non-blocking, and the flow's from now on.
    init(
        _ socket: Int32, handle: FlowHandle, owner: any FlowOwner, events: SocketEvents,
        isOutbound: Bool = true
    ) {
        self.socket = socket
        self.handle = handle
        self.isOutbound = isOutbound
        self.owner = owner
        self.events = events
        // A caller mostly sends first, so soon that its bytes arrive with the connection.
        hasInput = isOutbound
    }

    deinit { if socket >= 0 { close(socket) } }

    /// Watches the socket from now on. To be called once, after the first chance to `join`.
    func begin() {
        guard socket >= 0 else { return }
        isWatched = true
        if !events.watch(socket, for: self) { fail() }
    }

    /// Whether the socket can be lent: no byte has been read, and the kernel alone is at its other end.
    var isUntouched: Bool {
        socket >= 0 && !isOver && link == nil && resetsWorkload == nil && preface.isEmpty && isLendable
    }

    /// Gives the socket away. This flow is over, and nothing is reported.
    func release() -> Int32 {
        if isWatched { events.unwatch(socket) }
        isOver = true
        defer { socket = -1 }
        return socket
    }

    func join(_ link: any StreamLink, _ stream: StreamID) {
        guard !isOver else { return }
        self.link = link
        self.stream = stream
        let first = preface
        preface = []
        if first.isEmpty || link.write(ByteBuffer(bytes: first), on: stream) { becameSendable() }
    }

    func cut(_ reason: CloseReason) {
        isOver = true
        link = nil
        closeByReset()
    }

    // MARK: From the workload

    func ready(_ events: UInt32) {
        guard socket >= 0, !isOver else { return }
        if events & SocketEvents.output != 0, isAwaitingRoom {
            isAwaitingRoom = false
            flush()
        }
        if events & ~SocketEvents.output != 0 { hasInput = true }
        if events & SocketEvents.ended != 0 { hasEnd = true }
        // A flow that can't read now, or has read to the end, wouldn't find the error by reading.
        if events & SocketEvents.failed != 0, !isLinkReady || workloadEnded,
            Socket.failure(of: socket) != 0
        {
            return fail()
        }
        pump()
    }

    /// Reads while there is something, and the link takes it.
    private func pump() {
        var rounds = 0
        while hasInput, isLinkReady, !workloadEnded, socket >= 0 {
            // A socket that always has more input yields to the others.
            guard rounds < FlowSocket.roundsAtOnce else {
                return events.watchAgain(socket, room: watchesRoom)
            }
            rounds += 1
            switch events.read(socket, atMost: PeerLink.writeBytes) {
            case .bytes(let bytes, let isAll):
                if isAll, !hasEnd { hasInput = false }
                guard let link else { return }
                isLinkReady = link.write(bytes, on: stream)
            case .nothing:
                hasInput = false
                hasEnd = false
            case .end: workloadFinished()
            case .failure: fail()
            }
        }
    }

    private static let roundsAtOnce = 2

    /// The link is ready, so that it keeps no bytes, which would be lost with the flow's permit.
    private func workloadFinished() {
        workloadEnded = true
        link?.finish(stream)
        endIfFinished()
    }

    /// The workload has reset its connection.
    private func fail() {
        guard !isOver else { return closeSocket() }
        link?.reset(stream, .workloadReset)
        end(.workloadReset)
        closeSocket()
    }

    // MARK: From the peer

    func becameSendable() {
        guard link != nil, !isOver else { return }
        isLinkReady = true
        pump()
    }

    func receive(_ bytes: ByteBuffer) {
        guard socket >= 0, !isOver, !isOutputShut, bytes.readableBytes > 0 else { return }
        output.append(bytes)
    }

    func receiveComplete() { if !isAwaitingRoom { flush() } }

    func receiveDatagram(_ bytes: ByteBuffer) {}

    func receiveEnd() {
        guard !isOver else { return }
        peerEnded = true
        receiveComplete()
    }

    func receiveReset(_ reason: CloseReason) {
        guard !isOver else { return }
        end(reason)
        closeByReset()
    }

    /// Sends what there is, gives the peer credit for what the socket took, and passes its FIN on once all is
    /// sent.
    private func flush() {
        guard socket >= 0, !isOver else { return }
        var sent = 0
        while !output.isEmpty {
            let count = SocketEvents.send(&output, to: socket, isLast: peerEnded)
            if count < 0 { return fail() }
            if count == 0 { break }
            sent += count
        }
        if sent > 0 { link?.consumed(sent, on: stream) }
        if output.isEmpty { endOutputIfDue() } else { awaitRoom() }
    }

    private func awaitRoom() {
        isAwaitingRoom = true
        guard !watchesRoom else { return }
        watchesRoom = true
        events.watchAgain(socket, room: true)
    }

    private func endOutputIfDue() {
        guard peerEnded, !isOutputShut, !isOver else { return }
        isOutputShut = true
        // Where the workload has ended, too, the close says the same.
        if !workloadEnded { shutdown(socket, Int32(SHUT_WR)) }
        endIfFinished()
    }

    // MARK: The end

    private func endIfFinished() {
        guard workloadEnded, isOutputShut, !isOver else { return }
        end(.finished)
        closeSocket()
    }

    private func end(_ reason: CloseReason) {
        guard !isOver else { return }
        isOver = true
        link = nil
        owner.flowEnded(self, reason)
    }

    private func closeSocket() {
        guard socket >= 0 else { return }
        events.forget(socket)
        close(socket)
        socket = -1
        output = []
    }

    /// Unsent bytes are dropped and the workload's socket reports ECONNRESET.
    private func closeByReset() {
        guard socket >= 0 else { return }
        output = []
        if let resetsWorkload {
            // The stack hears of the reset by another channel; the socket's close must reach it afterwards.
            self.resetsWorkload = nil
            resetsWorkload()
            return closeAfterReset()
        }
        events.forget(socket)
        Socket.abort(socket)
        socket = -1
    }

    /// When thousands of flows are cut at once, their resets exceed what the stack's socket takes.
    private func closeAfterReset() {
        events.later(.milliseconds(10)) { [self] in
            if isResetWaiting?() == true { return closeAfterReset() }
            closeSocket()
        }
    }
}
