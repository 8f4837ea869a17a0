// Copies bytes between two connected sockets of this host, on the event loop.
//
// Theory of operation
//
//       caller ──┐ recv, send ┌──▶ callee
//              ◀─└────────────┘◀──
//
//   Bytes that one side doesn't take wait with that side, and the other isn't read meanwhile. A FIN passes through. If one side
//   fails, its remaining bytes are read, and a `ClosingSocket` delivers them to the other side before the reset.

import Glibc
import NIOCore
import SystemIO
import Transport

protocol SocketRelayDelegate: AnyObject {
    /// Returns false to stop the relay before these bytes are passed on.
    func relay(admits count: Int, from side: SocketRelay.Side) -> Bool
    /// Both directions have ended with a FIN. The sockets are still open.
    func relayFinished()
    /// The relay has stopped, and its sockets are still open.
    ///
    /// - Parameter error: the errno that was taken from the socket, or 0.
    func relayFailed(at side: SocketRelay.Side, error: Int32)
}

final class SocketRelay {
    final class Side: SocketHandler {
        fileprivate unowned var relay: SocketRelay!
        /// -1 before it has come, and once it is closed.
        fileprivate(set) var descriptor: Int32 = -1
        /// The socket's FIN was read and passed on.
        fileprivate(set) var hasEnded = false
        /// Bytes that the socket hasn't taken yet.
        fileprivate(set) var unsent = PortProxyBuffer()
        fileprivate var hasInput = false
        /// An end or an urgent byte is ahead, so a short read isn't the last one.
        fileprivate var readsUntilEmpty = false
        fileprivate var isWatched = false
        fileprivate var watchesRoom = false

        /// Whether a FIN follows the socket's last bytes.
        fileprivate var hasShutDown: Bool {
            let events = Poll.events(of: Poll.Source(descriptor, events: Int32(SocketEvents.ended)))
            return events != 0 && events & POLLERR == 0
        }

        func ready(_ events: UInt32) { relay.ready(self, events) }
    }

    let caller = Side()
    let callee = Side()
    /// The delegate owns the relay, and calls `close` before it releases it.
    unowned var delegate: (any SocketRelayDelegate)!
    private let events: SocketEvents
    private var isMoving = true

    /// Both sockets are connected, non-blocking, reset on close, and the relay's from now on.
    init(callee socket: Int32, events: SocketEvents) {
        self.events = events
        callee.descriptor = socket
        callee.relay = self
        caller.relay = self
    }

    func start(caller socket: Int32) {
        caller.descriptor = socket
        // A caller mostly sends first, and its bytes arrive with the connection.
        caller.hasInput = true
        pump(caller, callee)
        for side in [caller, callee] where isMoving {
            side.isWatched = events.watch(side.descriptor, for: side, room: side.watchesRoom)
            if !side.isWatched { fail(side, errno) }
        }
    }

    private func other(than side: Side) -> Side { side === caller ? callee : caller }

    // MARK: Bytes

    private func ready(_ from: Side, _ happened: UInt32) {
        guard isMoving else { return }
        // The delegate may end its flow in any of its calls.
        let owner: any SocketRelayDelegate = delegate
        defer { withExtendedLifetime(owner) {} }
        let to: Side = other(than: from)
        if happened & SocketEvents.failed != 0, Socket.hasFailed(from.descriptor) { return fail(from, 0) }
        if happened & SocketEvents.output != 0, !from.unsent.isEmpty {
            guard from.unsent.send(to: from.descriptor) else { return fail(from, errno) }
            // The other side was waiting for this.
            if from.unsent.isEmpty { pump(to, from) }
        }
        if happened & ~SocketEvents.output != 0 { from.hasInput = true }
        if happened & (SocketEvents.ended | SocketEvents.urgent) != 0 { from.readsUntilEmpty = true }
        pump(from, to)
    }

    /// Passes on what there is, while the other side takes it.
    private func pump(_ from: Side, _ to: Side) {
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
                if count < room.count, !from.readsUntilEmpty { from.hasInput = false }
                guard delegate.relay(admits: count, from: from) else { return stop() }
                let isLast = from.readsUntilEmpty && count < room.count && from.hasShutDown
                pass(UnsafeRawBufferPointer(rebasing: room[..<count]), to: to, isLast: isLast)
            } else if count == 0 {
                from.hasInput = false
                ended(from, to)
            } else if errno == EAGAIN {
                from.hasInput = false
                from.readsUntilEmpty = false
            } else if errno != EINTR {
                fail(from, errno)
            }
        }
    }

    /// - Parameter isLast: a FIN follows at once, and leaves in one packet with these bytes.
    private func pass(_ bytes: UnsafeRawBufferPointer, to side: Side, isLast: Bool) {
        let flags = SocketEvents.sendFlags(isLast: isLast)
        let sent = send(side.descriptor, bytes.baseAddress, bytes.count, flags)
        guard sent < bytes.count else { return }
        guard sent >= 0 || errno == EAGAIN || errno == EINTR else { return fail(side, errno) }
        side.unsent.append(UnsafeRawBufferPointer(rebasing: bytes[max(0, sent)...]))
        guard !side.watchesRoom else { return }
        side.watchesRoom = true
        if side.isWatched { events.watchAgain(side.descriptor, room: true) }
    }

    // MARK: The end

    /// Handles one side's FIN, once the other side has all its bytes.
    private func ended(_ from: Side, _ to: Side) {
        from.hasEnded = true
        // The callee's socket has no other owner, so the close that follows sends its FIN.
        if to.hasEnded, to === callee {
            Socket.resetOnClose(to.descriptor, false)
        } else {
            Socket.finish(to.descriptor)
        }
        guard to.hasEnded else { return }
        isMoving = false
        delegate.relayFinished()
    }

    private func fail(_ side: Side, _ error: Int32) {
        guard isMoving else { return }
        stop()
        delegate.relayFailed(at: side, error: error)
    }

    private func stop() {
        isMoving = false
        for side in [caller, callee] where side.isWatched {
            side.isWatched = false
            events.unwatch(side.descriptor)
        }
    }

    /// Stops the relay, reads all that `source` has left, and takes the other socket out of the relay.
    ///
    /// - Parameters:
    ///   - error: the errno that was taken from `source`, or 0.
    ///   - isReset: whether a reset follows even a complete stream.
    /// - Returns: the other socket with its remaining bytes, not started yet; nil if the delegate doesn't admit them.
    func takeRemainder(of source: Side, error: Int32, isReset: Bool) -> ClosingSocket? {
        stop()
        let sink: Side = other(than: source)
        let rest: (bytes: [UInt8], hasEnd: Bool) =
            source.hasEnded ? ([], true) : Socket.readRemainder(of: source.descriptor, after: error)
        guard sink.descriptor >= 0,
            rest.bytes.isEmpty || delegate.relay(admits: rest.bytes.count, from: source)
        else { return nil }
        let bytes: [ByteBuffer] = [ByteBuffer(bytes: sink.unsent.pending), ByteBuffer(bytes: rest.bytes)]
        let remainder = ClosingSocket.Remainder(
            bytes: bytes.filter { $0.readableBytes > 0 }, hasEnd: rest.hasEnd,
            isReset: isReset || !rest.hasEnd)
        defer { sink.descriptor = -1 }
        return ClosingSocket(sink.descriptor, remainder, isFinished: source.hasEnded, events: events)
    }

    /// Closes the sockets that the relay still has. Without `isReset`, only one that hasn't sent its FIN is reset.
    func close(isReset: Bool) {
        isMoving = false
        for side in [caller, callee] {
            side.unsent.clear()
            guard side.descriptor >= 0 else { continue }
            // A lent socket has a second owner, and stays in the kernel's list when it is closed.
            if side.isWatched, side === caller {
                events.unwatch(side.descriptor)
            } else {
                events.forget(side.descriptor)
            }
            side.isWatched = false
            if isReset || !other(than: side).hasEnded { Socket.resetOnClose(side.descriptor) }
            Glibc.close(side.descriptor)
            side.descriptor = -1
        }
    }
}
