// `mesh-runner place SOCKET`: the program of the workload whose state all hosts share. It tells its host's runner what
// stands there, and writes what that one says. It understands none of it.
//
// Theory of operation
//
//   One connection hears of changes, by keyspace notifications, and another reads and writes. First all that is there is
//   read, and then what changes. Any of the three connections that ends is the end of this program, which its runner
//   starts again.

import CLinuxShims
import Glibc
import Primitives
import SidecarProtocol

struct StoreRelay {
    /// What a reply on the reading connection is about, in the order of the requests.
    private enum Expected {
        case nothing
        case value(key: [UInt8])
        case keys
        case end
    }

    private let runner: Int32
    private let commands: Int32
    private let events: Int32
    private var replies = RedisReplies()
    private var messages = RedisReplies()
    private var incoming: [UInt8] = []
    private var expected: [Expected] = []

    static func run(_ socket: String) -> Int32 {
        guard var relay = StoreRelay(socket) else { return 1 }
        return relay.work()
    }

    private init?(_ path: String) {
        runner = RunnerSocket.connect(to: path, type: SOCK_STREAM)
        commands = ServiceCall.connect("state.mesh", port: 6379)
        events = ServiceCall.connect("state.mesh", port: 6379)
        guard runner >= 0, commands >= 0, events >= 0 else {
            let line = Array("can't reach the runner at \(path), or the state: errno \(errno)\n".utf8)
            _ = write(2, line, line.count)
            return nil
        }
    }

    private mutating func work() -> Int32 {
        guard tell(.relay), ask(["CONFIG", "SET", "notify-keyspace-events", "K$g"], .nothing),
            send(events, RedisReplies.command([Array("PSUBSCRIBE".utf8), Array("__keyspace@0__:*".utf8)])),
            send(events, RedisReplies.command([Array("SUBSCRIBE".utf8), Array("beat".utf8)]))
        else { return 1 }
        var isListening = false
        while true {
            var polled = [runner, commands, events].map { pollfd(fd: $0, events: Int16(POLLIN), revents: 0) }
            guard poll(&polled, 3, -1) >= 0 || errno == EINTR else { return 1 }
            if polled[1].revents != 0 {
                guard let piece = receive(commands) else { return 1 }
                replies.add(piece)
                while let reply = try? replies.next() { guard take(reply) else { return 1 } }
            }
            if polled[2].revents != 0 {
                guard let piece = receive(events) else { return 1 }
                messages.add(piece)
                while let message = try? messages.next() {
                    guard hear(message) else { return 1 }
                    // From here on every change is told, so that nothing falls between reading and listening.
                    if !isListening, ServiceCall.isConfirmation(message, of: "subscribe") {
                        isListening = true
                        guard ask(["KEYS", "*"], .keys) else { return 1 }
                    }
                }
            }
            if polled[0].revents != 0 {
                guard let piece = receive(runner) else { return 0 }
                incoming += piece
                guard takeOrders() else { return 1 }
            }
        }
    }

    // MARK: From the state

    private mutating func take(_ reply: RedisReplies.Reply) -> Bool {
        guard !expected.isEmpty else { return false }
        switch (expected.removeFirst(), reply) {
        case (.value(let key), .text(let value)):
            return tell(.told(key: String(decoding: key, as: UTF8.self), value: value))
        case (.keys, .list(let keys)):
            for case .text(let key) in keys { guard read(key) else { return false } }
            return ask(["PING"], .end)
        case (.end, _): return tell(.told(key: "", value: []))
        default: return true
        }
    }

    private mutating func hear(_ message: RedisReplies.Reply) -> Bool {
        guard case .list(let parts) = message, case .text(let kind)? = parts.first else { return false }
        if kind == Array("message".utf8), parts.count == 3, case .text(let beat) = parts[2] {
            return tell(.told(key: "beat", value: beat))
        }
        guard kind == Array("pmessage".utf8), parts.count == 4, case .text(let channel) = parts[2],
            let colon = channel.firstIndex(of: UInt8(ascii: ":"))
        else { return true }
        return read(Array(channel[(colon + 1)...]))
    }

    private mutating func read(_ key: [UInt8]) -> Bool {
        expected.append(.value(key: key))
        return send(commands, RedisReplies.command([Array("GET".utf8), key]))
    }

    private mutating func ask(_ words: [String], _ reply: Expected) -> Bool {
        expected.append(reply)
        return send(commands, RedisReplies.command(words.map { Array($0.utf8) }))
    }

    // MARK: From the runner

    private mutating func takeOrders() -> Bool {
        while incoming.count >= 4 {
            let length = incoming[..<4].reduce(0) { $0 << 8 | Int($1) }
            guard length <= Limits.runnerFrameBytesMaximum else { return false }
            guard incoming.count >= 4 + length else { return true }
            guard
                case .tell(let key, let value)? = try? RunnerAnswer(
                    canonical: Array(incoming[4..<4 + length]))
            else { return false }
            incoming.removeFirst(4 + length)
            let isCalled = key == "beat"
            expected.append(.nothing)
            let words = [Array((isCalled ? "PUBLISH" : "SET").utf8), Array(key.utf8), value]
            guard send(commands, RedisReplies.command(words)) else { return false }
        }
        return true
    }

    private func tell(_ request: RunnerRequest) -> Bool {
        send(runner, RunnerSocket.frame(request.encoded()))
    }

    // MARK: Bytes

    private func receive(_ socket: Int32) -> ArraySlice<UInt8>? {
        var buffer = [UInt8](repeating: 0, count: 65_536)
        let count = recv(socket, &buffer, buffer.count, 0)
        if count < 0, errno == EAGAIN || errno == EINTR { return [] }
        return count > 0 ? buffer[..<count] : nil
    }

    private func send(_ socket: Int32, _ bytes: [UInt8]) -> Bool {
        RunnerSocket.send(bytes, to: socket, waiting: 5_000)
    }
}

/// Connections of mesh's own programs to services of the mesh.
enum ServiceCall {
    /// -1 with errno.
    static func connect(_ name: String, port: UInt16) -> Int32 {
        var hints = addrinfo()
        hints.ai_family = AF_INET
        hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
        var found: UnsafeMutablePointer<addrinfo>?
        guard getaddrinfo(name, "\(port)", &hints, &found) == 0, let found else {
            errno = EHOSTUNREACH
            return -1
        }
        defer { freeaddrinfo(found) }
        let socket = Glibc.socket(
            AF_INET, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        guard socket >= 0 else { return -1 }
        guard Glibc.connect(socket, found.pointee.ai_addr, found.pointee.ai_addrlen) == 0 else {
            let code = errno
            close(socket)
            errno = code
            return -1
        }
        var one: Int32 = 1
        setsockopt(socket, Int32(IPPROTO_TCP), TCP_NODELAY, &one, 4)
        return socket
    }

    static func isConfirmation(_ message: RedisReplies.Reply, of kind: String) -> Bool {
        guard case .list(let parts) = message else { return false }
        return parts.first == .text(Array(kind.utf8))
    }
}
