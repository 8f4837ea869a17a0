// Endpoints of the core as the kernel and NIO spell them, and the two calls that need them raw.

import CLinuxShims
import Glibc
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO

extension Endpoint {
    /// Calls `body` with the endpoint as a `sockaddr_in` or `sockaddr_in6`: family in the host's byte
    /// order, port, then either the address, or flow information, address and scope.
    package func withSocketAddress<Result>(_ body: (UnsafePointer<sockaddr>, socklen_t) -> Result) -> Result {
        let isIPv4 = address.isIPv4
        return withUnsafeTemporaryAllocation(byteCount: 28, alignment: 8) { raw in
            raw.initializeMemory(as: UInt8.self, repeating: 0)
            raw.storeBytes(of: sa_family_t(isIPv4 ? AF_INET : AF_INET6), as: sa_family_t.self)
            raw.storeBytes(of: port.bigEndian, toByteOffset: 2, as: UInt16.self)
            if let number = address.v4 {
                raw.storeBytes(of: number.bigEndian, toByteOffset: 4, as: UInt32.self)
            } else {
                raw.storeBytes(of: address.high.bigEndian, toByteOffset: 8, as: UInt64.self)
                raw.storeBytes(of: address.low.bigEndian, toByteOffset: 16, as: UInt64.self)
            }
            return body(
                raw.baseAddress!.assumingMemoryBound(to: sockaddr.self), isIPv4 ? 16 : 28)
        }
    }

    /// Nil for a unix socket's address. IPv4 inside IPv6 (`::ffff:…`) becomes IPv4.
    package init?(_ address: SocketAddress) {
        let endpoint = address.withSockAddr { raw, size in
            Endpoint(raw: UnsafeRawBufferPointer(start: raw, count: size))
        }
        guard let endpoint else { return nil }
        self = endpoint
    }

    /// From a `sockaddr_in` or `sockaddr_in6`.
    package init?(raw: UnsafeRawBufferPointer) {
        func number<Number: FixedWidthInteger>(at offset: Int) -> Number {
            Number(bigEndian: raw.loadUnaligned(fromByteOffset: offset, as: Number.self))
        }
        guard raw.count >= 8 else { return nil }
        let port: UInt16 = number(at: 2)
        switch Int32(raw.loadUnaligned(as: sa_family_t.self)) {
        case AF_INET: self.init(IPAddress(v4: number(at: 4)), port)
        case AF_INET6 where raw.count >= 24:
            let (high, low): (UInt64, UInt64) = (number(at: 8), number(at: 16))
            let isMapped = high == 0 && low >> 32 == 0xFFFF
            self.init(
                isMapped
                    ? IPAddress(v4: UInt32(truncatingIfNeeded: low)) : IPAddress(high: high, low: low), port)
        default: return nil
        }
    }

    package var socketAddress: SocketAddress? {
        try? SocketAddress(packedIPAddress: ByteBuffer(bytes: address.bytes), port: Int(port))
    }
}

/// System calls on sockets that aren't NIO's yet. Errors are errno values; 0 is success.
package enum RawSocket {
    package static func bind(_ socket: Int32, to endpoint: Endpoint) -> Int32 {
        endpoint.withSocketAddress { Glibc.bind(socket, $0, $1) == 0 ? 0 : errno }
    }

    /// A socket that listens there, without blocking; both families where the address is IPv6's `::`. With the
    /// endpoint that it has.
    package static func listen(
        at endpoint: Endpoint, backlog: Int32 = 4096
    ) throws(SystemError) -> (socket: Int32, endpoint: Endpoint) {
        let flags = Int32(SOCK_CLOEXEC.rawValue) | Int32(SOCK_NONBLOCK.rawValue)
        let family = endpoint.address.isIPv4 ? AF_INET : AF_INET6
        let socket = socket(family, Int32(SOCK_STREAM.rawValue) | flags, 0)
        guard socket >= 0 else { throw SystemError("socket for \(endpoint)") }
        var one: Int32 = 1
        var zero: Int32 = 0
        let size = socklen_t(MemoryLayout<Int32>.size)
        if endpoint.port != 0 { setsockopt(socket, SOL_SOCKET, SO_REUSEADDR, &one, size) }
        setsockopt(socket, Int32(IPPROTO_TCP), TCP_NODELAY, &one, size)
        if family == AF_INET6 { setsockopt(socket, Int32(IPPROTO_IPV6), ipv6Only, &zero, size) }
        var code = bind(socket, to: endpoint)
        if code == 0, Glibc.listen(socket, backlog) != 0 { code = errno }
        guard code == 0, let local = localEndpoint(of: socket) else {
            Glibc.close(socket)
            throw SystemError("listen: bind(\(endpoint))", code: code == 0 ? EIO : code)
        }
        return (socket, local)
    }

    /// IPV6_V6ONLY, which is outside glibc's module map.
    private static let ipv6Only: Int32 = 26

    package static func connect(_ socket: Int32, to endpoint: Endpoint) -> Int32 {
        endpoint.withSocketAddress { Glibc.connect(socket, $0, $1) == 0 ? 0 : errno }
    }

    /// Nil where the socket isn't bound.
    package static func localEndpoint(of socket: Int32) -> Endpoint? { endpoint(of: socket, getsockname) }

    /// Nil where it isn't connected any more.
    package static func peerEndpoint(of socket: Int32) -> Endpoint? { endpoint(of: socket, getpeername) }

    private static func endpoint(
        of socket: Int32,
        _ ask: (Int32, UnsafeMutablePointer<sockaddr>, UnsafeMutablePointer<socklen_t>) -> Int32
    ) -> Endpoint? {
        withUnsafeTemporaryAllocation(byteCount: 128, alignment: 8) { raw in
            raw.initializeMemory(as: UInt8.self, repeating: 0)
            var size = socklen_t(raw.count)
            let address = raw.baseAddress!.assumingMemoryBound(to: sockaddr.self)
            guard ask(socket, address, &size) == 0 else { return nil }
            return Endpoint(raw: UnsafeRawBufferPointer(rebasing: UnsafeRawBufferPointer(raw)[..<Int(size)]))
        }
    }

    /// The next connection of a listener that doesn't block, and where it comes from (nil where that isn't an
    /// endpoint of IP); nil with errno.
    package static func accept(from listener: Int32) -> (socket: Int32, source: Endpoint?)? {
        withUnsafeTemporaryAllocation(byteCount: 128, alignment: 8) { raw in
            var size = UInt32(raw.count)
            let socket = mesh_accept_peer(listener, raw.baseAddress, &size)
            guard socket >= 0 else { return nil }
            let address = UnsafeRawBufferPointer(raw).prefix(Int(size))
            return (socket, Endpoint(raw: UnsafeRawBufferPointer(rebasing: address)))
        }
    }

    /// A stream socket that doesn't block, connected to the one at `path`; nil with errno.
    ///
    /// - Parameter isPatient: waits where too many do already.
    package static func connectUnix(to path: String, isPatient: Bool = true) -> Int32? {
        let flags = SOCK_CLOEXEC.rawValue | (isPatient ? 0 : SOCK_NONBLOCK.rawValue)
        let socket = socket(AF_UNIX, Int32(SOCK_STREAM.rawValue | flags), 0)
        guard socket >= 0 else { return nil }
        guard SocketPath.connect(socket, to: path) == 0,
            !isPatient || fcntl(socket, F_SETFL, O_NONBLOCK) == 0
        else {
            Glibc.close(socket)
            return nil
        }
        return socket
    }

    /// What has become of a connection, or of the attempt to make it. The kernel tells it once.
    package static func failure(of socket: Int32) -> Int32 {
        var code: Int32 = 0
        var size = socklen_t(MemoryLayout<Int32>.size)
        return getsockopt(socket, SOL_SOCKET, SO_ERROR, &code, &size) == 0 ? code : errno
    }

    /// Hands a copy of `socket` to whoever is at the other end of a unix socket, with one byte.
    ///
    /// - Returns: false where nobody is, or where they don't take what they have.
    package static func give(_ socket: Int32, over channel: Int32) -> Bool {
        var byte: UInt8 = 0
        return mesh_send(channel, &byte, 1, [socket], 1) == 1
    }

    /// What has come on a connected socket, left there to be read by its owner.
    package static func firstFlight(on socket: Int32) -> FirstFlight? {
        var bytes = [UInt8](repeating: 0, count: FirstFlightGate.byteCount)
        let count = recv(socket, &bytes, bytes.count, Int32(MSG_PEEK))
        guard count > 0, let length = try? bytes.withBytes({ try FirstFlight.byteCount($0) }), length <= count
        else { return nil }
        return try? FirstFlight(parsing: Array(bytes[..<length]))
    }

    /// Takes off what a peer says that was asked to connect. What follows is the handshake's.
    package static func takeCalledFlight(from socket: Int32) -> Bool {
        var bytes = [UInt8](repeating: 0, count: Preamble.byteCount + Preamble.tagByteCount)
        return recv(socket, &bytes, bytes.count, 0) == bytes.count
    }

    /// Closes with a reset instead of a FIN.
    package static func abort(_ socket: Int32) {
        var reset = linger(l_onoff: 1, l_linger: 0)
        setsockopt(socket, SOL_SOCKET, SO_LINGER, &reset, socklen_t(MemoryLayout<linger>.size))
        close(socket)
    }
}
