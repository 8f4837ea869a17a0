// The socket at which `mesh` asks: whoever isn't the runner's own user or root is not heard.

import CLinuxShims
import Glibc
import Primitives
import SidecarProtocol
import SystemIO

enum RunnerSocket {
    /// The caller holds the runner's lock: what lies there is a dead one's.
    static func listen(at path: String) throws(RunnerFailure) -> Int32 {
        let socket = Glibc.socket(
            AF_UNIX,
            Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue) | Int32(SOCK_NONBLOCK.rawValue), 0)
        guard socket >= 0 else { throw RunnerFailure("can't make a socket", code: errno) }
        unlink(path)
        guard SocketPath.withAddress(path, { bind(socket, $0, $1) }) == 0, Glibc.listen(socket, 64) == 0
        else {
            let code = errno
            close(socket)
            throw RunnerFailure("can't listen on \(path)", code: code)
        }
        return socket
    }

    /// Whether somebody listens there.
    static func answers(at path: String) -> Bool { server(at: path) != nil }

    /// The process that listens there; nil where none does.
    static func server(at path: String) -> pid_t? {
        let socket = connect(to: path, type: SOCK_STREAM)
        guard socket >= 0 else { return nil }
        defer { close(socket) }
        var process: pid_t = 0
        var user: uid_t = 0
        return mesh_peer_credentials(socket, &process, &user) == 0 ? process : 0
    }

    /// A connection that doesn't block; -1 with errno.
    static func connect(to path: String, type: __socket_type) -> Int32 {
        let flags = Int32(SOCK_CLOEXEC.rawValue) | Int32(SOCK_NONBLOCK.rawValue)
        let socket = Glibc.socket(AF_UNIX, Int32(type.rawValue) | flags, 0)
        guard socket >= 0, SocketPath.withAddress(path, { Glibc.connect(socket, $0, $1) }) < 0 else {
            return socket
        }
        let code = errno
        close(socket)
        errno = code
        return -1
    }

    /// False where the other end doesn't take all of it.
    ///
    /// - Parameter waiting: for so many milliseconds each time that there is no room.
    static func send(_ bytes: [UInt8], to socket: Int32, waiting: Int32) -> Bool {
        var rest = bytes[...]
        while !rest.isEmpty {
            let count = rest.withUnsafeBytes {
                Glibc.send(socket, $0.baseAddress, $0.count, Int32(MSG_NOSIGNAL))
            }
            if count > 0 {
                rest = rest.dropFirst(count)
                continue
            }
            if errno == EINTR { continue }
            var polled = pollfd(fd: socket, events: Int16(POLLOUT), revents: 0)
            guard errno == EAGAIN, poll(&polled, 1, waiting) == 1 else { return false }
        }
        return true
    }

    /// With its length before it.
    static func frame(_ body: [UInt8]) -> [UInt8] {
        [24, 16, 8, 0].map { UInt8(truncatingIfNeeded: body.count >> $0) } + body
    }
}

/// One who asks. Requests may come in pieces; answers are short beside a socket's buffer.
struct ClientConnection {
    let socket: Int32
    private var incoming: [UInt8] = []

    /// Nil where nobody is there, or one who may not ask.
    static func accept(from listener: Int32) -> ClientConnection? {
        var address = sockaddr_un()
        var size = UInt32(MemoryLayout<sockaddr_un>.size)
        let socket = mesh_accept_peer(listener, &address, &size)
        guard socket >= 0 else { return nil }
        var process: pid_t = 0
        var user: uid_t = 0
        guard mesh_peer_credentials(socket, &process, &user) == 0, user == geteuid() || user == 0 else {
            close(socket)
            return nil
        }
        return ClientConnection(socket: socket)
    }

    private init(socket: Int32) { self.socket = socket }

    /// The requests that have come; nil where the client has gone, or isn't one.
    mutating func requests() -> [RunnerRequest]? {
        var buffer = [UInt8](repeating: 0, count: 65_536)
        while true {
            let count = recv(socket, &buffer, buffer.count, 0)
            if count < 0, errno == EINTR { continue }
            if count < 0, errno == EAGAIN { break }
            guard count > 0 else { return nil }
            incoming += buffer[..<count]
            guard incoming.count <= Limits.runnerFrameBytesMaximum + 4 else { return nil }
        }
        var requests: [RunnerRequest] = []
        while incoming.count >= 4 {
            let length = incoming[..<4].reduce(0) { $0 << 8 | Int($1) }
            guard length <= Limits.runnerFrameBytesMaximum else { return nil }
            guard incoming.count >= 4 + length else { break }
            guard let request = try? RunnerRequest(canonical: Array(incoming[4..<4 + length])) else {
                return nil
            }
            requests.append(request)
            incoming.removeFirst(4 + length)
        }
        return requests
    }

    /// False where the client doesn't take it: one that is asleep holds nobody up for longer than a second.
    func send(_ answer: RunnerAnswer) -> Bool {
        RunnerSocket.send(RunnerSocket.frame(answer.encoded()), to: socket, waiting: 1_000)
    }
}
