// Copies bytes between two connected sockets on this host, on the event loop.
//
// Theory of operation
//
//       caller ──┐ recv, send ┌──▶ callee
//              ◀─└────────────┘◀──
//
//   Data that one side can't accept is buffered, and the other side isn't read meanwhile. A FIN is forwarded. If one side fails,
//   its remaining data is read, and a `LingeringSocket` delivers it to the other side before the reset.

import Glibc
import NIOCore
import SystemIO
import Transport

protocol SocketRelayDelegate: AnyObject {
    /// Called before `count` bytes are forwarded. Returns false to stop the relay instead.
    func relayShouldForward(byteCount count: Int, from side: SocketRelay.Side) -> Bool
    /// Called when both directions have ended with a FIN. The sockets are still open.
    func relayFinished()
    /// Called when one side has failed and the relay has stopped. The sockets are still open.
    ///
    /// - Parameter error: the errno that was read from the socket, or 0.
    func relayFailed(at side: SocketRelay.Side, error: Int32)
}

final class SocketRelay {
    final class Side: SocketHandler {
        fileprivate unowned var relay: SocketRelay!
        /// The socket's descriptor, or -1 before it has been supplied and after it is closed.
        fileprivate(set) var descriptor: Int32 = -1
        /// Whether this socket's FIN has been read and forwarded.
        fileprivate(set) var hasEnded = false
        /// The data that hasn't been written to this socket yet.
        fileprivate(set) var unsent = PortProxyBuffer()
        fileprivate var hasInput = false
        /// Whether to keep reading after a short read. While an EOF or a TCP urgent byte is pending, a short read doesn't mean
        /// that the socket is drained.
        fileprivate var readsUntilEmpty = false
        fileprivate var isWatched = false
        fileprivate var watchesRoom = false

        /// Whether the socket has received a FIN after its last bytes, and reports no error.
        fileprivate var hasShutDown: Bool {
            let events = Poll.pendingEvents(
                of: Poll.Source(descriptor, events: Int32(SocketEventDispatcher.ended)))
            return events != 0 && events & POLLERR == 0
        }

        func handleEvents(_ events: UInt32) { relay.handleReadiness(self, events) }
    }

    let caller = Side()
    let callee = Side()
    /// The delegate, which owns the relay and must call `close` before releasing it.
    unowned var delegate: (any SocketRelayDelegate)!
    private let events: SocketEventDispatcher
    private var isMoving = true

    /// Creates a relay that takes ownership of the callee's socket. Both sockets must be connected, non-blocking and set to reset
    /// on close.
    init(callee socket: Int32, events: SocketEventDispatcher) {
        self.events = events
        callee.descriptor = socket
        callee.relay = self
        caller.relay = self
    }

    func startForwarding(callerSocket socket: Int32) {
        caller.descriptor = socket
        // Assume that input is waiting, because a client usually sends first and its data arrives with the connection.
        caller.hasInput = true
        forwardData(caller, callee)
        for side in [caller, callee] where isMoving {
            side.isWatched = events.watchEdgeTriggered(
                side.descriptor, for: side, includingWritability: side.watchesRoom)
            if !side.isWatched { fail(side, errno) }
        }
    }

    private func oppositeSide(of side: Side) -> Side { side === caller ? callee : caller }

    // MARK: Forwarding data

    private func handleReadiness(_ from: Side, _ happened: UInt32) {
        guard isMoving else { return }
        // Retain the delegate, because it may end its flow and be released during any callback.
        let owner: any SocketRelayDelegate = delegate
        defer { withExtendedLifetime(owner) {} }
        let to: Side = oppositeSide(of: from)
        if happened & SocketEventDispatcher.failed != 0, Socket.hasFailed(from.descriptor) {
            return fail(from, 0)
        }
        if happened & SocketEventDispatcher.output != 0, !from.unsent.isEmpty {
            guard from.unsent.send(to: from.descriptor) else { return fail(from, errno) }
            // Resume reading from the other side, which was paused while this buffer was full.
            if from.unsent.isEmpty { forwardData(to, from) }
        }
        if happened & ~SocketEventDispatcher.output != 0 { from.hasInput = true }
        if happened & (SocketEventDispatcher.ended | SocketEventDispatcher.urgent) != 0 {
            from.readsUntilEmpty = true
        }
        forwardData(from, to)
    }

    /// Forwards data from one side to the other, while there is input and the destination accepts it.
    private func forwardData(_ from: Side, _ to: Side) {
        let room = events.scratch
        var passed = 0
        while from.hasInput, !from.hasEnded, to.unsent.isEmpty, isMoving {
            // Yield, so that a busy socket can't starve the others. If the socket isn't registered with epoll yet, registering it
            // will report the remaining input.
            guard passed < SocketEventDispatcher.turnBytes else {
                if from.isWatched { events.rearm(from.descriptor, includingWritability: from.watchesRoom) }
                return
            }
            let count = recv(from.descriptor, room.baseAddress, room.count, Int32(MSG_DONTWAIT))
            if count > 0 {
                passed += count
                events.countBytesForBusyPolling(count)
                if count < room.count, !from.readsUntilEmpty { from.hasInput = false }
                guard delegate.relayShouldForward(byteCount: count, from: from) else {
                    return stopForwarding()
                }
                let isLast = from.readsUntilEmpty && count < room.count && from.hasShutDown
                writeOrBuffer(UnsafeRawBufferPointer(rebasing: room[..<count]), to: to, isLast: isLast)
            } else if count == 0 {
                from.hasInput = false
                forwardFIN(from, to)
            } else if errno == EAGAIN {
                from.hasInput = false
                from.readsUntilEmpty = false
            } else if errno != EINTR {
                fail(from, errno)
            }
        }
    }

    /// Writes `bytes` to `side`, buffering what doesn't fit. If `isLast` is true, a FIN follows immediately and is sent in the
    /// same packet.
    private func writeOrBuffer(_ bytes: UnsafeRawBufferPointer, to side: Side, isLast: Bool) {
        let flags = SocketEventDispatcher.sendFlags(finFollows: isLast)
        let sent = send(side.descriptor, bytes.baseAddress, bytes.count, flags)
        guard sent < bytes.count else { return }
        guard sent >= 0 || errno == EAGAIN || errno == EINTR else { return fail(side, errno) }
        side.unsent.append(UnsafeRawBufferPointer(rebasing: bytes[max(0, sent)...]))
        guard !side.watchesRoom else { return }
        side.watchesRoom = true
        if side.isWatched { events.rearm(side.descriptor, includingWritability: true) }
    }

    // MARK: Closing

    /// Forwards one side's FIN, after the other side has received all of its data.
    private func forwardFIN(_ from: Side, _ to: Side) {
        from.hasEnded = true
        // If both directions have now ended, the callee's socket needs no shutdown(2). No other process shares that socket, so
        // the close that follows sends the FIN.
        if to.hasEnded, to === callee {
            Socket.setResetOnClose(to.descriptor, false)
        } else {
            Socket.shutDownWriting(to.descriptor)
        }
        guard to.hasEnded else { return }
        isMoving = false
        delegate.relayFinished()
    }

    private func fail(_ side: Side, _ error: Int32) {
        guard isMoving else { return }
        stopForwarding()
        delegate.relayFailed(at: side, error: error)
    }

    private func stopForwarding() {
        isMoving = false
        for side in [caller, callee] where side.isWatched {
            side.isWatched = false
            events.unwatch(side.descriptor)
        }
    }

    /// Stops the relay, drains `source`, and moves the other socket into a `LingeringSocket`.
    ///
    /// - Parameters:
    ///   - error: the errno that was read from `source`, or 0.
    ///   - isReset: whether to end with a reset even if the stream is complete.
    /// - Returns: the `LingeringSocket`, not yet started, or nil if the delegate rejects the remaining data.
    func stopAndHandOffRemainingData(of source: Side, error: Int32, isReset: Bool) -> LingeringSocket? {
        stopForwarding()
        let sink: Side = oppositeSide(of: source)
        let rest: (bytes: [UInt8], hasEnd: Bool) =
            source.hasEnded
            ? ([], true) : Socket.readAvailableBytes(from: source.descriptor, afterError: error)
        guard sink.descriptor >= 0,
            rest.bytes.isEmpty || delegate.relayShouldForward(byteCount: rest.bytes.count, from: source)
        else { return nil }
        let bytes: [ByteBuffer] = [ByteBuffer(bytes: sink.unsent.pending), ByteBuffer(bytes: rest.bytes)]
        let remainder = LingeringSocket.UndeliveredData(
            bytes: bytes.filter { $0.readableBytes > 0 }, hasEnd: rest.hasEnd,
            isReset: isReset || !rest.hasEnd)
        defer { sink.descriptor = -1 }
        return LingeringSocket(sink.descriptor, remainder, isFinished: source.hasEnded, events: events)
    }

    /// Closes the sockets that the relay still owns. If `isReset` is false, a socket is reset only if no FIN has been forwarded to it.
    func close(isReset: Bool) {
        isMoving = false
        for side in [caller, callee] {
            side.unsent.clear()
            guard side.descriptor >= 0 else { continue }
            // Remove the client's socket from epoll explicitly. Closing it wouldn't do that, because another sidecar may also
            // have it open.
            if side.isWatched, side === caller {
                events.unwatch(side.descriptor)
            } else {
                events.removeHandler(side.descriptor)
            }
            side.isWatched = false
            if isReset || !oppositeSide(of: side).hasEnded { Socket.setResetOnClose(side.descriptor) }
            Glibc.close(side.descriptor)
            side.descriptor = -1
        }
    }
}
