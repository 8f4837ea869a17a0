// The thread that forwards the bytes of relayed connections with splice(2), from socket to pipe to socket, without copying them
// into this process.
//
// Theory of operation
//
//   caller ══ socket ══▶ pipe ══▶ socket ══ callee        and likewise in the other direction
//
//   Each direction forwards data until both of its sockets would block, and epoll reports when it can continue. It
//   holds a pipe only while the pipe contains data, so an idle connection costs just two descriptors. A half-close is
//   forwarded as a half-close, and any other failure of one connection resets the other.
//
//   Each loop iteration costs as much as forwarding many bytes. If a lot of data arrives in small pieces, they are
//   therefore batched for two milliseconds. Light traffic is forwarded immediately.
//
//   A rate limit is shared by all connections. Forwarded bytes are deducted from an allowance that refills over time,
//   and no connection is served while it is empty.

import CLinuxShims
import Glibc
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// Forwards the bytes of relayed connections on its own thread. `@unchecked Sendable` is safe because `lock` protects all state
/// shared between threads.
final class SocketSplicer: @unchecked Sendable {
    private let lock = ThreadLock()
    private let wake: Int32
    private var joining: [(Int32, Int32)] = []
    private var rate: UInt64?
    private var open = 0

    init() throws(SystemError) {
        wake = mesh_wake_descriptor()
        guard wake >= 0 else { throw SystemError("eventfd") }
        let epoll = mesh_epoll_create()
        guard epoll >= 0 else { throw SystemError("epoll_create1") }
        mesh_epoll_want(epoll, wake, SplicerLoop.readable, 0)
        try startThread(named: "mesh-relay") {
            var loop = SplicerLoop(epoll, wake: self.wake)
            while true {
                loop.runOnce()
                self.lock.withLock {
                    for pair in self.joining { loop.addSocketPair(pair.0, pair.1) }
                    self.joining = []
                    loop.rate = self.rate
                    self.open = loop.count
                }
            }
        }
    }

    /// The number of relayed connections, including those that the thread hasn't picked up yet.
    var count: Int { lock.withLock { open + joining.count } }

    /// Starts forwarding bytes between two connected, non-blocking sockets, and takes ownership of both.
    func startForwarding(between first: Int32, and second: Int32) {
        lock.withLock { joining.append((first, second)) }
        wakeThread()
    }

    /// Sets the combined rate limit of all relayed connections.
    ///
    /// - Parameter rate: the limit in bytes per second, or nil for no limit.
    func setRateLimit(_ rate: UInt64?) {
        lock.withLock { self.rate = rate }
        wakeThread()
    }

    private func wakeThread() {
        var one: UInt64 = 1
        _ = write(wake, &one, 8)
    }
}

/// The state that only the forwarding thread uses.
private struct SplicerLoop {
    private final class ForwardingDirection {
        let from: Int32
        let to: Int32
        var pipe: (out: Int32, in: Int32)?
        /// Bytes in the pipe.
        var held = 0
        var hasEnded = false
        var isOver = false
        var pace = TCPSendPacer()

        init(from: Int32, to: Int32) {
            self.from = from
            self.to = to
        }
    }

    private final class SplicedSocketPair {
        let directions: [ForwardingDirection]
        init(_ first: Int32, _ second: Int32) {
            directions = [
                ForwardingDirection(from: first, to: second), ForwardingDirection(from: second, to: first),
            ]
        }
    }

    private enum ForwardingResult { case waits, goesOn, broken }

    private let epoll: Int32
    private let wake: Int32
    private var pairs: [Int32: SplicedSocketPair] = [:]
    private var pipes: [(out: Int32, in: Int32)] = []
    /// The sockets that still had data to forward when their turn ended.
    private var ready: [Int32] = []
    private var events = [mesh_readiness](repeating: mesh_readiness(), count: 64)
    /// The number of bytes that the rate limit still allows for all connections together, as of `filledAt`. May be negative.
    private var allowance: Int64 = 0
    private var filledAt = MonotonicTime.current()
    var rate: UInt64?
    /// The number of bytes forwarded in the last loop iteration, and a decaying total of recent iterations.
    private var moved = 0
    private var lately = 0
    private var latelySince = MonotonicTime.current()

    static let readable: UInt32 = 1
    /// EPOLLIN, EPOLLOUT, EPOLLRDHUP and EPOLLET.
    private static let all: UInt32 = 1 | 4 | 0x2000 | 1 << 31
    private static let pipeBytes = 256 << 10
    /// The number of bytes that one direction may forward before yielding to others.
    private static let turnBytes = 1 << 20
    private static let pipesKept = 32
    /// Traffic counts as streaming once `lately` reaches this number of bytes. `lately` is a total of recently forwarded bytes,
    /// which decays every 10 ms.
    private static let streamBytes = 32 << 10
    /// While traffic is streaming, forwarding is batched if a loop iteration moves fewer than this many bytes.
    private static let pieceBytes = 48 << 10
    private static let gatheringMicroseconds: UInt32 = 2_000

    init(_ epoll: Int32, wake: Int32) {
        self.epoll = epoll
        self.wake = wake
    }

    var count: Int { pairs.count / 2 }

    mutating func addSocketPair(_ first: Int32, _ second: Int32) {
        let pair = SplicedSocketPair(first, second)
        for socket in [first, second] {
            Socket.set(.noDelay, on: socket)
            pairs[socket] = pair
            mesh_epoll_want(epoll, socket, Self.all, 0)
        }
        ready += [first, second]
    }

    mutating func runOnce() {
        sleepToBatchSmallReads()
        let count = mesh_epoll_ready(epoll, &events, Int32(events.count), pollTimeout)
        var due = ready
        ready = []
        for event in events.prefix(Int(max(0, count))) {
            guard event.descriptor != wake else {
                var number: UInt64 = 0
                _ = read(wake, &number, 8)
                continue
            }
            due.append(event.descriptor)
        }
        refillRateLimitTokenBucket()
        for socket in due { forwardDataForReadySocket(socket) }
    }

    private mutating func sleepToBatchSmallReads() {
        lately += moved
        let isLittle = moved < Self.pieceBytes
        moved = 0
        let now = MonotonicTime.current()
        if now - latelySince > .milliseconds(10) {
            lately = now - latelySince > .milliseconds(100) ? 0 : lately / 4
            latelySince = now
        }
        if isLittle, ready.isEmpty, lately >= Self.streamBytes { usleep(Self.gatheringMicroseconds) }
    }

    /// The epoll timeout in milliseconds: the time until work is due without a new event, or -1 if there is none.
    private var pollTimeout: Int32 {
        if ready.isEmpty { return -1 }
        return rate != nil && allowance <= 0 ? 10 : 0
    }

    private mutating func refillRateLimitTokenBucket() {
        guard let rate else { return }
        let now = MonotonicTime.current()
        let more = Double((now - filledAt).nanoseconds) * Double(rate) / 1e9
        // Cap the allowance at a tenth of a second's worth, which limits bursts.
        allowance = min(allowance + Int64(more), Int64(rate / 10))
        filledAt = now
    }

    private mutating func forwardDataForReadySocket(_ socket: Int32) {
        guard let pair = pairs[socket] else { return }
        guard rate == nil || allowance > 0 else {
            if !ready.contains(socket) { ready.append(socket) }
            return
        }
        // Serve the opposite direction only if it has bytes waiting to be written to this socket.
        for direction in pair.directions
        where !direction.isOver && (direction.from == socket || direction.held > 0) {
            switch forward(direction) {
            case .waits: break
            case .goesOn: if !ready.contains(direction.from) { ready.append(direction.from) }
            case .broken: return closePair(pair, isBroken: true)
            }
        }
        if pair.directions.allSatisfy(\.isOver) { return closePair(pair, isBroken: false) }
    }

    private mutating func forward(_ direction: ForwardingDirection) -> ForwardingResult {
        var moved = 0
        while moved < Self.turnBytes {
            var isStuck = true
            if !direction.hasEnded, direction.held < Self.pipeBytes {
                guard let pipe = direction.pipe ?? takePipe() else { return .broken }
                direction.pipe = pipe
                let count = mesh_splice(direction.from, pipe.in, Self.pipeBytes - direction.held)
                if count > 0 {
                    direction.held += count
                    isStuck = false
                } else if count == 0 {
                    direction.hasEnded = true
                } else if errno != EAGAIN {
                    return .broken
                }
            }
            if direction.held > 0, let pipe = direction.pipe {
                if direction.held >= TCPPacingState.turnBytesMinimum {
                    direction.pace.updatePacingFromTCPStatistics(socket: direction.to)
                }
                let count = mesh_splice(pipe.out, direction.to, direction.held)
                if count > 0 {
                    direction.held -= count
                    moved += count
                    self.moved += count
                    if rate != nil { allowance -= Int64(count) }
                    isStuck = false
                } else if count < 0, errno != EAGAIN {
                    return .broken
                }
            }
            if direction.held == 0, let pipe = direction.pipe, isStuck || direction.hasEnded {
                direction.pipe = nil
                recyclePipe(pipe)
            }
            if direction.hasEnded, direction.held == 0 {
                direction.isOver = true
                shutdown(direction.to, Int32(SHUT_WR))
                return .waits
            }
            if isStuck { return .waits }
            if rate != nil, allowance <= 0 { return .goesOn }
        }
        return .goesOn
    }

    private mutating func closePair(_ pair: SplicedSocketPair, isBroken: Bool) {
        for direction in pair.directions {
            if let pipe = direction.pipe {
                if direction.held == 0 { recyclePipe(pipe) } else { closeBothEnds(of: pipe) }
            }
            pairs[direction.from] = nil
            ready.removeAll { $0 == direction.from }
            if isBroken { Socket.abort(direction.from) } else { Glibc.close(direction.from) }
        }
    }

    // MARK: Pipes

    private mutating func takePipe() -> (out: Int32, in: Int32)? {
        if let pipe = pipes.popLast() { return pipe }
        var ends: [Int32] = [-1, -1]
        guard mesh_relay_pipe(&ends, Int32(Self.pipeBytes)) == 0 else { return nil }
        return (ends[0], ends[1])
    }

    private mutating func recyclePipe(_ pipe: (out: Int32, in: Int32)) {
        if pipes.count < Self.pipesKept { pipes.append(pipe) } else { closeBothEnds(of: pipe) }
    }

    private func closeBothEnds(of pipe: (out: Int32, in: Int32)) {
        Glibc.close(pipe.out)
        Glibc.close(pipe.in)
    }
}
