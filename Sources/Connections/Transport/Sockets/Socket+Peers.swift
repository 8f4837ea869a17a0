// The sockets by which sidecars and nodes reach each other. None of them blocks.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO

extension Socket {
    /// A TCP listener and its endpoint. IPv6's `::` takes both families.
    package static func listenTCP(
        at endpoint: Endpoint, backlog: Int32 = 4096
    ) throws(SystemError) -> (socket: Int32, endpoint: Endpoint) {
        guard let socket = make(endpoint.socketFamily, isBlocking: false) else {
            throw SystemError("socket for \(endpoint)")
        }
        if endpoint.port != 0 { set(.reuseAddress, on: socket) }
        set(.noDelay, on: socket)
        if endpoint.address.isV6 { set(.ipv6Only, to: 0, on: socket) }
        var code = bind(socket, to: endpoint)
        if code == 0 { code = listen(socket, backlog: backlog) }
        guard code == 0, let local = localEndpoint(of: socket) else {
            close(socket)
            throw SystemError("listen: bind(\(endpoint))", code: code == 0 ? EIO : code)
        }
        return (socket, local)
    }

    /// A listener that only its owner can connect to. It replaces the socket of an earlier process.
    package static func listenUnix(at path: String, backlog: Int32) throws(SystemError) -> Int32 {
        let stage = "listening at \(path)"
        guard let socket = make(AF_UNIX, isBlocking: false) else { throw SystemError(stage) }
        unlink(path)
        // bind(2) gives the name the mode of the socket itself, so that nobody else can ever connect; the
        // umask would be every thread's.
        var code = fchmod(socket, 0o600) == 0 ? bind(socket, to: path) : errno
        if code == 0 { code = listen(socket, backlog: backlog) }
        guard code == 0 else {
            close(socket)
            throw SystemError(stage, code: code)
        }
        return socket
    }

    /// Waits while the listener's queue is full; nil with errno.
    package static func connectInTurn(to path: String) -> Int32? {
        guard let socket = connected(to: path, isBlocking: true) else { return nil }
        guard fcntl(socket, F_SETFL, O_NONBLOCK) == 0 else {
            close(socket)
            return nil
        }
        return socket
    }

    /// Hands a copy of `socket` to whoever is at the other end of a unix socket, with one byte.
    ///
    /// - Returns: false where nobody is, or where they don't take what they have.
    package static func give(_ socket: Int32, over channel: Int32) -> Bool {
        var byte: UInt8 = 0
        return mesh_send(channel, &byte, 1, [socket], 1) == 1
    }

    /// Peeks at a connected socket's first flight, and leaves it to be read by the socket's owner.
    package static func firstFlight(on socket: Int32) -> FirstFlight? {
        var bytes = [UInt8](repeating: 0, count: FirstFlightGate.byteCount)
        let count = recv(socket, &bytes, bytes.count, Int32(MSG_PEEK))
        guard count > 0, let length = try? bytes.withBytes({ try FirstFlight.byteCount($0) }), length <= count
        else { return nil }
        return try? FirstFlight(parsing: Array(bytes[..<length]))
    }

    /// Consumes the preamble of a peer that was asked to connect. The handshake follows it.
    package static func takeCalledFlight(from socket: Int32) -> Bool {
        var bytes = [UInt8](repeating: 0, count: Preamble.byteCount + Preamble.tagByteCount)
        return recv(socket, &bytes, bytes.count, 0) == bytes.count
    }
}
