// A TCP connection of the workload, spliced onto a stream of a peer session.
//
// Theory of operation
//
//       workload ── recv ──▶ link.write          back-pressure: when the link is full, nothing is read
//                                                until it calls streamDidBecomeWritable
//       workload ◀── send ── receive             back-pressure: the peer gets credit for bytes only
//                                                once the socket has accepted them
//
//   A FIN is forwarded and leaves the other direction open. A workload's reset is forwarded after the data that was sent before
//   it: a failed socket is drained first, and a peer's reset goes through a `LingeringSocket`. Other closes, such as a cut by the
//   policy, may reset the connection immediately.
//
//   Data that the workload sends before its flow has a stream stays in the socket. Readiness is edge-triggered, so `hasInput`
//   remembers it until a read finds nothing more.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport

final class FlowSocket: TCPFlowHandler, SocketHandler {
    let handle: FlowHandle
    let isOutbound: Bool
    /// The user-space stack's connection that the socket leads to, or nil for a direct kernel connection.
    var stack: UserSpaceStackConnection?
    /// The bytes to send to the peer before the socket's data, such as a PROXY protocol header.
    var preface: [UInt8] = []
    /// Whether the socket's descriptor may be handed over to the callee's sidecar. False for a non-TCP socket, because after the
    /// handover this sidecar couldn't count the socket's bytes or reset it.
    var isLendable = true
    private unowned let owner: any FlowHandlerOwner
    private let events: SocketEventDispatcher
    /// The socket's descriptor, or -1 once it is closed.
    private var socket: Int32

    /// The transport that carries this connection to the other sidecar. Nil while the connection waits for the called workload.
    private var link: (any StreamTransport)?
    private var stream = StreamID(number: 0)

    private var isLinkReady = false
    private var hasInput = false
    /// Whether an EOF or urgent byte is pending, in which case a short read doesn't mean that the socket is drained.
    private var readsUntilEmpty = false
    private var readByteCount = 0
    /// The data from the peer that hasn't been written to the socket yet.
    private var output: [ByteBuffer] = []
    private var isAwaitingRoom = false
    private var watchesRoom = false
    private var isWatched = false

    /// Whether all data from the workload has been passed to `link`, the transport to the other sidecar.
    private var isInputOver = false
    private var peerEnded = false
    /// Whether all of the peer's data, and its FIN, have been written to the workload.
    private var isOutputShut = false
    /// The deadline for forwarding the remaining data after the workload has reset its connection; otherwise nil.
    private var resetDeadline: TransferStallTimeout?
    /// The errno of a failed write, saved because the write clears the socket's error.
    private var writeError: Int32 = 0
    /// True if the user-space TCP stack (libslirp) saw a FIN from the workload, and false if it saw a reset. Nil until the stack
    /// reports either.
    private var isStackEndClean: Bool?
    /// Whether the socket has reached EOF, but the user-space TCP stack hasn't yet reported whether the workload sent a FIN or a reset.
    private var isAwaitingStack = false
    /// Whether the flow has ended or been cut, so that nothing more is reported about it.
    private var isOver = false

    private var wasResetByWorkload: Bool { resetDeadline != nil }

    private static let roundsAtOnce = 2

    /// Creates a flow that takes ownership of `socket`, which must be connected, non-blocking and set to reset on close.
    init(
        _ socket: Int32, handle: FlowHandle, owner: any FlowHandlerOwner, events: SocketEventDispatcher,
        isOutbound: Bool = true
    ) {
        self.socket = socket
        self.handle = handle
        self.isOutbound = isOutbound
        self.owner = owner
        self.events = events
        // Assume that input is waiting on an outbound connection, because a client usually sends first and its data arrives with
        // the connection.
        hasInput = isOutbound
    }

    deinit { if socket >= 0 { close(socket) } }

    /// Starts polling the socket. Call this once, after `attachToStream` if the flow's stream is available immediately.
    func startWatching() {
        guard socket >= 0 else { return }
        isWatched = events.watchEdgeTriggered(socket, for: self, includingWritability: watchesRoom)
        if !isWatched { resetStreamAndAbortSocket() }
    }

    /// Whether the socket can be handed over to another sidecar now. That requires an open flow with `isLendable` set and an
    /// empty `preface`. The flow must not have a stream to a peer yet, and must not use the user-space TCP stack.
    var canBeLent: Bool {
        socket >= 0 && !isOver && link == nil && stack == nil && preface.isEmpty && isLendable
    }

    /// Gives up ownership of the socket and returns its descriptor. The flow ends without notifying `owner`.
    func releaseSocket() -> Int32 {
        if isWatched { events.unwatch(socket) }
        isOver = true
        defer { socket = -1 }
        return socket
    }

    func attachToStream(_ link: any StreamTransport, _ stream: StreamID) {
        guard !isOver else { return }
        self.link = link
        self.stream = stream
        if wasResetByWorkload { resetDeadline = .forDataBeforeReset(at: .current()) }
        let first = preface
        preface = []
        if first.isEmpty || link.write(ByteBuffer(bytes: first), on: stream) { streamDidBecomeWritable() }
    }

    func cut(reason: CloseReason) {
        isOver = true
        link = nil
        closeSocket(after: reason)
    }

    // MARK: Receiving from the workload

    func handleEvents(_ events: UInt32) {
        guard socket >= 0, !isOver else { return }
        if events & SocketEventDispatcher.output != 0, isAwaitingRoom {
            isAwaitingRoom = false
            writeBufferedDataToSocket()
        }
        if events & ~SocketEventDispatcher.output != 0 { hasInput = true }
        if events & (SocketEventDispatcher.ended | SocketEventDispatcher.urgent) != 0 {
            readsUntilEmpty = true
        }
        if events & SocketEventDispatcher.failed != 0, socket >= 0, Socket.hasFailed(socket) {
            handleResetFromWorkload()
        }
        forwardInputToPeer()
    }

    /// Handles the user-space stack's report of the workload's FIN (`isClean`) or reset. A reset may follow a FIN.
    func handleUserSpaceStackClose(isClean: Bool) {
        guard !isOver else { return }
        if isStackEndClean == nil { isStackEndClean = isClean }
        if isAwaitingStack { handleInputEnd(isClean: isClean) }
        if !isClean { handleResetFromWorkload() }
    }

    /// Forwards the workload's data from the socket to the other sidecar, while there is input and `link` has room for more.
    private func forwardInputToPeer() {
        var rounds = 0
        while hasInput, isLinkReady, !isInputOver, socket >= 0 {
            // Yield after a few rounds, so that a busy socket can't starve the others.
            guard rounds < FlowSocket.roundsAtOnce else {
                return events.rearm(socket, includingWritability: watchesRoom)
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
            case .end: handleInputEnd(isClean: Socket.zeroReadMeansFIN(afterError: writeError))
            case .failure: handleInputEnd(isClean: false)
            }
        }
    }

    /// Handles the end of the data that the workload sends. `link` has room at this point, so it has no queued data. Such data
    /// would be lost when the flow gives up its authorization to send.
    private func handleInputEnd(isClean: Bool) {
        guard let isClean = stack == nil ? isClean : isStackEndClean else {
            hasInput = false
            guard !isAwaitingStack else { return }
            isAwaitingStack = true
            return events.schedule(after: Limits.endAnnouncementTimeout) { [weak self] in
                if self?.isStackEndClean == nil { self?.handleUserSpaceStackClose(isClean: false) }
            }
        }
        isAwaitingStack = false
        isInputOver = true
        if isClean { link?.finishSending(on: stream) }
        if !isClean { handleResetFromWorkload() }
        if wasResetByWorkload { resetStreamIfDataDelivered() } else { closeIfBothDirectionsFinished() }
    }

    // MARK: Handling a reset by the workload

    private func handleResetFromWorkload() {
        guard !isOver, !wasResetByWorkload else { return }
        resetDeadline = .forDataBeforeReset(at: .current())
        output = []
        hasInput = true
        readsUntilEmpty = true
        forwardInputToPeer()
        pollUntilStreamCanBeReset()
    }

    private func pollUntilStreamCanBeReset() {
        resetStreamIfDataDelivered()
        guard !isOver else { return }
        let now = MonotonicTime.current()
        // Ignore the deadline while the flow isn't connected to another sidecar yet. `SidecarCore` has its own timeout for
        // finding the called workload.
        guard link == nil || resetDeadline?.checkExpiry(remainingWork: undeliveredByteCount, at: now) == nil
        else {
            return resetStreamAndAbortSocket()
        }
        events.schedule(after: resetDeadline?.nextCheckDelay(at: now) ?? .milliseconds(10)) { [weak self] in
            self?.pollUntilStreamCanBeReset()
        }
    }

    /// Resets the stream once all data has been delivered. If the stream were reset before the callee's program accepted it, the
    /// callee would discard the data.
    private func resetStreamIfDataDelivered() {
        guard !isOver, isInputOver || link == nil, undeliveredByteCount == 0 else { return }
        resetStreamAndAbortSocket()
    }

    private func resetStreamAndAbortSocket() {
        link?.resetStream(stream, .workloadReset)
        markEndedAndNotifyOwner(reason: .workloadReset)
        abortSocket()
    }

    // MARK: After the program's exit

    var undeliveredByteCount: Int {
        let unread: Int = isInputOver || socket < 0 ? 0 : Socket.unreadByteCount(of: socket)
        guard let link else { return unread }
        return unread + (link.isStreamAccepted(stream) ? link.queuedByteCount(on: stream) : readByteCount)
    }

    func closeIfFullyDelivered() -> Bool {
        guard isInputOver, !wasResetByWorkload, let link, link.finishesStreams, link.isStreamAccepted(stream)
        else {
            return false
        }
        link.resetStream(stream, .finished)
        markEndedAndNotifyOwner(reason: .finished)
        abortSocket()
        return true
    }

    // MARK: Receiving from the peer

    func streamDidBecomeWritable() {
        guard link != nil, !isOver else { return }
        isLinkReady = true
        forwardInputToPeer()
    }

    func receive(_ bytes: ByteBuffer) {
        guard socket >= 0, !isOver, !isOutputShut, !wasResetByWorkload, bytes.readableBytes > 0 else {
            return
        }
        output.append(bytes)
    }

    func flushReceivedPayload() { if !isAwaitingRoom { writeBufferedDataToSocket() } }

    func receiveDatagram(_ bytes: ByteBuffer) {}

    func receiveEndOfStream() {
        guard !isOver else { return }
        peerEnded = true
        flushReceivedPayload()
    }

    func receiveReset(_ reason: CloseReason) {
        guard !isOver else { return }
        // Close the socket before ending the flow, because `owner` then discards the flow's authorization. The remaining data
        // can't be delivered without that authorization.
        closeSocket(after: reason)
        markEndedAndNotifyOwner(reason: reason)
    }

    /// Writes the buffered data to the socket, returns credit to the peer for it, and forwards the peer's FIN once all is written.
    private func writeBufferedDataToSocket() {
        guard socket >= 0, !isOver, !wasResetByWorkload else { return }
        var sent = 0
        while !output.isEmpty {
            let count = SocketEventDispatcher.send(&output, to: socket, isLast: peerEnded)
            if count < 0 {
                writeError = errno
                return handleResetFromWorkload()
            }
            if count == 0 { break }
            sent += count
        }
        if sent > 0 { link?.reportConsumedBytes(sent, on: stream) }
        if output.isEmpty { forwardPeerFINIfReceived() } else { waitUntilWritable() }
    }

    private func waitUntilWritable() {
        isAwaitingRoom = true
        guard !watchesRoom else { return }
        watchesRoom = true
        if isWatched { events.rearm(socket, includingWritability: true) }
    }

    private func forwardPeerFINIfReceived() {
        guard peerEnded, !isOutputShut, !isOver else { return }
        isOutputShut = true
        if let stack { stack.forwardEOFAsFIN() } else { Socket.setResetOnClose(socket, false) }
        // Skip the shutdown if the workload has also finished, because the close that follows sends the FIN.
        if !isInputOver { shutdown(socket, Int32(SHUT_WR)) }
        closeIfBothDirectionsFinished()
    }

    // MARK: Closing

    private func closeIfBothDirectionsFinished() {
        guard isInputOver, isOutputShut, !isOver else { return }
        markEndedAndNotifyOwner(reason: .finished)
        events.removeHandler(socket)
        close(socket)
        socket = -1
    }

    private func markEndedAndNotifyOwner(reason: CloseReason) {
        guard !isOver else { return }
        isOver = true
        link = nil
        owner.flowEnded(self, reason)
    }

    /// Closes the socket after its stream has ended. Data that has already arrived is still delivered if `reason` allows it.
    private func closeSocket(after reason: CloseReason) {
        guard socket >= 0 else { return }
        guard !wasResetByWorkload,
            let remainder = LingeringSocket.UndeliveredData(output, hasEnd: peerEnded, after: reason)
        else {
            return abortSocket()
        }
        if isWatched { events.unwatch(socket) }
        let closing = LingeringSocket(
            socket, remainder, isFinished: isOutputShut, stack: stack, events: events)
        socket = -1
        output = []
        owner.deliverRemainingData(through: closing, of: handle)
    }

    /// Resets the socket, so that unsent data is dropped and the workload gets ECONNRESET.
    private func abortSocket() {
        guard socket >= 0 else { return }
        output = []
        stack?.reset()
        events.removeHandler(socket)
        Socket.abort(socket)
        socket = -1
    }
}
