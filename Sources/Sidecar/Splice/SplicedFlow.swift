// A flow from a caller on this host, whose sidecar has lent its connection: a `SocketRelay` passes the bytes from one program's
// socket to the other's, in this process alone.
//
// The caller's socket has two owners, so a close here ends nothing. Its FIN is sent by shutdown(2), and its reset by its own
// sidecar, which hears of it on the stream. If that sidecar has reset the socket first, this flow waits for its reason.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport

final class SplicedFlow: ConnectionFlow, SocketRelayDelegate {
    let handle: FlowHandle
    private let permit: FlowPermit
    private unowned let owner: any FlowOwner
    private let relay: SocketRelay
    private var link: (any StreamLink)?
    private var stream = StreamID(number: 0)
    /// Delivers the last bytes of a program that has reset its connection.
    private var closing: (socket: ClosingSocket, isCallee: Bool)?
    /// Reported, or cut: nothing more is said about this flow.
    private var isOver = false

    /// - Parameter socket: the callee's connection, non-blocking and reset on close. The flow takes ownership.
    init(
        _ socket: Int32, handle: FlowHandle, permit: FlowPermit, owner: any FlowOwner, events: SocketEvents
    ) {
        self.handle = handle
        self.permit = permit
        self.owner = owner
        relay = SocketRelay(callee: socket, events: events)
        relay.delegate = self
    }

    func join(_ link: any StreamLink, _ stream: StreamID) {
        self.link = link
        self.stream = stream
    }

    func receiveSocket(_ descriptor: Int32) {
        guard !isOver, relay.caller.descriptor < 0, closing == nil else {
            close(descriptor)
            return
        }
        relay.start(caller: descriptor)
    }

    // MARK: From the relay

    func relay(admits count: Int, from side: SocketRelay.Side) -> Bool {
        // The core revokes the permit before `cut` delivers the rest, which its owner authorizes separately.
        guard !isOver else { return true }
        if side === relay.caller ? permit.admitReceived(count) : permit.admitSent(count) { return true }
        end(.policy)
        return false
    }

    func relayFinished() { end(.finished) }

    func relayFailed(at side: SocketRelay.Side, error: Int32) {
        let isCaller: Bool = side === relay.caller
        if isCaller, Socket.wasResetLocally(side.descriptor) {
            // A complete stream may still be delivered, depending on the reason that follows.
            if !side.hasEnded { relay.close(isReset: true) }
            return
        }
        guard let socket = relay.takeRemainder(of: side, error: error, isReset: true) else {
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

    func finishIfDelivered() -> Bool {
        guard relay.callee.hasEnded, closing == nil, undeliveredByteCount == 0 else { return false }
        end(.finished)
        return true
    }

    // MARK: The end

    private func end(_ reason: CloseReason) {
        guard !isOver else { return }
        let answer = permit.firstSent.flatMap { sent in
            permit.firstReceived.map { sent - min($0, sent) }
        }
        let account = FlowAccount(hasCallerEnded: relay.caller.hasEnded, answerLatency: answer)
        link?.send(.account(stream, account))
        link?.reset(stream, reason)
        isOver = true
        link = nil
        owner.flowEnded(self, reason)
        closing.take()?.socket.abort()
        // The caller's socket is reset once its own sidecar closes it, too; by the kernel, should that one be gone.
        relay.close(isReset: reason != .finished)
    }

    func cut(_ reason: CloseReason) {
        guard !isOver else { return }
        isOver = true
        link = nil
        if let socket = remainderForCallee(after: reason) { owner.finish(socket, of: handle) }
        closing.take()?.socket.abort()
        relay.close(isReset: !reason.allowsDelivery)
    }

    /// The caller's program may have exited while its last bytes were still here.
    private func remainderForCallee(after reason: CloseReason) -> ClosingSocket? {
        guard reason.allowsDelivery else { return nil }
        if let closing { return closing.isCallee ? self.closing.take()?.socket : nil }
        guard relay.caller.descriptor >= 0 else { return nil }
        return relay.takeRemainder(of: relay.caller, error: 0, isReset: reason == .workloadReset)
    }

    // MARK: From the peer

    func receive(_ bytes: ByteBuffer) {}
    func receiveDatagram(_ bytes: ByteBuffer) {}
    func receiveEnd() {}
    func becameSendable() {}

    func receiveReset(_ reason: CloseReason) {
        guard !isOver else { return }
        // The owner looks up the flow's authorization, which it forgets at the flow's end.
        cut(reason)
        owner.flowEnded(self, reason)
    }
}
