// A TCP connection of the workload, spliced onto a stream of a session.
//
// Theory of operation
//
//       workload ── recv ──▶ link.write          back-pressure: the link says it is full, and nothing is
//                                                read before it says becameSendable
//       workload ◀── send ── receive             back-pressure: the peer gets credit for bytes only
//                                                once the socket has taken them
//
//   A FIN passes through and leaves the other direction open. Every other end is a reset for both workloads, and follows the
//   bytes that were sent before it: a failed socket is read to its end first, and a reset of the peer goes through a
//   `ClosingSocket`. Only a cut by the policy is immediate.
//
//   What the workload says before its flow has a stream stays in the socket. Readiness is told once, so
//   `hasInput` remembers it until a read has found nothing more.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport

final class FlowSocket: ConnectionFlow, SocketHandler {
    let handle: FlowHandle
    let isOutbound: Bool
    /// Set if the socket leads to the user-space stack.
    var stack: StackConnection?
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
    /// An end or an urgent byte is ahead, so a short read isn't the last one.
    private var readsUntilEmpty = false
    private var readByteCount = 0
    /// Bytes of the peer that the socket hasn't taken yet.
    private var output: [ByteBuffer] = []
    private var isAwaitingRoom = false
    private var watchesRoom = false
    private var isWatched = false

    /// The link has all of the workload's bytes.
    private var isInputOver = false
    private var peerEnded = false
    /// The workload has all of the peer's bytes, and sees their end.
    private var isOutputShut = false
    /// Set once the workload has reset its connection, until its last bytes are passed on.
    private var resetDeadline: ProgressDeadline?
    /// The errno that a write has taken from the socket.
    private var writeError: Int32 = 0
    /// Whether the stack has seen the workload's FIN; nil until the stack reports an end.
    private var isStackEndClean: Bool?
    /// The socket's end was read before the stack's report.
    private var isAwaitingStack = false
    /// Reported, or cut: nothing more is said about this flow.
    private var isOver = false

    private var isBroken: Bool { resetDeadline != nil }

    private static let roundsAtOnce = 2

    /// - Parameter socket: connected, non-blocking, reset on close, and the flow's from now on.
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
        isWatched = events.watch(socket, for: self, room: watchesRoom)
        if !isWatched { resetStream() }
    }

    /// Whether the socket can be lent: no byte has been read, and the kernel alone is at its other end.
    var isUntouched: Bool {
        socket >= 0 && !isOver && link == nil && stack == nil && preface.isEmpty && isLendable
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
        if isBroken { resetDeadline = .beforeReset(at: .current()) }
        let first = preface
        preface = []
        if first.isEmpty || link.write(ByteBuffer(bytes: first), on: stream) { becameSendable() }
    }

    func cut(_ reason: CloseReason) {
        isOver = true
        link = nil
        closeSocket(after: reason)
    }

    // MARK: From the workload

    func ready(_ events: UInt32) {
        guard socket >= 0, !isOver else { return }
        if events & SocketEvents.output != 0, isAwaitingRoom {
            isAwaitingRoom = false
            flush()
        }
        if events & ~SocketEvents.output != 0 { hasInput = true }
        if events & (SocketEvents.ended | SocketEvents.urgent) != 0 { readsUntilEmpty = true }
        if events & SocketEvents.failed != 0, socket >= 0, Socket.hasFailed(socket) { broke() }
        pump()
    }

    /// The user-space stack reports the workload's FIN, or a reset. A reset may follow a FIN.
    func stackEnded(isClean: Bool) {
        guard !isOver else { return }
        if isStackEndClean == nil { isStackEndClean = isClean }
        if isAwaitingStack { inputEnded(isClean: isClean) }
        if !isClean { broke() }
    }

    /// Reads while there is something, and the link takes it.
    private func pump() {
        var rounds = 0
        while hasInput, isLinkReady, !isInputOver, socket >= 0 {
            // A socket that always has more input yields to the others.
            guard rounds < FlowSocket.roundsAtOnce else {
                return events.watchAgain(socket, room: watchesRoom)
            }
            rounds += 1
            switch events.read(socket, atMost: PeerLink.writeBytes) {
            case .bytes(let bytes, let isAll):
                if isAll, !readsUntilEmpty { hasInput = false }
                guard let link else { return }
                readByteCount &+= bytes.readableBytes
                isLinkReady = link.write(bytes, on: stream)
            case .nothing:
                hasInput = false
                readsUntilEmpty = false
            case .end: inputEnded(isClean: Socket.isEndClean(after: writeError))
            case .failure: inputEnded(isClean: false)
            }
        }
    }

    /// The link is ready, so it keeps no bytes that would be lost with the flow's permit.
    private func inputEnded(isClean: Bool) {
        guard let isClean = stack == nil ? isClean : isStackEndClean else {
            hasInput = false
            guard !isAwaitingStack else { return }
            isAwaitingStack = true
            return events.later(after: Limits.endAnnouncementTimeout) { [weak self] in
                if self?.isStackEndClean == nil { self?.stackEnded(isClean: false) }
            }
        }
        isAwaitingStack = false
        isInputOver = true
        if isClean { link?.finish(stream) }
        if !isClean { broke() }
        if isBroken { resetIfDelivered() } else { endIfFinished() }
    }

    // MARK: The workload's reset

    private func broke() {
        guard !isOver, !isBroken else { return }
        resetDeadline = .beforeReset(at: .current())
        output = []
        hasInput = true
        readsUntilEmpty = true
        pump()
        watchReset()
    }

    private func watchReset() {
        resetIfDelivered()
        guard !isOver else { return }
        let now = MonotonicTime.current()
        // The core limits the wait for a callee.
        guard link == nil || resetDeadline?.check(undeliveredByteCount, at: now) == nil else {
            return resetStream()
        }
        events.later(after: resetDeadline?.pause(at: now) ?? .milliseconds(10)) { [weak self] in
            self?.watchReset()
        }
    }

    /// A callee discards the bytes of a stream that is reset before its program has accepted it.
    private func resetIfDelivered() {
        guard !isOver, isInputOver || link == nil, undeliveredByteCount == 0 else { return }
        resetStream()
    }

    private func resetStream() {
        link?.reset(stream, .workloadReset)
        end(.workloadReset)
        abortSocket()
    }

    // MARK: After the program's exit

    var undeliveredByteCount: Int {
        let unread: Int = isInputOver || socket < 0 ? 0 : Socket.unreadByteCount(of: socket)
        guard let link else { return unread }
        return unread + (link.isAccepted(stream) ? link.queuedByteCount(on: stream) : readByteCount)
    }

    func finishIfDelivered() -> Bool {
        guard isInputOver, !isBroken, let link, link.finishesStreams, link.isAccepted(stream) else {
            return false
        }
        link.reset(stream, .finished)
        end(.finished)
        abortSocket()
        return true
    }

    // MARK: From the peer

    func becameSendable() {
        guard link != nil, !isOver else { return }
        isLinkReady = true
        pump()
    }

    func receive(_ bytes: ByteBuffer) {
        guard socket >= 0, !isOver, !isOutputShut, !isBroken, bytes.readableBytes > 0 else { return }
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
        // The owner looks up the flow's authorization, which it forgets at the flow's end.
        closeSocket(after: reason)
        end(reason)
    }

    /// Sends what there is, gives the peer credit for what the socket took, and passes its FIN on once all is
    /// sent.
    private func flush() {
        guard socket >= 0, !isOver, !isBroken else { return }
        var sent = 0
        while !output.isEmpty {
            let count = SocketEvents.send(&output, to: socket, isLast: peerEnded)
            if count < 0 {
                writeError = errno
                return broke()
            }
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
        if isWatched { events.watchAgain(socket, room: true) }
    }

    private func endOutputIfDue() {
        guard peerEnded, !isOutputShut, !isOver else { return }
        isOutputShut = true
        if let stack { stack.finish() } else { Socket.resetOnClose(socket, false) }
        // If the workload has ended too, the close that follows sends the FIN.
        if !isInputOver { shutdown(socket, Int32(SHUT_WR)) }
        endIfFinished()
    }

    // MARK: The end

    private func endIfFinished() {
        guard isInputOver, isOutputShut, !isOver else { return }
        end(.finished)
        events.forget(socket)
        close(socket)
        socket = -1
    }

    private func end(_ reason: CloseReason) {
        guard !isOver else { return }
        isOver = true
        link = nil
        owner.flowEnded(self, reason)
    }

    /// The stream is gone. The bytes that have arrived are still delivered if the reason allows it.
    private func closeSocket(after reason: CloseReason) {
        guard socket >= 0 else { return }
        guard !isBroken, let remainder = ClosingSocket.Remainder(output, hasEnd: peerEnded, after: reason)
        else {
            return abortSocket()
        }
        if isWatched { events.unwatch(socket) }
        let closing = ClosingSocket(socket, remainder, isFinished: isOutputShut, stack: stack, events: events)
        socket = -1
        output = []
        owner.finish(closing, of: handle)
    }

    /// Unsent bytes are dropped and the workload's socket reports ECONNRESET.
    private func abortSocket() {
        guard socket >= 0 else { return }
        output = []
        stack?.reset()
        events.forget(socket)
        Socket.abort(socket)
        socket = -1
    }
}
