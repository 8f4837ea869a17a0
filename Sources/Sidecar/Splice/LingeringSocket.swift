// A socket whose peer has disconnected, kept open until it has delivered the data that was already in transit.
//
// Theory of operation
//
//       write the remaining bytes ──▶ forward the FIN, if one was read ──▶ wait until they are sent ──▶ close, or reset
//
//   If the connection will end with a reset, the wait is brief, because the receiving program may be blocked in a write and needs
//   the error. If the stream is complete, the socket waits for a slow reader. If that reader writes meanwhile, the socket is
//   reset, as the kernel would reset a closed socket.
//
//   A timer polls the socket, and also keeps this object alive. Few connections close this way.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport

final class LingeringSocket {
    /// The part of a stream that a socket still has to deliver.
    struct UndeliveredData {
        var bytes: [ByteBuffer]
        /// Whether the sender's FIN follows the bytes.
        var hasEnd: Bool
        /// Whether the sender has reset its connection.
        var isReset: Bool
    }

    /// Returns whether the remaining data may still be delivered. Called before each write, so that the access policy continues
    /// to apply.
    var isAllowed: () -> Bool = { true }
    /// Called once, when the socket is closed, with the number of bytes that were dropped because delivery stalled. `abort`
    /// doesn't call this closure.
    var completion: (_ lostBytes: Int) -> Void = { _ in }

    private let events: SocketEventDispatcher
    private let stack: UserSpaceStackConnection?
    /// The socket's descriptor, or -1 once it is closed.
    private var socket: Int32
    private var remainder: UndeliveredData
    private var isFinished: Bool
    private var deadline: TransferStallTimeout
    private var isStarted = false

    /// Takes ownership of a socket that still has data to deliver.
    ///
    /// - Parameters:
    ///   - socket: a non-blocking socket that isn't registered for events.
    ///   - isFinished: whether the socket has already sent its FIN.
    ///   - stack: the user-space stack's connection that the socket leads to, if any.
    init(
        _ socket: Int32, _ remainder: UndeliveredData, isFinished: Bool,
        stack: UserSpaceStackConnection? = nil,
        events: SocketEventDispatcher
    ) {
        self.socket = socket
        self.remainder = remainder
        self.isFinished = isFinished
        self.stack = stack
        self.events = events
        let now = MonotonicTime.current()
        deadline =
            remainder.isReset
            ? .forDataBeforeReset(at: now)
            : TransferStallTimeout(stall: Limits.orphanStallTimeout, limit: Limits.drainTimeout, at: now)
    }

    /// Starts delivering the remaining data. `completion` may be called before this returns. Further calls do nothing.
    func start() {
        guard !isStarted else { return }
        isStarted = true
        writeAndCloseWhenDelivered()
    }

    var undeliveredByteCount: Int { remainder.bytes.reduce(queuedByteCount) { $0 + $1.readableBytes } }

    /// Resets the connection now, without calling `completion`.
    func abort() {
        guard socket >= 0 else { return }
        stack?.reset()
        Socket.abort(socket)
        socket = -1
    }

    private func writeAndCloseWhenDelivered() {
        guard socket >= 0 else { return }
        guard isAllowed(), writeRemainingData(), !Socket.hasFailed(socket) else {
            abort()
            return completion(0)
        }
        let now = MonotonicTime.current()
        if !remainder.isReset, Socket.unreadByteCount(of: socket) > 0 {
            remainder.isReset = true
            deadline = .forDataBeforeReset(at: now)
        }
        let left: Int = undeliveredByteCount
        if left == 0 {
            close()
        } else if deadline.checkExpiry(remainingWork: left, at: now) != nil {
            abort()
        } else {
            return events.schedule(after: deadline.nextCheckDelay(at: now)) { [self] in
                writeAndCloseWhenDelivered()
            }
        }
        completion(left)
    }

    /// Writes as much of the remaining data as possible, then the FIN. Returns false if the connection has failed.
    private func writeRemainingData() -> Bool {
        while !remainder.bytes.isEmpty {
            let count: Int = SocketEventDispatcher.send(&remainder.bytes, to: socket, isLast: false)
            if count <= 0 { return count == 0 }
        }
        guard remainder.hasEnd, !isFinished else { return true }
        isFinished = true
        stack?.forwardEOFAsFIN()
        Socket.shutDownWriting(socket)
        return true
    }

    /// The number of bytes in the kernel that could be lost if the socket were closed now.
    private var queuedByteCount: Int {
        guard remainder.isReset else { return Socket.unsentByteCount(of: socket, isFinished: isFinished) }
        // The connection will end with a reset, which stops retransmissions, so count the unacknowledged bytes. Count nothing if
        // the socket leads to the user-space TCP stack. That stack can still read the data after the close, and waits for
        // delivery itself.
        return stack == nil ? Socket.unacknowledgedByteCount(of: socket) : 0
    }

    private func close() {
        if remainder.isReset {
            stack?.sendResetAfterPendingData()
            Socket.setResetOnClose(socket)
        }
        Glibc.close(socket)
        socket = -1
    }
}

extension LingeringSocket.UndeliveredData {
    /// Returns nil if a stream that closed for `reason` must be reset immediately, without delivering `bytes`.
    init?(_ bytes: [ByteBuffer], hasEnd: Bool, after reason: CloseReason) {
        guard reason.allowsDelivery, hasEnd || reason == .workloadReset else { return nil }
        self.init(bytes: bytes, hasEnd: hasEnd, isReset: reason == .workloadReset)
    }
}
