// The thread that moves the bytes of relayed calls: from one socket to another, by way of a pipe, and never into this
// process's memory.
//
// Theory of operation
//
//   caller ══ socket ══▶ pipe ══▶ socket ══ callee        and the same the other way
//
//   A direction moves what it can until neither end gives or takes any more; epoll says when one does again. It has a
//   pipe only while bytes lie in it, so that connections that say nothing cost two descriptors each. The end of one
//   half is passed on as such, and whatever else ends one connection resets the other.
//
//   A turn costs as much as many bytes do. So while much comes in small pieces, these are gathered for two milliseconds;
//   what says little is passed on at once.
//
//   A limited rate is shared by all: what is moved is taken from an allowance that fills as time passes, and while it
//   is empty nobody is served.

import CLinuxShims
import Glibc
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// `@unchecked Sendable`: what several threads see is used with the lock held.
final class Splicer: @unchecked Sendable {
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
                loop.turn()
                self.lock.withLock {
                    for pair in self.joining { loop.join(pair.0, pair.1) }
                    self.joining = []
                    loop.rate = self.rate
                    self.open = loop.count
                }
            }
        }
    }

    /// Connections that are open, those included that are about to be.
    var count: Int { lock.withLock { open + joining.count } }

    /// Passes on between two connected sockets that don't block, until one ends. Both are the callee's from now on.
    func join(_ first: Int32, _ second: Int32) {
        lock.withLock { joining.append((first, second)) }
        rouse()
    }

    /// - Parameter rate: bytes a second of all together; nil: as fast as it goes.
    func limit(to rate: UInt64?) {
        lock.withLock { self.rate = rate }
        rouse()
    }

    private func rouse() {
        var one: UInt64 = 1
        _ = write(wake, &one, 8)
    }
}

/// The thread's private state.
private struct SplicerLoop {
    private final class Direction {
        let from: Int32
        let to: Int32
        var pipe: (out: Int32, in: Int32)?
        /// Bytes in the pipe.
        var held = 0
        var hasEnded = false
        var isOver = false
        var pace = SocketPace()

        init(from: Int32, to: Int32) {
            self.from = from
            self.to = to
        }
    }

    private final class Pair {
        let directions: [Direction]
        init(_ first: Int32, _ second: Int32) {
            directions = [Direction(from: first, to: second), Direction(from: second, to: first)]
        }
    }

    private enum Outcome { case waits, goesOn, broken }

    private let epoll: Int32
    private let wake: Int32
    private var pairs: [Int32: Pair] = [:]
    private var pipes: [(out: Int32, in: Int32)] = []
    /// Pairs that had more to move when their turn was over.
    private var ready: [Int32] = []
    private var events = [mesh_readiness](repeating: mesh_readiness(), count: 64)
    /// The rate allowance of all calls, since `filledAt`; may be negative.
    private var allowance: Int64 = 0
    private var filledAt = MonotonicTime.current()
    var rate: UInt64?
    /// Bytes moved in the last turn, and lately.
    private var moved = 0
    private var lately = 0
    private var latelySince = MonotonicTime.current()

    static let readable: UInt32 = 1
    /// EPOLLIN, EPOLLOUT, EPOLLRDHUP and EPOLLET.
    private static let all: UInt32 = 1 | 4 | 0x2000 | 1 << 31
    private static let pipeBytes = 256 << 10
    /// Bytes that one direction moves in its turn.
    private static let turnBytes = 1 << 20
    private static let pipesKept = 32
    /// So many bytes in 10 ms count as streaming.
    private static let streamBytes = 32 << 10
    /// Less is a small piece.
    private static let pieceBytes = 48 << 10
    private static let gatheringMicroseconds: UInt32 = 2_000

    init(_ epoll: Int32, wake: Int32) {
        self.epoll = epoll
        self.wake = wake
    }

    var count: Int { pairs.count / 2 }

    mutating func join(_ first: Int32, _ second: Int32) {
        let pair = Pair(first, second)
        for socket in [first, second] {
            Socket.set(.noDelay, on: socket)
            pairs[socket] = pair
            mesh_epoll_want(epoll, socket, Self.all, 0)
        }
        ready += [first, second]
    }

    mutating func turn() {
        gather()
        let count = mesh_epoll_ready(epoll, &events, Int32(events.count), wait)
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
        fill()
        for socket in due { serve(socket) }
    }

    private mutating func gather() {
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

    /// Milliseconds until there is something to do without being told.
    private var wait: Int32 {
        if ready.isEmpty { return -1 }
        return rate != nil && allowance <= 0 ? 10 : 0
    }

    private mutating func fill() {
        guard let rate else { return }
        let now = MonotonicTime.current()
        let more = Double((now - filledAt).nanoseconds) * Double(rate) / 1e9
        // A tenth of a second's worth may be used at once.
        allowance = min(allowance + Int64(more), Int64(rate / 10))
        filledAt = now
    }

    private mutating func serve(_ socket: Int32) {
        guard let pair = pairs[socket] else { return }
        guard rate == nil || allowance > 0 else {
            if !ready.contains(socket) { ready.append(socket) }
            return
        }
        // The other way only where bytes wait for this socket to take them.
        for direction in pair.directions
        where !direction.isOver && (direction.from == socket || direction.held > 0) {
            switch move(direction) {
            case .waits: break
            case .goesOn: if !ready.contains(direction.from) { ready.append(direction.from) }
            case .broken: return end(pair, isBroken: true)
            }
        }
        if pair.directions.allSatisfy(\.isOver) { return end(pair, isBroken: false) }
    }

    private mutating func move(_ direction: Direction) -> Outcome {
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
                if direction.held >= LinkPace.turnBytesMinimum { direction.pace.adjust(direction.to) }
                let count = mesh_splice(pipe.out, direction.to, direction.held)
                if count > 0 {
                    direction.held -= count
                    moved += count
                    self.moved += count
                    allowance -= Int64(count)
                    isStuck = false
                } else if count < 0, errno != EAGAIN {
                    return .broken
                }
            }
            if direction.held == 0, let pipe = direction.pipe, isStuck || direction.hasEnded {
                direction.pipe = nil
                give(pipe)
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

    private mutating func end(_ pair: Pair, isBroken: Bool) {
        for direction in pair.directions {
            if let pipe = direction.pipe {
                if direction.held == 0 { give(pipe) } else { close(pipe) }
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

    private mutating func give(_ pipe: (out: Int32, in: Int32)) {
        if pipes.count < Self.pipesKept { pipes.append(pipe) } else { close(pipe) }
    }

    private func close(_ pipe: (out: Int32, in: Int32)) {
        Glibc.close(pipe.out)
        Glibc.close(pipe.in)
    }
}
