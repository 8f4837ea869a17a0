// Sends and receives messages with attached descriptors over SOCK_SEQPACKET socket pairs.

import CLinuxShims
import Glibc
import SystemIO

/// A received packet.
struct UnixSocketPacket {
    var bytes: [UInt8]
    var descriptors: [Int32]
    /// The sender's PID in this process's PID namespace if the socket has SO_PASSCRED set; otherwise 0.
    var sender: pid_t

    static let bytesMaximum = 65_536

    enum ReceiveResult {
        case packet(UnixSocketPacket)
        /// No packet is available yet on a non-blocking socket.
        case nothing
        /// The other end is closed, or receiving failed.
        case end
    }

    /// Returns a pair of connected, blocking, close-on-exec sockets.
    static func makeSocketPair() throws(LaunchFailure) -> (Int32, Int32) {
        guard let ends = Socket.pair(.packets, isBlocking: true) else {
            throw LaunchFailure("cannot create a socket pair: \(errorText(errno))", fix: "")
        }
        return ends
    }

    /// Sends a packet. Returns false on failure, as when the peer has closed its end or the queue is full.
    @discardableResult
    static func send(_ bytes: [UInt8], descriptors: [Int32] = [], to socket: Int32) -> Bool {
        mesh_send(socket, bytes, bytes.count, descriptors, descriptors.count) == bytes.count
    }

    static func receive(from socket: Int32) -> ReceiveResult {
        var descriptors = [Int32](repeating: -1, count: MESH_DESCRIPTORS_MAXIMUM)
        var count = 0
        var sender: pid_t = 0
        var size = 0
        let bytes = [UInt8](unsafeUninitializedCapacity: bytesMaximum) { buffer, filled in
            size = mesh_receive(
                socket, buffer.baseAddress, buffer.count, &descriptors, descriptors.count, &count, &sender)
            filled = max(size, 0)
        }
        // Retry after ECONNRESET, which occurs once if the peer exits with unread packets. The packets that it sent are still queued.
        if size < 0, errno == ECONNRESET { return receive(from: socket) }
        if size < 0 { return errno == EAGAIN ? .nothing : .end }
        if size == 0 { return .end }
        return .packet(
            UnixSocketPacket(bytes: bytes, descriptors: Array(descriptors.prefix(count)), sender: sender))
    }
}
