// Packets with descriptors over SOCK_SEQPACKET pairs.

import CLinuxShims
import Glibc
import SystemIO

/// A received packet.
struct Packet {
    var bytes: [UInt8]
    var descriptors: [Int32]
    /// The sender's process id as seen here, where the socket asks for it; else 0.
    var sender: pid_t

    static let bytesMaximum = 65_536

    enum Arrival {
        case packet(Packet)
        /// Nothing yet, on a non-blocking socket.
        case nothing
        /// The other end is closed.
        case end
    }

    /// A pair of connected sockets, close-on-exec, blocking.
    static func pair() throws(LaunchFailure) -> (Int32, Int32) {
        guard let ends = Socket.pair(.packets, isBlocking: true) else {
            throw LaunchFailure("cannot create a socket pair: \(errorText(errno))", fix: "")
        }
        return ends
    }

    /// False where the other end is closed, or its queue full.
    @discardableResult
    static func send(_ bytes: [UInt8], descriptors: [Int32] = [], to socket: Int32) -> Bool {
        mesh_send(socket, bytes, bytes.count, descriptors, descriptors.count) == bytes.count
    }

    static func receive(from socket: Int32) -> Arrival {
        var descriptors = [Int32](repeating: -1, count: MESH_DESCRIPTORS_MAXIMUM)
        var count = 0
        var sender: pid_t = 0
        var size = 0
        let bytes = [UInt8](unsafeUninitializedCapacity: bytesMaximum) { buffer, filled in
            size = mesh_receive(
                socket, buffer.baseAddress, buffer.count, &descriptors, descriptors.count, &count, &sender)
            filled = max(size, 0)
        }
        // A peer that exits with unread packets causes this error once. The packets that it has sent are still queued.
        if size < 0, errno == ECONNRESET { return receive(from: socket) }
        if size < 0 { return errno == EAGAIN ? .nothing : .end }
        if size == 0 { return .end }
        return .packet(
            Packet(bytes: bytes, descriptors: Array(descriptors.prefix(count)), sender: sender))
    }
}
