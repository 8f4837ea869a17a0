// The thread that accepts connections from peers and checks their first handshake message (first flight).
//
// Theory of operation
//
//   listener ──accept──▶ first flight complete? ──no──▶ waits in a limited slot ──bytes──▶ (checked again)
//                            │                              └──▶ evicted, timed out, or closed
//                            ├── invalid ──▶ closed
//                            └── valid ──▶ handed to the event loop, with its bytes unread
//
//   Anyone who can reach the port can open connections as fast as one core can send them. Creating a NIO channel
//   for each would cost the event loop more than it costs the attacker, and legitimate peers would queue behind
//   them in the kernel. Here an invalid connection costs as few as three system calls: accept, recv with MSG_PEEK, and close.
//   A waiting connection needs only a slot (`PendingHandshakeLimiter`); its bytes stay in the kernel, which limits them.
//   `FirstHandshakeMessageFilter` validates the bytes, and the session later reads and validates them again.
//
//   Another process may also pass in connections that it accepted on its own port (`addDescriptorPassingSocket(_:)`). They are
//   checked in the same way.
//
//   The thread starts when the first keys arrive; until then, connections wait in the kernel. At most
//   `Limits.handshakesMaximum` connections wait for the event loop, and further ones are closed.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO

/// Accepts and pre-checks peer connections on its own thread. `@unchecked Sendable` is safe because `lock` protects all state
/// shared between threads.
package final class PeerAcceptor: @unchecked Sendable {
    private let lock = ThreadLock()
    private let listeners: [Int32]
    private let capacity: PendingHandshakeLimits
    private let admit: @Sendable (Int32) -> Void
    private let refuse: (@Sendable (Int32) -> Void)?
    private var keys: HandshakeTagKeySet?
    private var hasStarted = false
    private var isClosed = false
    /// The Unix sockets over which other processes pass accepted connections.
    private var givers: Set<Int32> = []
    private var epoll: Int32 = -1
    /// The number of connections passed to `admit` that the event loop hasn't picked up yet.
    private var waiting = 0

    /// Creates an acceptor. The acceptor thread starts with the first call of `setHandshakeKeys`.
    ///
    /// - Parameters:
    ///   - listeners: non-blocking listening sockets, which this object closes.
    ///   - admit: called on the acceptor thread with a connected socket, and takes ownership of the socket. The receiver must
    ///     call `releasePendingConnectionSlot` once it processes the socket.
    ///   - refuse: called on the acceptor thread just before a socket from `listeners` is closed, if its first handshake message
    ///     is invalid or its peer has closed without sending one. Unauthenticated peers control how often this happens.
    package init(
        _ listeners: [Int32], capacity: PendingHandshakeLimits = PendingHandshakeLimits(),
        admit: @escaping @Sendable (Int32) -> Void, refuse: (@Sendable (Int32) -> Void)? = nil
    ) {
        self.listeners = listeners
        self.capacity = capacity
        self.admit = admit
        self.refuse = refuse
    }

    /// Sets the keys that a peer's first handshake message must match, and starts the thread on the first call.
    package func setHandshakeKeys(_ keys: HandshakeTagKeySet) throws(SystemError) {
        let isFirst = lock.withLock {
            self.keys = keys
            defer { hasStarted = true }
            return !hasStarted && !isClosed
        }
        guard isFirst else { return }
        let epoll = mesh_epoll_create()
        guard epoll >= 0 else { throw SystemError("epoll_create1") }
        try startThread(named: "mesh-accept") { self.runAcceptLoop(initialKeys: keys, epoll: epoll) }
    }

    /// Adds a Unix socket over which another process passes accepted connections, one descriptor with each byte. The socket is
    /// read until its other end closes.
    ///
    /// - Parameter giver: a non-blocking socket, which this object closes.
    package func addDescriptorPassingSocket(_ giver: Int32) {
        lock.withLock {
            guard !isClosed else {
                _ = Glibc.close(giver)
                return
            }
            givers.insert(giver)
            if epoll >= 0 { mesh_epoll_want(epoll, giver, AcceptorLoop.readable, 0) }
        }
    }

    package func releasePendingConnectionSlot() { lock.withLock { waiting -= 1 } }

    /// Stops accepting connections and closes the listeners.
    package func close() {
        lock.withLock {
            guard !isClosed else { return }
            isClosed = true
            if !hasStarted { for giver in givers { Glibc.close(giver) } }
            for listener in listeners {
                if hasStarted {
                    // The shutdown wakes the thread, which closes the listeners.
                    shutdown(listener, Int32(SHUT_RD))
                } else {
                    Glibc.close(listener)
                }
            }
        }
    }

    // MARK: Acceptor thread

    private func runAcceptLoop(initialKeys first: HandshakeTagKeySet, epoll: Int32) {
        var loop = AcceptorLoop(
            epoll, FirstHandshakeMessageFilter(first), capacity,
            admit: { [self] socket in
                let hasRoom = lock.withLock {
                    guard waiting < capacity.handshaking else { return false }
                    waiting += 1
                    return true
                }
                if hasRoom { admit(socket) } else { Socket.abort(socket) }
            }, refuse: refuse)
        loop.registerListeners(listeners)
        lock.withLock {
            self.epoll = epoll
            for giver in givers { mesh_epoll_want(epoll, giver, AcceptorLoop.readable, 0) }
        }
        // Read the keys after each wait, because the handshake message that wakes the thread may use newer keys.
        while loop.waitAndHandleEvents(currentState: { [self] in
            lock.withLock { isClosed ? nil : keys.map { ($0, givers) } }
        }) {
            if loop.goneGivers.isEmpty { continue }
            lock.withLock {
                givers.subtract(loop.goneGivers)
                for giver in loop.goneGivers { Glibc.close(giver) }
            }
            loop.goneGivers = []
        }
        lock.withLock {
            self.epoll = -1
            for giver in givers { Glibc.close(giver) }
            givers = []
        }
        loop.close()
        for listener in listeners { Glibc.close(listener) }
    }
}

/// The thread's private state.
private struct AcceptorLoop {
    private let epoll: Int32
    private var listeners: [Int32] = []
    /// The descriptor-passing sockets whose other end has closed, and that haven't been closed here yet.
    var goneGivers: Set<Int32> = []
    private var gate: FirstHandshakeMessageFilter
    private var slots: PendingHandshakeLimiter<Int32>
    private let admit: (Int32) -> Void
    private let refuse: ((Int32) -> Void)?
    private var ready = [mesh_readiness](repeating: mesh_readiness(), count: 64)
    private var flight = [UInt8](repeating: 0, count: FirstHandshakeMessageFilter.byteCount)

    /// The maximum number of connections accepted in one batch before earlier ones are checked again.
    private static let batch = 64
    static let readable: UInt32 = 1
    private static let peerClosed: UInt32 = 0x2000
    /// `EPOLLET`. Edge triggering keeps an incomplete, unread handshake message from waking the thread indefinitely.
    private static let edge: UInt32 = 1 << 31

    init(
        _ epoll: Int32, _ gate: FirstHandshakeMessageFilter, _ capacity: PendingHandshakeLimits,
        admit: @escaping (Int32) -> Void, refuse: ((Int32) -> Void)?
    ) {
        self.epoll = epoll
        self.gate = gate
        self.admit = admit
        self.refuse = refuse
        slots = PendingHandshakeLimiter(capacity: capacity)
    }

    mutating func registerListeners(_ listeners: [Int32]) {
        self.listeners = listeners
        for listener in listeners { mesh_epoll_want(epoll, listener, Self.readable, 0) }
    }

    /// Waits for events and handles them. Returns false once the acceptor has been closed, which the closure `newest` signals by
    /// returning nil.
    mutating func waitAndHandleEvents(
        currentState newest: () -> (keys: HandshakeTagKeySet, givers: Set<Int32>)?
    ) -> Bool {
        let count = mesh_epoll_ready(epoll, &ready, Int32(ready.count), slots.silentCount > 0 ? 1_000 : -1)
        guard let (keys, givers) = newest() else { return false }
        gate.setKeys(keys)
        let events = ready.prefix(Int(max(0, count))).map(\.descriptor)
        // Handle existing connections first. Accepting a new connection can evict an old one and reuse its descriptor number.
        for socket in events where !listeners.contains(socket) {
            if givers.contains(socket) {
                receivePassedSockets(from: socket)
            } else {
                recheckPendingHandshake(on: socket)
            }
        }
        for socket in events where listeners.contains(socket) { accept(from: socket) }
        for late in slots.removeTimedOutConnections(at: MonotonicTime.current()) { Socket.abort(late) }
        return true
    }

    private mutating func accept(from listener: Int32) {
        let now = MonotonicTime.current()
        for _ in 0..<Self.batch {
            guard let (socket, endpoint) = Socket.accept(from: listener) else {
                // Out of descriptors: leave the rest in the backlog, and sleep rather than spin.
                if errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM {
                    usleep(10_000)
                }
                return
            }
            let source = ConnectionSource(endpoint?.address ?? IPAddress(v4: 0))
            guard slots.consumeRateLimitToken(source, at: now) else {
                Socket.abort(socket)
                continue
            }
            switch checkFirstHandshakeMessage(socket) {
            case .passes: admit(socket)
            case .refused:
                refuse?(socket)
                Glibc.close(socket)
            case .incomplete:
                for old in slots.addConnectionAwaitingFirstMessage(socket, from: source, at: now) {
                    Socket.abort(old)
                }
                mesh_epoll_want(epoll, socket, Self.readable | Self.peerClosed | Self.edge, 0)
            }
        }
    }

    private mutating func receivePassedSockets(from giver: Int32) {
        while true {
            var byte = UInt8(0)
            var socket = Int32(-1)
            var count = 0
            var sender = pid_t(0)
            let received = mesh_receive(giver, &byte, 1, &socket, 1, &count, &sender)
            guard received > 0 else {
                if received == 0 || (errno != EAGAIN && errno != EINTR) {
                    mesh_epoll_want(epoll, giver, 0, 1)
                    goneGivers.insert(giver)
                }
                return
            }
            guard count == 1 else { continue }
            // Close the socket if its first handshake message is invalid or incomplete. Waiting is pointless, because the process
            // that passed the socket has already seen the whole message.
            if checkFirstHandshakeMessage(socket) == .passes { admit(socket) } else { Glibc.close(socket) }
        }
    }

    /// Rechecks a waiting connection that has received bytes or was closed.
    private mutating func recheckPendingHandshake(on socket: Int32) {
        switch checkFirstHandshakeMessage(socket) {
        case .incomplete: break
        case .passes:
            slots.remove(socket)
            mesh_epoll_want(epoll, socket, 0, 1)
            admit(socket)
        case .refused:
            slots.remove(socket)
            refuse?(socket)
            Glibc.close(socket)
        }
    }

    /// Validates the connection's first handshake message without consuming it. Because the bytes stay unread, closing a refused
    /// connection sends a reset.
    private mutating func checkFirstHandshakeMessage(_ socket: Int32)
        -> FirstHandshakeMessageFilter.HandshakeCheckResult
    {
        let count = recv(socket, &flight, flight.count, Int32(MSG_PEEK))
        guard count > 0 else { return count < 0 && errno == EAGAIN ? .incomplete : .refused }
        return flight.withUnsafeBytes {
            gate.checkFirstMessage(UnsafeRawBufferPointer(rebasing: $0[..<count]))
        }
    }

    mutating func close() {
        for socket in slots.removeAllAwaitingFirstMessage() { Socket.abort(socket) }
        Glibc.close(epoll)
    }
}
