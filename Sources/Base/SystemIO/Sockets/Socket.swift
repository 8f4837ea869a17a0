// System calls on sockets.
//
// A socket is a plain descriptor, because sockets pass through epoll, NIO, forks and other processes. Every socket is
// close-on-exec. A function that returns nil or false leaves the reason in errno, and each caller words its own error message.
//
// Confined processes call these functions, so a new system call here may have to be added to their allowlists.

import CLinuxShims
import Glibc
import Primitives

package enum Socket {
    package enum Kind {
        case stream
        case datagrams
        /// A connection-oriented socket that preserves message boundaries (SOCK_SEQPACKET).
        case packets
        case raw(protocol: Int)

        fileprivate func type(isBlocking: Bool) -> Int32 {
            let type: __socket_type =
                switch self {
                case .stream: SOCK_STREAM
                case .datagrams: SOCK_DGRAM
                case .packets: SOCK_SEQPACKET
                case .raw: SOCK_RAW
                }
            return Int32(type.rawValue | SOCK_CLOEXEC.rawValue | (isBlocking ? 0 : SOCK_NONBLOCK.rawValue))
        }
    }

    // MARK: Creating sockets

    /// Creates a socket.
    ///
    /// - Parameter family: the address family, such as AF_UNIX, AF_INET or AF_INET6.
    package static func make(_ family: Int32, _ kind: Kind = .stream, isBlocking: Bool) -> Int32? {
        let number: Int32 = if case .raw(let number) = kind { Int32(number) } else { 0 }
        let socket = socket(family, kind.type(isBlocking: isBlocking), number)
        return socket >= 0 ? socket : nil
    }

    package static func pair(_ kind: Kind = .stream, isBlocking: Bool) -> (Int32, Int32)? {
        var ends: [Int32] = [-1, -1]
        return socketpair(AF_UNIX, kind.type(isBlocking: isBlocking), 0, &ends) == 0
            ? (ends[0], ends[1]) : nil
    }

    /// Creates a socket and connects it. A non-blocking TCP socket may still be connecting: wait until it is writable, then check
    /// `pendingError(of:)`.
    ///
    /// - Parameter prepare: sets options before the socket connects.
    package static func makeConnected(
        to address: some SocketAddressable, _ kind: Kind = .stream, isBlocking: Bool,
        prepare: (Int32) -> Void = { _ in }
    ) -> Int32? {
        guard let socket = make(address.socketFamily, kind, isBlocking: isBlocking) else { return nil }
        prepare(socket)
        let code = connect(socket, to: address)
        // On a blocking socket, EINPROGRESS means that the timeout has expired.
        return closeIfFailed(socket, errorCode: code == EINPROGRESS && !isBlocking ? 0 : code)
    }

    /// Creates a socket and binds it.
    ///
    /// - Parameter prepare: sets options before the socket is bound.
    package static func makeBound(
        to address: some SocketAddressable, _ kind: Kind = .stream, isBlocking: Bool,
        prepare: (Int32) -> Void = { _ in }
    ) -> Int32? {
        guard let socket = make(address.socketFamily, kind, isBlocking: isBlocking) else { return nil }
        prepare(socket)
        return closeIfFailed(socket, errorCode: bind(socket, to: address))
    }

    /// Creates a socket, binds it, and starts listening.
    ///
    /// - Parameter prepare: sets options before the socket is bound.
    package static func makeListening(
        at address: some SocketAddressable, _ kind: Kind = .stream, backlog: Int32, isBlocking: Bool,
        prepare: (Int32) -> Void = { _ in }
    ) -> Int32? {
        guard let socket = makeBound(to: address, kind, isBlocking: isBlocking, prepare: prepare) else {
            return nil
        }
        return closeIfFailed(socket, errorCode: listen(socket, backlog: backlog))
    }

    private static func closeIfFailed(_ socket: Int32, errorCode code: Int32) -> Int32? {
        guard code != 0 else { return socket }
        close(socket)
        errno = code
        return nil
    }

    // MARK: Single system calls, which return 0 or errno

    package static func bind(_ socket: Int32, to address: some SocketAddressable) -> Int32 {
        address.withSocketAddress { Glibc.bind(socket, $0, $1) } == 0 ? 0 : errno
    }

    package static func connect(_ socket: Int32, to address: some SocketAddressable) -> Int32 {
        address.withSocketAddress { Glibc.connect(socket, $0, $1) } == 0 ? 0 : errno
    }

    package static func listen(_ socket: Int32, backlog: Int32) -> Int32 {
        Glibc.listen(socket, backlog) == 0 ? 0 : errno
    }

    // MARK: Accepting

    /// Accepts a connection as a non-blocking socket. `source` is nil for a Unix socket.
    package static func accept(from listener: Int32) -> (socket: Int32, source: Endpoint?)? {
        let (socket, source) = Endpoint.callCapturingEndpoint { Int(mesh_accept_peer(listener, $0, $1)) }
        return socket >= 0 ? (Int32(socket), source) : nil
    }

    /// Accepts a connection as a blocking socket. Only for single-threaded processes, because close-on-exec is set in a separate step.
    package static func acceptBlocking(from listener: Int32) -> Int32? {
        let socket = Glibc.accept(listener, nil, nil)
        guard socket >= 0 else { return nil }
        _ = fcntl(socket, F_SETFD, FD_CLOEXEC)
        return socket
    }

    // MARK: Sending and receiving

    /// Sends all the bytes. If the peer has closed, returns false without raising SIGPIPE.
    ///
    /// - Parameter milliseconds: how long a non-blocking socket waits each time that its buffer is full.
    package static func send(_ bytes: [UInt8], to socket: Int32, waiting milliseconds: Int = 0) -> Bool {
        var rest = bytes[...]
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes {
                Glibc.send(socket, $0.baseAddress, $0.count, Int32(MSG_NOSIGNAL))
            }
            if count >= 0 {
                rest = rest.dropFirst(count)
            } else if errno != EINTR {
                guard errno == EAGAIN, milliseconds > 0,
                    Poll.wait(for: .output(socket), milliseconds: milliseconds) == .ready
                else { return false }
            }
        }
        return true
    }

    /// Reads once. Returns an empty array if no data is available or the socket's timeout expires, and nil at the end of the
    /// stream or on an error.
    package static func receive(from socket: Int32, atMost limit: Int = 65_536) -> [UInt8]? {
        var isOpen = true
        let bytes = [UInt8](unsafeUninitializedCapacity: limit) { buffer, filled in
            var count: Int
            repeat { count = recv(socket, buffer.baseAddress, limit, 0) } while count < 0 && errno == EINTR
            isOpen = count > 0 || count < 0 && errno == EAGAIN
            filled = max(0, count)
        }
        return isOpen ? bytes : nil
    }

    /// Sends a datagram without blocking. If the buffer is full, the datagram is dropped, as on a network.
    package static func sendDatagram(_ bytes: [UInt8], by socket: Int32, to address: some SocketAddressable) {
        _ = address.withSocketAddress {
            Int32(sendto(socket, bytes, bytes.count, Int32(MSG_NOSIGNAL) | Int32(MSG_DONTWAIT), $0, $1))
        }
    }

    /// Receives a datagram without blocking. A datagram longer than the limit is truncated.
    package static func receiveDatagram(
        from socket: Int32, into buffer: inout [UInt8], atMost limit: Int = .max
    ) -> (count: Int, sender: Endpoint?)? {
        let room = min(limit, buffer.count)
        let (count, sender) = Endpoint.callCapturingEndpoint {
            recvfrom(socket, &buffer, room, Int32(MSG_DONTWAIT), $0, $1)
        }
        return count >= 0 ? (count, sender) : nil
    }
}
