// The non-blocking sockets through which sidecars and nodes connect to each other.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO

extension Socket {
    /// Opens a TCP listener, and returns it with its bound endpoint. The IPv6 address `::` accepts IPv4 connections too.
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

    /// Opens a Unix socket listener that only its owner can connect to, replacing any socket left by an earlier process.
    package static func listenUnix(at path: String, backlog: Int32) throws(SystemError) -> Int32 {
        let stage = "listening at \(path)"
        guard let socket = make(AF_UNIX, isBlocking: false) else { throw SystemError(stage) }
        unlink(path)
        // Set the mode before binding, because bind(2) copies it to the socket file. Other users then have no chance to connect.
        // Changing the umask instead would affect all threads.
        var code = fchmod(socket, 0o600) == 0 ? bind(socket, to: path) : errno
        if code == 0 { code = listen(socket, backlog: backlog) }
        guard code == 0 else {
            close(socket)
            throw SystemError(stage, code: code)
        }
        return socket
    }

    /// Connects to a Unix socket, blocking while the listener's backlog is full. Returns a non-blocking socket, or nil with
    /// `errno` set.
    package static func connectWaitingForBacklog(to path: String) -> Int32? {
        guard let socket = makeConnected(to: path, isBlocking: true) else { return nil }
        guard fcntl(socket, F_SETFL, O_NONBLOCK) == 0 else {
            close(socket)
            return nil
        }
        return socket
    }

    /// Sends a duplicate of `socket`, with one byte, over the Unix socket `channel`.
    ///
    /// - Returns: false if the receiver has closed its end or isn't reading.
    package static func sendDescriptor(_ socket: Int32, over channel: Int32) -> Bool {
        var byte: UInt8 = 0
        return mesh_send(channel, &byte, 1, [socket], 1) == 1
    }

    /// Peeks at the first handshake message on a connected socket, without consuming it. Returns nil if it is incomplete or malformed.
    package static func peekFirstHandshakeMessage(on socket: Int32) -> InitialHandshakePacket? {
        var bytes = [UInt8](repeating: 0, count: FirstHandshakeMessageFilter.byteCount)
        let count = recv(socket, &bytes, bytes.count, Int32(MSG_PEEK))
        guard count > 0,
            let length = try? bytes.withBytes({ try InitialHandshakePacket.totalByteCount(startingWith: $0) }
            ),
            length <= count
        else { return nil }
        return try? InitialHandshakePacket(parsing: Array(bytes[..<length]))
    }

    /// Consumes the preamble that a peer sends when it connects in response to a callback request. The handshake follows the preamble.
    package static func discardReverseConnectionPreamble(from socket: Int32) -> Bool {
        var bytes = [UInt8](repeating: 0, count: HandshakePreamble.byteCount + HandshakePreamble.tagByteCount)
        return recv(socket, &bytes, bytes.count, 0) == bytes.count
    }
}
