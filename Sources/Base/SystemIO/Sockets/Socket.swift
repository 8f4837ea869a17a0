// System calls on sockets.
//
// A socket is a plain descriptor, since sockets pass through epoll, NIO, forks and other processes. Each one is made close-on-exec.
// A function that returns nil or false leaves the reason in errno, and each shell puts that into its own words.
//
// Confined processes call these functions, so a further system call here may have to be added to their lists.

import CLinuxShims
import Glibc
import Primitives

package enum Socket {
    package enum Kind {
        case stream
        case datagrams
        /// Connected, and keeps the boundaries of messages.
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

    // MARK: Making

    /// - Parameter family: AF_UNIX, AF_INET or AF_INET6.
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

    /// A TCP connection that doesn't block may still be under way: wait for output, then ask `failure(of:)`.
    ///
    /// - Parameter prepare: sets options before the socket connects.
    package static func connected(
        to address: some SocketAddressable, _ kind: Kind = .stream, isBlocking: Bool,
        prepare: (Int32) -> Void = { _ in }
    ) -> Int32? {
        guard let socket = make(address.socketFamily, kind, isBlocking: isBlocking) else { return nil }
        prepare(socket)
        let code = connect(socket, to: address)
        // On a socket that blocks, EINPROGRESS means that the timeout is over.
        return keep(socket, unless: code == EINPROGRESS && !isBlocking ? 0 : code)
    }

    /// - Parameter prepare: sets options before the socket is bound.
    package static func bound(
        to address: some SocketAddressable, _ kind: Kind = .stream, isBlocking: Bool,
        prepare: (Int32) -> Void = { _ in }
    ) -> Int32? {
        guard let socket = make(address.socketFamily, kind, isBlocking: isBlocking) else { return nil }
        prepare(socket)
        return keep(socket, unless: bind(socket, to: address))
    }

    /// - Parameter prepare: sets options before the socket is bound.
    package static func listening(
        at address: some SocketAddressable, _ kind: Kind = .stream, backlog: Int32, isBlocking: Bool,
        prepare: (Int32) -> Void = { _ in }
    ) -> Int32? {
        guard let socket = bound(to: address, kind, isBlocking: isBlocking, prepare: prepare) else {
            return nil
        }
        return keep(socket, unless: listen(socket, backlog: backlog))
    }

    private static func keep(_ socket: Int32, unless code: Int32) -> Int32? {
        guard code != 0 else { return socket }
        close(socket)
        errno = code
        return nil
    }

    // MARK: Single steps, which return 0 or errno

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

    /// The next connection, which doesn't block. A unix socket has no source.
    package static func accept(from listener: Int32) -> (socket: Int32, source: Endpoint?)? {
        let (socket, source) = Endpoint.filled { Int(mesh_accept_peer(listener, $0, $1)) }
        return socket >= 0 ? (Int32(socket), source) : nil
    }

    /// The next connection, which blocks. For processes with one thread, since it becomes close-on-exec in a second step.
    package static func acceptBlocking(from listener: Int32) -> Int32? {
        let socket = Glibc.accept(listener, nil, nil)
        guard socket >= 0 else { return nil }
        _ = fcntl(socket, F_SETFD, FD_CLOEXEC)
        return socket
    }

    // MARK: Bytes

    /// Sends all the bytes. A peer that has gone is a failure, and raises no SIGPIPE.
    ///
    /// - Parameter milliseconds: how long a socket that doesn't block waits, each time that it has no room.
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

    /// Reads once. Empty where nothing has arrived, or not within the socket's timeout; nil at the end, and after an error.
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

    /// Never waits: a datagram that finds no room is lost, as on a network.
    package static func sendDatagram(_ bytes: [UInt8], by socket: Int32, to address: some SocketAddressable) {
        _ = address.withSocketAddress {
            Int32(sendto(socket, bytes, bytes.count, Int32(MSG_NOSIGNAL) | Int32(MSG_DONTWAIT), $0, $1))
        }
    }

    /// Never waits. A longer datagram is cut off at the limit.
    package static func receiveDatagram(
        from socket: Int32, into buffer: inout [UInt8], atMost limit: Int = .max
    ) -> (count: Int, sender: Endpoint?)? {
        let room = min(limit, buffer.count)
        let (count, sender) = Endpoint.filled { recvfrom(socket, &buffer, room, Int32(MSG_DONTWAIT), $0, $1) }
        return count >= 0 ? (count, sender) : nil
    }
}
