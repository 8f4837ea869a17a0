// The thread that takes peers' connections.
//
// Theory of operation
//
//   listener ──accept──▶ first flight there? ──no──▶ silent, one of so many ──bytes──▶ (looked at again)
//                            │                              └──▶ pushed out, too late, or closed
//                            ├── wrong ──▶ closed
//                            └── right ──▶ handed over to the event loop, with its bytes unread
//
//   Whoever can reach the port may open connections as fast as one core sends them. A channel of NIO's for
//   each would cost the event loop more than they cost the unauthenticated peer, and the honest peer would stand behind
//   all of them in the kernel's queue. Here one costs three calls: accept, a look at its bytes (MSG_PEEK),
//   close. A connection has no memory of its own here but a slot (`HandshakeSlots`); its bytes stay in the
//   kernel, which bounds them. `FirstFlightGate` says whether they are right; the session reads and judges
//   them again.
//
//   Connections may also be handed over by another process, which has taken them at its own port (`take(from:)`).
//   They are looked at in the same way.
//
//   The thread starts with the first keys: until then connections wait in the kernel. No more than
//   `Limits.handshakesMaximum` wait for the event loop; the next is closed.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO

/// `@unchecked Sendable`: what several threads see is used with the lock held.
package final class PeerAcceptor: @unchecked Sendable {
    private let lock = ThreadLock()
    private let listeners: [Int32]
    private let capacity: HandshakeCapacity
    private let admit: @Sendable (Int32) -> Void
    private let refuse: (@Sendable (Int32) -> Void)?
    private var keys: FirstFlightKeys?
    private var hasStarted = false
    private var isClosed = false
    /// Unix sockets by which connections come.
    private var givers: Set<Int32> = []
    private var epoll: Int32 = -1
    /// Handed over, and not yet taken.
    private var waiting = 0

    /// - Parameters:
    ///   - listeners: sockets that listen, and don't block; closed by this object.
    ///   - admit: called on the thread with a connected socket, the callee's from now on. It calls `taken`
    ///     when it comes to it.
    ///   - refuse: called on the thread with one whose first flight is wrong, right before it is closed. Unauthenticated peers
    ///     decide how often.
    package init(
        _ listeners: [Int32], capacity: HandshakeCapacity = HandshakeCapacity(),
        admit: @escaping @Sendable (Int32) -> Void, refuse: (@Sendable (Int32) -> Void)? = nil
    ) {
        self.listeners = listeners
        self.capacity = capacity
        self.admit = admit
        self.refuse = refuse
    }

    /// From now on accepts connections of peers that know one of these keys.
    package func use(_ keys: FirstFlightKeys) throws(SystemError) {
        let isFirst = lock.withLock {
            self.keys = keys
            defer { hasStarted = true }
            return !hasStarted && !isClosed
        }
        guard isFirst else { return }
        let epoll = mesh_epoll_create()
        guard epoll >= 0 else { throw SystemError("epoll_create1") }
        try startThread(named: "mesh-accept") { self.serve(keys, epoll) }
    }

    /// Takes connections also from whoever is at the other end of this unix socket, one with each byte, until it
    /// closes.
    ///
    /// - Parameter giver: doesn't block; closed by this object.
    package func take(from giver: Int32) {
        lock.withLock {
            guard !isClosed else {
                _ = Glibc.close(giver)
                return
            }
            givers.insert(giver)
            if epoll >= 0 { mesh_epoll_want(epoll, giver, AcceptorLoop.readable, 0) }
        }
    }

    package func taken() { lock.withLock { waiting -= 1 } }

    /// Refuses everybody from now on.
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

    // MARK: The thread

    private func serve(_ first: FirstFlightKeys, _ epoll: Int32) {
        var loop = AcceptorLoop(
            epoll, FirstFlightGate(first), capacity,
            admit: { [self] socket in
                let hasRoom = lock.withLock {
                    guard waiting < capacity.handshaking else { return false }
                    waiting += 1
                    return true
                }
                if hasRoom { admit(socket) } else { Socket.abort(socket) }
            }, refuse: refuse)
        loop.listen(to: listeners)
        lock.withLock {
            self.epoll = epoll
            for giver in givers { mesh_epoll_want(epoll, giver, AcceptorLoop.readable, 0) }
        }
        // The keys are read after the wait: a flight that wakes the thread may be made for newer ones.
        while loop.turn({ [self] in lock.withLock { isClosed ? nil : keys.map { ($0, givers) } } }) {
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
    /// Givers whose other end has closed; still open here.
    var goneGivers: Set<Int32> = []
    private var gate: FirstFlightGate
    private var slots: HandshakeSlots<Int32>
    private let admit: (Int32) -> Void
    private let refuse: ((Int32) -> Void)?
    private var ready = [mesh_readiness](repeating: mesh_readiness(), count: 64)
    private var flight = [UInt8](repeating: 0, count: FirstFlightGate.byteCount)

    /// Connections accepted in one batch, before the earlier ones are checked.
    private static let batch = 64
    static let readable: UInt32 = 1
    private static let peerClosed: UInt32 = 0x2000
    /// Each arrival is told once, so that bytes that aren't enough don't wake the thread indefinitely.
    private static let edge: UInt32 = 1 << 31

    init(
        _ epoll: Int32, _ gate: FirstFlightGate, _ capacity: HandshakeCapacity,
        admit: @escaping (Int32) -> Void, refuse: ((Int32) -> Void)?
    ) {
        self.epoll = epoll
        self.gate = gate
        self.admit = admit
        self.refuse = refuse
        slots = HandshakeSlots(capacity: capacity)
    }

    mutating func listen(to listeners: [Int32]) {
        self.listeners = listeners
        for listener in listeners { mesh_epoll_want(epoll, listener, Self.readable, 0) }
    }

    /// Waits for something to do, and does it. False once there are no keys any more.
    mutating func turn(_ newest: () -> (keys: FirstFlightKeys, givers: Set<Int32>)?) -> Bool {
        let count = mesh_epoll_ready(epoll, &ready, Int32(ready.count), slots.silentCount > 0 ? 1_000 : -1)
        guard let (keys, givers) = newest() else { return false }
        gate.use(keys)
        let events = ready.prefix(Int(max(0, count))).map(\.descriptor)
        // First the connections that are there: taking new ones closes old ones, whose numbers are used again.
        for socket in events where !listeners.contains(socket) {
            if givers.contains(socket) { receive(from: socket) } else { look(at: socket) }
        }
        for socket in events where listeners.contains(socket) { accept(from: socket) }
        for late in slots.expire(at: MonotonicTime.current()) { Socket.abort(late) }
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
            guard slots.isInTime(source, at: now) else {
                Socket.abort(socket)
                continue
            }
            switch judge(socket) {
            case .passes: admit(socket)
            case .refused:
                refuse?(socket)
                Glibc.close(socket)
            case .incomplete:
                for old in slots.hold(socket, from: source, at: now) { Socket.abort(old) }
                mesh_epoll_want(epoll, socket, Self.readable | Self.peerClosed | Self.edge, 0)
            }
        }
    }

    private mutating func receive(from giver: Int32) {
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
            // The process that handed the socket over has seen its whole first flight.
            if judge(socket) == .passes { admit(socket) } else { Glibc.close(socket) }
        }
    }

    /// Checks a silent connection that has received bytes, or has ended.
    private mutating func look(at socket: Int32) {
        switch judge(socket) {
        case .incomplete: break
        case .passes:
            slots.leave(socket)
            mesh_epoll_want(epoll, socket, 0, 1)
            admit(socket)
        case .refused:
            slots.leave(socket)
            refuse?(socket)
            Glibc.close(socket)
        }
    }

    /// Unread bytes turn the close of a refused connection into a reset.
    private mutating func judge(_ socket: Int32) -> FirstFlightGate.Verdict {
        let count = recv(socket, &flight, flight.count, Int32(MSG_PEEK))
        guard count > 0 else { return count < 0 && errno == EAGAIN ? .incomplete : .refused }
        return flight.withUnsafeBytes { gate.judge(UnsafeRawBufferPointer(rebasing: $0[..<count])) }
    }

    mutating func close() {
        for socket in slots.leaveAll() { Socket.abort(socket) }
        Glibc.close(epoll)
    }
}
