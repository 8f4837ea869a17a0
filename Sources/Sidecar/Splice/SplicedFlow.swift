// An inbound flow from a workload on this host, whose sidecar has passed the client's socket to this sidecar. A `SocketRelay`
// copies the data between the two programs' sockets, entirely in this process.
//
// Both sidecars hold the client's socket, so closing it here has no effect. A FIN is sent with shutdown(2). A reset is sent by
// the client's sidecar, which is notified on the stream. If that sidecar resets the socket first, this flow waits to learn the
// reason.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport

final class SplicedFlow: TCPFlowHandler, SocketRelayDelegate {
    let handle: FlowHandle
    private let permit: FlowPermit
    private unowned let owner: any FlowHandlerOwner
    private let relay: SocketRelay
    private var link: (any StreamTransport)?
    private var stream = StreamID(number: 0)
    /// Set after one of the two programs has reset its connection: the socket that is still delivering that program's remaining data.
    private var closing: (socket: LingeringSocket, isCallee: Bool)?
    /// Whether the flow has ended or been cut, so that nothing more is reported about it.
    private var isOver = false

    /// Creates a flow that takes ownership of `socket`, the connection to the callee, which must be non-blocking and set to reset
    /// on close.
    init(
        _ socket: Int32, handle: FlowHandle, permit: FlowPermit, owner: any FlowHandlerOwner,
        events: SocketEventDispatcher
    ) {
        self.handle = handle
        self.permit = permit
        self.owner = owner
        relay = SocketRelay(callee: socket, events: events)
        relay.delegate = self
    }

    func attachToStream(_ link: any StreamTransport, _ stream: StreamID) {
        self.link = link
        self.stream = stream
    }

    func receiveSocket(_ descriptor: Int32) {
        guard !isOver, relay.caller.descriptor < 0, closing == nil else {
            close(descriptor)
            return
        }
        relay.startForwarding(callerSocket: descriptor)
    }

    // MARK: SocketRelayDelegate conformance

    func relayShouldForward(byteCount count: Int, from side: SocketRelay.Side) -> Bool {
        // Once the flow is over, skip the permission check, because `SidecarCore` has already revoked the flow's permission to
        // move bytes. `owner` authorizes the remaining data separately.
        guard !isOver else { return true }
        if side === relay.caller
            ? permit.authorizeAndCountReceived(count) : permit.authorizeAndCountSent(count)
        {
            return true
        }
        end(.policy)
        return false
    }

    func relayFinished() { end(.finished) }

    func relayFailed(at side: SocketRelay.Side, error: Int32) {
        let isCaller: Bool = side === relay.caller
        if isCaller, Socket.wasResetLocally(side.descriptor) {
            // The client's socket was reset on this host, but the client's sidecar hasn't yet said why. The reason may still
            // allow delivering the remaining data, so keep the relay open if the client has finished sending.
            if !side.hasEnded { relay.close(isReset: true) }
            return
        }
        guard let socket = relay.stopAndHandOffRemainingData(of: side, error: error, isReset: true) else {
            return end(.workloadReset)
        }
        closing = (socket, isCaller)
        socket.isAllowed = { [permit] in permit.isValid }
        socket.completion = { [weak self] _ in
            self?.closing = nil
            self?.end(.workloadReset)
        }
        socket.start()
    }

    // MARK: After the program's exit

    var undeliveredByteCount: Int {
        let (caller, callee) = (relay.caller, relay.callee)
        if let closing { return closing.isCallee ? 0 : closing.socket.undeliveredByteCount }
        guard callee.descriptor >= 0 else { return 0 }
        let queued: Int =
            caller.descriptor < 0
            ? 0 : Socket.unsentByteCount(of: caller.descriptor, isFinished: callee.hasEnded)
        return Socket.unreadByteCount(of: callee.descriptor) + caller.unsent.count + queued
    }

    func closeIfFullyDelivered() -> Bool {
        guard relay.callee.hasEnded, closing == nil, undeliveredByteCount == 0 else { return false }
        end(.finished)
        return true
    }

    // MARK: Closing

    private func end(_ reason: CloseReason) {
        guard !isOver else { return }
        let answer = permit.firstSent.flatMap { sent in
            permit.firstReceived.map { sent - min($0, sent) }
        }
        let account = PassedSocketReport(hasCallerEnded: relay.caller.hasEnded, answerLatency: answer)
        link?.send(.account(stream, account))
        link?.resetStream(stream, reason)
        isOver = true
        link = nil
        owner.flowEnded(self, reason)
        closing.take()?.socket.abort()
        // The client's sidecar holds the client's socket too. So a reset is sent only when that sidecar also closes the socket,
        // or by the kernel if that sidecar has exited.
        relay.close(isReset: reason != .finished)
    }

    func cut(reason: CloseReason) {
        guard !isOver else { return }
        isOver = true
        link = nil
        if let socket = takeSocketWithUndeliveredData(closeReason: reason) {
            owner.deliverRemainingData(through: socket, of: handle)
        }
        closing.take()?.socket.abort()
        relay.close(isReset: !reason.allowsDelivery)
    }

    /// Returns a socket that delivers the client's remaining data to the callee, because the client may have exited with data
    /// still in transit. Returns nil if `reason` forbids delivery, the client's socket is gone, or the callee has reset its
    /// connection.
    private func takeSocketWithUndeliveredData(closeReason reason: CloseReason) -> LingeringSocket? {
        guard reason.allowsDelivery else { return nil }
        if let closing { return closing.isCallee ? self.closing.take()?.socket : nil }
        guard relay.caller.descriptor >= 0 else { return nil }
        return relay.stopAndHandOffRemainingData(
            of: relay.caller, error: 0, isReset: reason == .workloadReset)
    }

    // MARK: Receiving from the peer

    func receive(_ bytes: ByteBuffer) {}
    func receiveDatagram(_ bytes: ByteBuffer) {}
    func receiveEndOfStream() {}
    func streamDidBecomeWritable() {}

    func receiveReset(_ reason: CloseReason) {
        guard !isOver else { return }
        // Call `cut` before `flowEnded`. `cut` needs the flow's authorization to deliver the remaining data, and `owner` discards
        // that authorization in `flowEnded`.
        cut(reason: reason)
        owner.flowEnded(self, reason)
    }
}
