import Glibc
import Primitives

/// A UDP socket that delivers datagrams to a program on this host, and reports when nothing listens there.
///
/// The socket isn't connected, because a program that listens on all addresses may reply from a different address than the
/// datagram was sent to.
package struct LocalUDPDeliverySocket {
    package let descriptor: Int32

    /// Enables reporting of ECONNREFUSED, which the kernel otherwise reports only for connected sockets.
    ///
    /// - Parameter descriptor: a bound, non-blocking socket. It is closed if this initializer fails.
    package init?(_ descriptor: Int32, isIPv6: Bool) {
        guard Socket.set(isIPv6 ? .ipv6ReceiveErrors : .receiveErrors, on: descriptor) else {
            let code: Int32 = errno
            close(descriptor)
            errno = code
            return nil
        }
        self.descriptor = descriptor
    }

    /// Sends a datagram, or drops it if the buffer is full, as a network would.
    ///
    /// - Returns: false if an earlier datagram was refused, in which case this one wasn't sent.
    package func send(_ bytes: UnsafeRawBufferPointer, to destination: Endpoint) -> Bool {
        let result: Int32 = destination.withSocketAddress {
            sendto(
                descriptor, bytes.baseAddress, bytes.count, Int32(MSG_NOSIGNAL) | Int32(MSG_DONTWAIT), $0, $1)
                < 0
                ? errno : 0
        }
        return result != ECONNREFUSED
    }

    package enum DatagramReadResult {
        case datagram(count: Int, port: UInt16)
        case refused
        case nothing
    }

    package func receive(into room: UnsafeMutableRawBufferPointer) -> DatagramReadResult {
        let (count, sender) = Endpoint.callCapturingEndpoint {
            recvfrom(descriptor, room.baseAddress, room.count, Int32(MSG_DONTWAIT), $0, $1)
        }
        guard count < 0 else { return .datagram(count: count, port: sender?.port ?? 0) }
        return errno == ECONNREFUSED ? .refused : .nothing
    }

    /// Returns whether a datagram was refused since the last call. For a local destination, the refusal arrives during the send.
    package func takeConnectionRefusedError() -> Bool { Socket.pendingError(of: descriptor) == ECONNREFUSED }

    /// Drains the socket's error queue, whose entries would keep the socket readable.
    package func drainErrorQueue() {
        var byte: UInt8 = 0
        while recv(descriptor, &byte, 1, Int32(MSG_ERRQUEUE) | Int32(MSG_DONTWAIT)) >= 0 {}
    }
}
