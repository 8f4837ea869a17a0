// A socket whose other side has gone, until it has delivered the bytes that were already on their way.
//
// Theory of operation
//
//       write the remaining bytes ──▶ pass the FIN on, if one was read ──▶ wait until they have left ──▶ close, or reset
//
//   A socket that is to be reset waits only briefly, because its program may be blocked in a write and needs the error. A socket
//   with a complete stream waits for a slow reader, and is reset once its program writes, as the kernel resets a closed socket.
//
//   The socket is polled by a timer, which also keeps this object alive. Few connections end this way.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport

final class ClosingSocket {
    /// The part of a stream that a socket still has to deliver.
    struct Remainder {
        var bytes: [ByteBuffer]
        /// Whether the sender's FIN follows the bytes.
        var hasEnd: Bool
        /// Whether the sender has reset its connection.
        var isReset: Bool
    }

    /// Asked before each write, so that the policy still applies.
    var isAllowed: () -> Bool = { true }
    /// Called once, when the socket is closed, with the bytes that were given up for lack of progress.
    var completion: (_ lostBytes: Int) -> Void = { _ in }

    private let events: SocketEvents
    private let stack: StackConnection?
    /// -1 once it is closed.
    private var socket: Int32
    private var remainder: Remainder
    private var isFinished: Bool
    private var deadline: ProgressDeadline
    private var isStarted = false

    /// - Parameters:
    ///   - socket: non-blocking, not watched, and this object's from now on.
    ///   - isFinished: whether the socket has sent its FIN already.
    ///   - stack: the connection that the socket stands for, if it leads to the user-space stack.
    init(
        _ socket: Int32, _ remainder: Remainder, isFinished: Bool, stack: StackConnection? = nil,
        events: SocketEvents
    ) {
        self.socket = socket
        self.remainder = remainder
        self.isFinished = isFinished
        self.stack = stack
        self.events = events
        let now = MonotonicTime.current()
        deadline =
            remainder.isReset
            ? .beforeReset(at: now)
            : ProgressDeadline(stall: Limits.orphanStallTimeout, limit: Limits.drainTimeout, at: now)
    }

    /// May complete before it returns. Further calls do nothing.
    func start() {
        guard !isStarted else { return }
        isStarted = true
        step()
    }

    var undeliveredByteCount: Int { remainder.bytes.reduce(queuedByteCount) { $0 + $1.readableBytes } }

    /// Resets the connection now, without calling `completion`.
    func abort() {
        guard socket >= 0 else { return }
        stack?.reset()
        Socket.abort(socket)
        socket = -1
    }

    private func step() {
        guard socket >= 0 else { return }
        guard isAllowed(), write(), !Socket.hasFailed(socket) else {
            abort()
            return completion(0)
        }
        let now = MonotonicTime.current()
        if !remainder.isReset, Socket.unreadByteCount(of: socket) > 0 {
            remainder.isReset = true
            deadline = .beforeReset(at: now)
        }
        let left: Int = undeliveredByteCount
        if left == 0 {
            close()
        } else if deadline.check(left, at: now) != nil {
            abort()
        } else {
            return events.later(after: deadline.pause(at: now)) { [self] in step() }
        }
        completion(left)
    }

    /// Returns false if the connection has failed.
    private func write() -> Bool {
        while !remainder.bytes.isEmpty {
            let count: Int = SocketEvents.send(&remainder.bytes, to: socket, isLast: false)
            if count <= 0 { return count == 0 }
        }
        guard remainder.hasEnd, !isFinished else { return true }
        isFinished = true
        stack?.finish()
        Socket.finish(socket)
        return true
    }

    /// The bytes in the kernel that closing now would put at risk.
    private var queuedByteCount: Int {
        guard remainder.isReset else { return Socket.unsentByteCount(of: socket, isFinished: isFinished) }
        // A reset stops retransmissions. The stack can read its bytes after the close, and waits for them itself.
        return stack == nil ? Socket.unacknowledgedByteCount(of: socket) : 0
    }

    private func close() {
        if remainder.isReset {
            stack?.resetAfterData()
            Socket.resetOnClose(socket)
        }
        Glibc.close(socket)
        socket = -1
    }
}

extension ClosingSocket.Remainder {
    /// Nil if a stream that has ended for this reason must be reset immediately.
    init?(_ bytes: [ByteBuffer], hasEnd: Bool, after reason: CloseReason) {
        guard reason.allowsDelivery, hasEnd || reason == .workloadReset else { return nil }
        self.init(bytes: bytes, hasEnd: hasEnd, isReset: reason == .workloadReset)
    }
}
