import Glibc
import Primitives

/// A UDP socket that delivers datagrams to a program on this host, and reports when nothing listens there.
///
/// The socket isn't connected, because a program that listens on all addresses may answer from another one than it was sent to.
package struct DeliverySocket {
    package let descriptor: Int32

    /// Asks the kernel to report refusals, which it otherwise does only for connected sockets.
    ///
    /// - Parameter descriptor: bound and non-blocking. It is closed if this fails.
    package init?(_ descriptor: Int32, isIPv6: Bool) {
        guard Socket.set(isIPv6 ? .ipv6ReceiveErrors : .receiveErrors, on: descriptor) else {
            let code: Int32 = errno
            close(descriptor)
            errno = code
            return nil
        }
        self.descriptor = descriptor
    }

    /// A datagram that finds no room is lost, as on a network.
    ///
    /// - Returns: false if an earlier datagram was refused. This one wasn't sent then.
    package func send(_ bytes: UnsafeRawBufferPointer, to destination: Endpoint) -> Bool {
        let result: Int32 = destination.withSocketAddress {
            sendto(
                descriptor, bytes.baseAddress, bytes.count, Int32(MSG_NOSIGNAL) | Int32(MSG_DONTWAIT), $0, $1)
                < 0
                ? errno : 0
        }
        return result != ECONNREFUSED
    }

    package enum Input {
        case datagram(count: Int, port: UInt16)
        case refused
        case nothing
    }

    package func receive(into room: UnsafeMutableRawBufferPointer) -> Input {
        let (count, sender) = Endpoint.filled {
            recvfrom(descriptor, room.baseAddress, room.count, Int32(MSG_DONTWAIT), $0, $1)
        }
        guard count < 0 else { return .datagram(count: count, port: sender?.port ?? 0) }
        return errno == ECONNREFUSED ? .refused : .nothing
    }

    /// Whether a datagram was refused since the last call. On one host the refusal arrives during the send.
    package func takeRefusal() -> Bool { Socket.failure(of: descriptor) == ECONNREFUSED }

    /// Discards the kernel's reports of errors, which keep the socket readable.
    package func clearErrors() {
        var byte: UInt8 = 0
        while recv(descriptor, &byte, 1, Int32(MSG_ERRQUEUE) | Int32(MSG_DONTWAIT)) >= 0 {}
    }
}
