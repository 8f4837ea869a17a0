// A TCP relay that runs inside a workload. It receives its listening sockets over a channel, each with the name and port to
// connect to, and stops when that channel closes.

import CLinuxShims
import Glibc
import HostSupport
import SystemIO

final class RelayLoop {
    /// The number of descriptors reserved for standard streams, listeners and epoll.
    static let otherDescriptors = 64
    private static let scratchBytes = 256 << 10
    /// The most connections accepted before other events are handled.
    private static let acceptsMaximum = 64

    private let channel: Int32
    private let epoll = mesh_epoll_create()
    private let connectionsMaximum: Int
    /// The address to which each listener's connections are relayed.
    private var callees: [Int32: ResolvedAddress] = [:]
    /// The open connections, keyed by each of their two sockets.
    private var connections: [Int32: RelayConnection] = [:]
    /// The connections to close at the end of this iteration.
    private var over: [(connection: RelayConnection, isReset: Bool)] = []
    /// Whether accepting is paused. Accepting resumes after the next event, or after a second.
    private var isFull = false
    private let scratch = UnsafeMutableRawBufferPointer.allocate(byteCount: scratchBytes, alignment: 16)

    init(channel: Int32, connectionsMaximum: Int) {
        self.channel = channel
        self.connectionsMaximum = max(1, connectionsMaximum)
        mesh_epoll_want(epoll, channel, UInt32(MESH_READY_IN), 0)
    }

    deinit {
        scratch.deallocate()
        close(epoll)
    }

    /// Runs the event loop until the channel's other end is closed.
    func run() {
        var ready = [mesh_readiness](repeating: mesh_readiness(), count: 128)
        while true {
            // Resume accepting after a timeout, because the pause may be due to a temporary lack of memory or system descriptors.
            let count = mesh_epoll_ready(epoll, &ready, Int32(ready.count), isFull ? 1_000 : -1)
            if isFull { setAccepting(true) }
            for entry in ready.prefix(Int(max(0, count))) {
                if entry.descriptor == channel {
                    guard receiveListeningSocket() else { return }
                } else if callees[entry.descriptor] != nil {
                    acceptClients(entry.descriptor)
                } else if let connection = connections[entry.descriptor] {
                    handleSocketReadiness(connection, entry)
                }
            }
            // Close connections only after the batch of events, because a reused descriptor would get the pending events of its
            // previous connection.
            for (connection, isReset) in over { connection.close(isReset: isReset) }
            over.removeAll()
        }
    }

    // MARK: Listeners

    /// Receives a listening socket from the channel. Returns false if the channel was closed.
    private func receiveListeningSocket() -> Bool {
        var bytes = [UInt8](repeating: 0, count: 512)
        var descriptors: [Int32] = [-1]
        var count = 0
        var sender: pid_t = 0
        let size = mesh_receive(channel, &bytes, bytes.count, &descriptors, 1, &count, &sender)
        if size < 0, errno == EAGAIN || errno == EINTR { return true }
        guard size > 0 else { return false }
        guard count == 1 else { return true }
        let text = String(decoding: bytes[..<size], as: UTF8.self)
        guard let callee = ResolvedAddress(service: text) else {
            StandardError.write("cannot resolve \(text)\n")
            exit(1)
        }
        callees[descriptors[0]] = callee
        mesh_epoll_want(epoll, descriptors[0], UInt32(MESH_READY_IN), 0)
        return true
    }

    /// Pauses or resumes accepting. While it is paused, new clients wait in the listen backlog.
    private func setAccepting(_ isOn: Bool) {
        guard isFull == isOn else { return }
        isFull = !isOn
        for listener in callees.keys {
            mesh_epoll_want(epoll, listener, isOn ? UInt32(MESH_READY_IN) : 0, 0)
        }
    }

    private func acceptClients(_ listener: Int32) {
        for _ in 0..<RelayLoop.acceptsMaximum {
            guard connections.count / 2 < connectionsMaximum else { return setAccepting(false) }
            guard let (client, _) = Socket.accept(from: listener) else {
                if [EMFILE, ENFILE, ENOBUFS, ENOMEM].contains(errno) { setAccepting(false) }
                return
            }
            guard connectToCallee(for: client, from: listener) else {
                close(client)
                return setAccepting(false)
            }
        }
    }

    // MARK: Connections

    private func connectToCallee(for client: Int32, from listener: Int32) -> Bool {
        guard let address = callees[listener],
            let callee = Socket.make(address.socketFamily, isBlocking: false)
        else { return false }
        Socket.set(.noDelay, on: callee)
        // The result is ignored, because the event loop detects an immediate failure too.
        _ = Socket.connect(callee, to: address)
        let connection = RelayConnection(client: client, callee: callee)
        (connections[client], connections[callee]) = (connection, connection)
        connection.updateEpoll(epoll)
        return true
    }

    private func handleSocketReadiness(_ connection: RelayConnection, _ entry: mesh_readiness) {
        let state = connection.handleEvents(entry.descriptor, entry.events, scratch)
        guard state != .goesOn else { return connection.updateEpoll(epoll) }
        connections[connection.client.socket] = nil
        connections[connection.callee.socket] = nil
        over.append((connection, state == .failed))
        setAccepting(true)
    }
}
