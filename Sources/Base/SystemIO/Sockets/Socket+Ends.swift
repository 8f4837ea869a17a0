// Closing stream connections: resets, and the bytes that remain queued in a socket.

import Glibc

extension Socket {
    // MARK: Resets

    /// Makes the socket's last close send a reset, including the close that the kernel performs when this process dies.
    ///
    /// A socket that forwards another connection's bytes normally has this option until the other connection's FIN is forwarded.
    /// A truncated stream then doesn't look complete to its receiver.
    package static func setResetOnClose(_ socket: Int32, _ isOn: Bool = true) {
        var value = linger(l_onoff: isOn ? 1 : 0, l_linger: 0)
        setsockopt(socket, SOL_SOCKET, SO_LINGER, &value, socklen_t(MemoryLayout<linger>.size))
    }

    /// Closes with a reset instead of a FIN.
    package static func abort(_ socket: Int32) {
        setResetOnClose(socket)
        close(socket)
    }

    /// Sends a FIN after the queued bytes. The kernel delivers both even if this process dies, unless unread input causes a reset.
    package static func shutDownWriting(_ socket: Int32) {
        setResetOnClose(socket, false)
        shutdown(socket, Int32(SHUT_WR))
    }

    /// Whether this TCP socket was reset locally, by a call to `mesh_reset` on another descriptor of the same socket.
    ///
    /// `mesh_reset` clears the socket's remote port, while a reset from the network leaves the port in place.
    package static func wasResetLocally(_ socket: Int32) -> Bool {
        var family: sa_family_t = 0
        var size = socklen_t(MemoryLayout<sa_family_t>.size)
        return getsockopt(socket, SOL_SOCKET, SO_PEERNAME, &family, &size) != 0 && errno == ENOTCONN
    }

    /// Returns whether the socket has a pending error. Unlike `pendingError(of:)`, this leaves the error for the next read to find.
    package static func hasFailed(_ socket: Int32) -> Bool {
        Poll.pendingEvents(of: .input(socket)) & POLLERR != 0
    }

    /// Returns whether a read result of 0 means a FIN rather than a reset.
    ///
    /// The kernel reports a reset once, and later reads return 0. The error is EPIPE only if a FIN preceded the reset.
    ///
    /// - Parameter error: the errno that an earlier call on the socket returned, or 0.
    package static func zeroReadMeansFIN(afterError error: Int32) -> Bool { error == 0 || error == EPIPE }

    /// Reads everything that has arrived, without waiting.
    ///
    /// - Parameter error: the errno that an earlier call on the socket returned, or 0.
    /// - Returns: the bytes, and whether a FIN follows them.
    package static func readAvailableBytes(from socket: Int32, afterError error: Int32) -> (
        bytes: [UInt8], hasEnd: Bool
    ) {
        // Allocate one extra byte, so that there is room for the read that detects the end of the stream.
        let capacity: Int = unreadByteCount(of: socket) + 1
        var hasEnd: Bool = false
        let bytes = [UInt8](unsafeUninitializedCapacity: capacity) { buffer, filled in
            filled = 0
            while filled < capacity {
                let count: Int = recv(
                    socket, buffer.baseAddress.map { $0 + filled }, capacity - filled, Int32(MSG_DONTWAIT))
                if count < 0, errno == EINTR { continue }
                guard count > 0 else {
                    hasEnd = count == 0 && zeroReadMeansFIN(afterError: error)
                    return
                }
                filled += count
            }
        }
        return (bytes, hasEnd)
    }

    // MARK: Queues

    /// The ioctl requests FIONREAD, SIOCOUTQ and SIOCOUTQNSD.
    private enum KernelQueue: UInt32 {
        case unread = 0x541B
        case unacknowledged = 0x5411
        case unsent = 0x894B
    }

    package static func unreadByteCount(of socket: Int32) -> Int { length(of: .unread, socket) ?? 0 }

    /// Returns the number of bytes that the peer hasn't acknowledged, counting a FIN as one. For a Unix socket, returns the
    /// memory used by unread bytes.
    package static func unacknowledgedByteCount(of socket: Int32) -> Int {
        length(of: .unacknowledged, socket) ?? 0
    }

    /// Returns the number of bytes that haven't left this host, not counting a FIN. For a Unix socket, returns the memory used by
    /// unread bytes.
    ///
    /// - Parameter isFinished: whether a FIN is queued after the bytes.
    package static func unsentByteCount(of socket: Int32, isFinished: Bool) -> Int {
        guard let count = length(of: .unsent, socket) else { return unacknowledgedByteCount(of: socket) }
        return isFinished ? max(0, count - 1) : count
    }

    private static func length(of queue: KernelQueue, _ socket: Int32) -> Int? {
        var count: Int32 = 0
        return ioctl(socket, UInt(queue.rawValue), &count) == 0 ? Int(count) : nil
    }
}
