// `mesh-runner place SOCKET`: the program of the workload that holds the domain's store (the state that all hosts share). The
// program forwards the store's entries to the local runner, and writes the runner's entries to the store, without interpreting
// them.
//
// Theory of operation
//
//   One Redis connection receives keyspace notifications, and another reads and writes. The program first reads all existing
//   keys, and then each key that changes. The program exits when either Redis connection or the connection to the runner closes,
//   and the runner restarts it.

import Glibc
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

struct DomainStoreRelayProgram {
    /// The kind of reply that is expected on the command connection. Replies arrive in the order of the requests.
    private enum ExpectedReply {
        case nothing
        case value(key: [UInt8])
        case keys
        case end
    }

    private let runner: Int32
    private let commands: Int32
    private let events: Int32
    private var replies = RedisReplyParser()
    private var messages = RedisReplyParser()
    private var incoming: [UInt8] = []
    private var expected: [ExpectedReply] = []
    /// The keys that are being read. The value is true if the key has changed again meanwhile, and so must be read once more.
    private var reads: [[UInt8]: Bool] = [:]
    /// The buffered output of one loop iteration, which is sent in a single write to each side.
    private var toRunner: [UInt8] = []
    private var toState: [UInt8] = []

    static func run(_ socket: String) -> Int32 {
        guard var relay = DomainStoreRelayProgram(socket) else { return 1 }
        Confinement.logFailures(Confinement.confineParserProcess())
        return relay.runEventLoop()
    }

    private init?(_ path: String) {
        runner = Socket.makeConnected(to: path, isBlocking: false) ?? -1
        commands = MeshServiceTCPClient.connect("state.mesh", port: 6379)
        events = MeshServiceTCPClient.connect("state.mesh", port: 6379)
        guard runner >= 0, commands >= 0, events >= 0 else {
            let line = Array(
                "cannot connect to the runner at \(path) or to state.mesh: errno \(errno)\n".utf8)
            _ = write(2, line, line.count)
            return nil
        }
    }

    private mutating func runEventLoop() -> Int32 {
        enqueueForRunner(.relay)
        enqueueForRunner(.told(key: DomainStoreState.routeKey, value: []))
        enqueueRedisCommand(["CONFIG", "SET", "notify-keyspace-events", "K$g"], expecting: .nothing)
        guard flushOutput(),
            send(
                events,
                RedisReplyParser.encodeCommand([Array("PSUBSCRIBE".utf8), Array("__keyspace@0__:*".utf8)])),
            send(
                events,
                RedisReplyParser.encodeCommand([
                    Array("SUBSCRIBE".utf8), Array(DomainStoreState.beatKey.utf8),
                ]))
        else { return 1 }
        var isListening = false
        while flushOutput() {
            var polled = [runner, commands, events].map(Poll.Source.input)
            guard Poll.wait(for: &polled) != .failed else { return 1 }
            if polled[1].isReady {
                guard let piece = Socket.receive(from: commands) else { return 1 }
                replies.appendInput(piece[...])
                while let reply = try? replies.next() { guard handleReply(reply) else { return 1 } }
            }
            if polled[2].isReady {
                guard let piece = Socket.receive(from: events) else { return 1 }
                messages.appendInput(piece[...])
                while let message = try? messages.next() {
                    guard handleNotification(message) else { return 1 }
                    // List the existing keys only after the subscription is confirmed. Otherwise a change between the listing and
                    // the subscription would be missed.
                    if !isListening, MeshServiceTCPClient.isSubscriptionConfirmation(message, of: "subscribe")
                    {
                        isListening = true
                        enqueueRedisCommand(["KEYS", "*"], expecting: .keys)
                    }
                }
            }
            if polled[0].isReady {
                guard let piece = Socket.receive(from: runner) else { return 0 }
                incoming += piece
                guard (try? forwardRunnerWritesToStore()) == true else { return 1 }
            }
        }
        return 1
    }

    // MARK: Input from the shared state

    private mutating func handleReply(_ reply: RedisReplyParser.Reply) -> Bool {
        guard !expected.isEmpty else { return false }
        switch (expected.removeFirst(), reply) {
        case (.value(let key), _):
            if case .text(let value) = reply {
                enqueueForRunner(.told(key: String(decoding: key, as: UTF8.self), value: value))
            }
            if reads.removeValue(forKey: key) == true { enqueueGETUnlessInFlight(key: key) }
        case (.keys, .list(let keys)):
            for case .text(let key) in keys { enqueueGETUnlessInFlight(key: key) }
            enqueueRedisCommand(["PING"], expecting: .end)
        case (.end, _): enqueueForRunner(.told(key: "", value: []))
        default: break
        }
        return true
    }

    private mutating func handleNotification(_ message: RedisReplyParser.Reply) -> Bool {
        guard case .list(let parts) = message, case .text(let kind)? = parts.first else { return false }
        if kind == Array("message".utf8), parts.count == 3, case .text(let beat) = parts[2] {
            enqueueForRunner(.told(key: DomainStoreState.beatKey, value: beat))
        } else if kind == Array("pmessage".utf8), parts.count == 4, case .text(let channel) = parts[2],
            let colon = channel.firstIndex(of: UInt8(ascii: ":"))
        {
            enqueueGETUnlessInFlight(key: Array(channel[(colon + 1)...]))
        }
        return true
    }

    private mutating func enqueueGETUnlessInFlight(key: [UInt8]) {
        let isBeingRead: Bool = reads[key] != nil
        reads[key] = isBeingRead
        guard !isBeingRead else { return }
        expected.append(.value(key: key))
        toState += RedisReplyParser.encodeCommand([Array("GET".utf8), key])
    }

    private mutating func enqueueRedisCommand(_ words: [String], expecting reply: ExpectedReply) {
        expected.append(reply)
        toState += RedisReplyParser.encodeCommand(words.map { Array($0.utf8) })
    }

    // MARK: Input from the runner

    private mutating func forwardRunnerWritesToStore() throws -> Bool {
        while let body = try LengthPrefix.takeFrame(from: &incoming, atMost: Limits.runnerFrameBytesMaximum) {
            guard case .tell(let key, let value) = try RunnerResponse(canonical: body) else { return false }
            expected.append(.nothing)
            let command: String = DomainStoreState.isTransientMessageKey(key) ? "PUBLISH" : "SET"
            toState += RedisReplyParser.encodeCommand([Array(command.utf8), Array(key.utf8), value])
        }
        return true
    }

    private mutating func enqueueForRunner(_ request: RunnerRequest) {
        toRunner += LengthPrefix.frame(request.encoded())
    }

    private mutating func flushOutput() -> Bool {
        defer { (toState, toRunner) = ([], []) }
        return send(commands, toState) && send(runner, toRunner)
    }

    /// Sends `bytes`, and waits long for a slow receiver such as the runner. Giving up would restart this process, which would
    /// then have to read the whole shared state again.
    private func send(_ socket: Int32, _ bytes: [UInt8]) -> Bool {
        bytes.isEmpty || Socket.send(bytes, to: socket, waiting: 120_000)
    }
}

/// Connects mesh's own programs to services in the mesh.
enum MeshServiceTCPClient {
    /// Connects to a service by name over TCP. Returns the socket, or -1 with errno set.
    static func connect(_ name: String, port: UInt16) -> Int32 {
        guard let address = try? ResolvedAddress.resolveAll(of: name, port: port, family: AF_INET).first
        else {
            errno = EHOSTUNREACH
            return -1
        }
        return Socket.makeConnected(to: address, isBlocking: true) { Socket.set(.noDelay, on: $0) } ?? -1
    }

    static func isSubscriptionConfirmation(_ message: RedisReplyParser.Reply, of kind: String) -> Bool {
        guard case .list(let parts) = message else { return false }
        return parts.first == .text(Array(kind.utf8))
    }
}
