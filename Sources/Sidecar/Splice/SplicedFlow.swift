// A flow from a caller on this host, whose sidecar has lent its connection: bytes go from one program's socket to the
// other's, by this process alone.
//
// Theory of operation
//
//       caller's program ──▶ caller ──┐ recv, send ┌──▶ callee ──▶ own program
//                        ◀──          └────────────┘           ◀──
//
//   What one side doesn't take waits with that side, and the other isn't read meanwhile. An end of one half passes
//   through. The caller's socket has two owners: a plain close here ends nothing, so that its ends are told by
//   shutdown(2), and a reset by its own sidecar, which hears of it on the stream. Where that one has reset it, it says
//   why on the stream, and this flow waits for the word.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport

final class SplicedFlow: WorkloadFlow {
    let handle: FlowHandle
    private let permit: FlowPermit
    private unowned let owner: any FlowOwner
    private let events: SocketEvents
    private var link: (any StreamLink)?
    private var stream = StreamID(number: 0)
    private let caller = SplicedSocket()
    private let callee = SplicedSocket()
    /// The caller's sidecar has ended it, and is about to say why.
    private var isAwaitingReason = false
    /// Reported, or cut: nothing more is said about this flow.
    private var isOver = false
    private var isMoving: Bool { !isOver && !isAwaitingReason }

    /// - Parameter socket: of the own program; connected, non-blocking, and the flow's from now on.
    init(
        _ socket: Int32, handle: FlowHandle, permit: FlowPermit, owner: any FlowOwner, events: SocketEvents
    ) {
        self.handle = handle
        self.permit = permit
        self.owner = owner
        self.events = events
        callee.descriptor = socket
        callee.flow = self
        caller.flow = self
    }

    func join(_ link: any StreamLink, _ stream: StreamID) {
        self.link = link
        self.stream = stream
    }

    func receiveSocket(_ descriptor: Int32) {
        guard !isOver, caller.descriptor < 0 else {
            close(descriptor)
            return
        }
        caller.descriptor = descriptor
        // A caller mostly sends first, and its bytes arrive with the connection.
        caller.hasInput = true
        pump(caller, callee)
        for end in [caller, callee] where isMoving {
            end.isWatched = events.watch(end.descriptor, for: end, room: end.watchesRoom)
            if !end.isWatched { fail(end) }
        }
    }

    // MARK: Bytes

    fileprivate func ready(_ from: SplicedSocket, _ happened: UInt32) {
        guard isMoving else { return }
        let to = from === caller ? callee : caller
        if happened & SocketEvents.output != 0, !from.unsent.isEmpty {
            guard from.unsent.send(to: from.descriptor) else { return fail(from) }
            // The other side was waiting for this.
            if from.unsent.isEmpty { pump(to, from) }
        }
        if happened & ~SocketEvents.output != 0 { from.hasInput = true }
        if happened & SocketEvents.ended != 0 { from.hasEnd = true }
        // A side that can't be read now, or was read to the end, wouldn't show the error by a read.
        if happened & SocketEvents.failed != 0, !to.unsent.isEmpty || from.hasEnded,
            Socket.failure(of: from.descriptor) != 0
        {
            return fail(from)
        }
        pump(from, to)
    }

    /// Passes on what there is, while the other side takes it.
    private func pump(_ from: SplicedSocket, _ to: SplicedSocket) {
        let room = events.scratch
        var passed = 0
        while from.hasInput, !from.hasEnded, to.unsent.isEmpty, isMoving {
            // A socket that always has more input yields to the others. Its first `watch` tells of the rest, too.
            guard passed < SocketEvents.turnBytes else {
                if from.isWatched { events.watchAgain(from.descriptor, room: from.watchesRoom) }
                return
            }
            let count = recv(from.descriptor, room.baseAddress, room.count, Int32(MSG_DONTWAIT))
            if count > 0 {
                passed += count
                events.noteRead(count)
                if count < room.count, !from.hasEnd { from.hasInput = false }
                let isAdmitted =
                    from === caller ? permit.admitReceived(count) : permit.admitSent(count)
                guard isAdmitted else { return end(.policy) }
                let isLast = from.hasEnd && count < room.count && from.hasShutDown
                pass(UnsafeRawBufferPointer(rebasing: room[..<count]), to: to, isLast: isLast)
            } else if count == 0 {
                from.hasInput = false
                ended(from, to)
            } else if errno == EAGAIN {
                from.hasInput = false
                from.hasEnd = false
            } else if errno != EINTR {
                fail(from)
            }
        }
    }

    /// - Parameter isLast: a FIN follows at once, and leaves in one packet with these bytes.
    private func pass(_ bytes: UnsafeRawBufferPointer, to end: SplicedSocket, isLast: Bool) {
        let flags = SocketEvents.sendFlags(isLast: isLast)
        let sent = send(end.descriptor, bytes.baseAddress, bytes.count, flags)
        guard sent < bytes.count else { return }
        guard sent >= 0 || errno == EAGAIN || errno == EINTR else { return fail(end) }
        end.unsent.append(UnsafeRawBufferPointer(rebasing: bytes[max(0, sent)...]))
        guard !end.watchesRoom else { return }
        end.watchesRoom = true
        if end.isWatched { events.watchAgain(end.descriptor, room: true) }
    }

    // MARK: The end

    /// Handles one side's EOF, once the other side has all its bytes.
    private func ended(_ from: SplicedSocket, _ to: SplicedSocket) {
        from.hasEnded = true
        let isWhole = to.hasEnded
        // The own program sees the end by the close that follows.
        if !isWhole || to === caller { shutdown(to.descriptor, Int32(SHUT_WR)) }
        if isWhole { end(.finished) }
    }

    /// The program at this end has reset its connection, or the caller's sidecar has.
    private func fail(_ end: SplicedSocket) {
        guard isMoving else { return }
        if end === caller, isResetBySidecar(end.descriptor) {
            isAwaitingReason = true
            for end in [caller, callee] { forget(end) }
            Socket.abort(callee.descriptor)
            callee.descriptor = -1
            return
        }
        self.end(.workloadReset)
    }

    private func isResetBySidecar(_ descriptor: Int32) -> Bool {
        Socket.isAborted(descriptor)
    }

    private func end(_ reason: CloseReason) {
        guard !isOver else { return }
        let answer = permit.firstSent.flatMap { sent in
            permit.firstReceived.map { sent - min($0, sent) }
        }
        let account = FlowAccount(hasCallerEnded: caller.hasEnded, answerLatency: answer)
        link?.send(.account(stream, account))
        link?.reset(stream, reason)
        owner.flowEnded(self, reason)
        cut(reason)
    }

    func cut(_ reason: CloseReason) {
        guard !isOver else { return }
        isOver = true
        link = nil
        for end in [caller, callee] {
            forget(end)
            guard end.descriptor >= 0 else { continue }
            // The caller's socket is reset once its own sidecar closes it, too; by the kernel, should that one be gone.
            if reason == .finished { close(end.descriptor) } else { Socket.abort(end.descriptor) }
            end.descriptor = -1
        }
    }

    private func forget(_ end: SplicedSocket) {
        guard end.descriptor >= 0 else { return }
        // A socket that others have, too, stays in the kernel's list when it is closed.
        if end === caller { events.unwatch(end.descriptor) } else { events.forget(end.descriptor) }
        end.unsent.clear()
    }

    // MARK: From the peer

    func receive(_ bytes: ByteBuffer) {}
    func receiveDatagram(_ bytes: ByteBuffer) {}
    func receiveEnd() {}
    func becameSendable() {}

    func receiveReset(_ reason: CloseReason) {
        guard !isOver else { return }
        owner.flowEnded(self, reason)
        cut(reason)
    }
}

/// Either socket of a `SplicedFlow`.
private final class SplicedSocket: SocketHandler {
    unowned var flow: SplicedFlow!
    /// -1 before it has come, and once it is closed.
    var descriptor: Int32 = -1
    var hasInput = false
    /// An EOF follows the socket's last bytes.
    var hasEnd = false
    /// That EOF was read, and passed on.
    var hasEnded = false
    var isWatched = false
    var watchesRoom = false
    /// Bytes that the socket hasn't taken yet.
    var unsent = PortProxyBuffer()

    /// Whether its program has ended its half in order. `hasEnd` may also stand for a reset, or for an earlier socket's end.
    var hasShutDown: Bool {
        let events = Poll.events(of: Poll.Source(descriptor, events: Int32(SocketEvents.ended)))
        return events != 0 && events & POLLERR == 0
    }

    func ready(_ events: UInt32) { flow.ready(self, events) }
}
