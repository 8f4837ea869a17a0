// Moves bytes between an `HTTPExchange` and its two sockets, in the HTTP process.
//
// Both sockets are reset on close until a FIN is passed on, so a stream that is cut short never ends cleanly, even if this
// process is killed. As in `SocketRelay`, a reset follows the bytes that were sent before it.

import Glibc
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport

final class HTTPConnection {
    private final class Side: SocketHandler {
        unowned var connection: HTTPConnection!
        /// -1 once it is closed.
        var socket: Int32
        var hasInput: Bool = false
        /// An end or an urgent byte is ahead, so a short read isn't the last one.
        var readsUntilEmpty: Bool = false
        var isAwaitingRoom: Bool = false
        var hasReceivedEnd: Bool = false
        var hasSentEnd: Bool = false

        init(_ socket: Int32) { self.socket = socket }

        func ready(_ events: UInt32) {
            let connection: HTTPConnection = connection
            withExtendedLifetime(connection) { connection.ready(self, events) }
        }
    }

    let origin: HTTPOrigin
    private let exchange: HTTPExchange
    private let caller: Side
    private let program: Side
    private let worker: HTTPWorker
    private let events: SocketEvents
    /// Delivers the last bytes before a reset.
    private var closing: ClosingSocket?
    private var isOver: Bool = false
    private var isHeadTimerSet: Bool = false
    private var discardsUntil: MonotonicTime?

    /// A reset could destroy the last response, so input after it is discarded for this long first.
    private static let lingerTimeout: MonotonicTime.Duration = .seconds(10)

    /// Takes ownership of both sockets, which are connected, non-blocking and reset on close.
    init(_ origin: HTTPOrigin, grant: RequestGrant, caller: Int32, program: Int32, worker: HTTPWorker) {
        self.origin = origin
        exchange = HTTPExchange(grant)
        self.caller = Side(caller)
        self.program = Side(program)
        self.worker = worker
        events = worker.events
        self.caller.connection = self
        self.program.connection = self
    }

    func start() {
        guard events.watch(caller.socket, for: caller, room: true),
            events.watch(program.socket, for: program, room: true)
        else { return abort() }
    }

    /// The program's bytes that haven't reached the sidecar yet.
    var undeliveredByteCount: Int {
        if let closing { return closing.undeliveredByteCount }
        return Socket.unreadByteCount(of: program.socket) + exchange.toCaller.readableBytes
            + Socket.unsentByteCount(of: caller.socket, isFinished: caller.hasSentEnd)
    }

    func adopt(_ grant: RequestGrant) {
        guard !isOver else { return }
        exchange.adopt(grant)
        guard exchange.callerEnding == .reset else { return pump() }
        reportEvents()
        worker.revoke(origin)
        abort()
    }

    // MARK: Bytes

    private func ready(_ side: Side, _ happened: UInt32) {
        guard !isOver else { return }
        if happened & SocketEvents.failed != 0, Socket.hasFailed(side.socket) { return fail(side, error: 0) }
        if happened & SocketEvents.output != 0 { side.isAwaitingRoom = false }
        if happened & ~SocketEvents.output != 0 { side.hasInput = true }
        if happened & (SocketEvents.ended | SocketEvents.urgent) != 0 { side.readsUntilEmpty = true }
        pump()
    }

    private func pump() {
        flush()
        var rounds: Int = SocketEvents.turnBytes / Limits.httpReadBytes
        while mayRead(program) || mayRead(caller) {
            // A busy connection yields to the others.
            guard rounds > 0 else {
                return events.watchAgain((mayRead(program) ? program : caller).socket, room: true)
            }
            rounds -= 1
            if mayRead(program) { read(program) }
            if mayRead(caller) { read(caller) }
            flush()
        }
        setHeadTimer()
    }

    private func mayRead(_ side: Side) -> Bool {
        side.hasInput && !side.hasReceivedEnd && !isOver
            && (side === caller ? exchange.wantsCallerInput : exchange.wantsProgramInput)
    }

    private func read(_ side: Side) {
        let room: UnsafeMutableRawBufferPointer = events.scratch
        let count: Int = recv(side.socket, room.baseAddress, Limits.httpReadBytes, Int32(MSG_DONTWAIT))
        if count > 0 {
            events.noteRead(count)
            if count < Limits.httpReadBytes, !side.readsUntilEmpty { side.hasInput = false }
            guard exchange.isClosed else {
                return receive(UnsafeRawBufferPointer(rebasing: room[..<count]), from: side)
            }
            let now: MonotonicTime = .current()
            discardsUntil = discardsUntil ?? now + Self.lingerTimeout
            if let discardsUntil, now > discardsUntil { reset(caller, hasEnd: true) }
        } else if count == 0 {
            receiveEnd(from: side)
        } else if errno == EAGAIN {
            side.hasInput = false
            side.readsUntilEmpty = false
        } else if errno != EINTR {
            fail(side, error: errno)
        }
    }

    private func receive(_ bytes: UnsafeRawBufferPointer, from side: Side) {
        if side === caller {
            exchange.receiveFromCaller(bytes, at: .current())
        } else {
            exchange.receiveFromProgram(bytes, at: .current())
        }
    }

    private func receiveEnd(from side: Side) {
        side.hasReceivedEnd = true
        if side === caller { exchange.callerEnded() } else { exchange.programEnded() }
    }

    private func flush() {
        guard !isOver else { return }
        reportEvents()
        if exchange.callerEnding == .reset { return reset(caller, hasEnd: false) }
        if exchange.programEnding == .reset { close(program, isReset: true) }
        if let error = send(&exchange.toProgram, to: program, isLast: exchange.programEnding != nil) {
            return fail(program, error: error)
        }
        if let error = send(&exchange.toCaller, to: caller, isLast: exchange.callerEnding != nil) {
            return fail(caller, error: error)
        }
        guard caller.hasSentEnd, caller.hasReceivedEnd, program.hasSentEnd, program.hasReceivedEnd else {
            return
        }
        stop(isReset: false)
        worker.remove(self)
    }

    /// Returns the errno if the socket has failed.
    private func send(_ output: inout ByteBuffer, to side: Side, isLast: Bool) -> Int32? {
        guard !side.isAwaitingRoom, !side.hasSentEnd else { return nil }
        while output.readableBytes > 0 {
            let sent: Int = output.withUnsafeReadableBytes {
                Glibc.send(side.socket, $0.baseAddress, $0.count, SocketEvents.sendFlags(isLast: isLast))
            }
            if sent == output.readableBytes {
                // An idle connection keeps only a small buffer.
                if output.capacity > 4_096 { output = ByteBuffer() } else { output.clear() }
            } else if sent >= 0 {
                output.moveReaderIndex(forwardBy: sent)
            } else if errno != EINTR {
                side.isAwaitingRoom = true
                return errno == EAGAIN ? nil : errno
            }
        }
        if isLast {
            side.hasSentEnd = true
            Socket.finish(side.socket)
        }
        return nil
    }

    private func reportEvents() {
        guard !exchange.events.isEmpty else { return }
        for event in exchange.events { worker.handle(event, from: origin) }
        exchange.events.removeAll(keepingCapacity: exchange.events.capacity <= 8)
    }

    /// The program's own timeout can't protect it from a slow client, because it sees nothing of an incomplete head.
    private func setHeadTimer() {
        guard let start = exchange.headStartedAt, !isHeadTimerSet, !isOver else { return }
        isHeadTimerSet = true
        events.later(after: start + Limits.requestHeadTimeout - MonotonicTime.current()) { [weak self] in
            guard let self, !isOver else { return }
            isHeadTimerSet = false
            exchange.expireHead(at: .current())
            pump()
        }
    }

    // MARK: The end

    /// - Parameter error: the errno that was taken from the socket, or 0.
    private func fail(_ side: Side, error: Int32) {
        if !side.hasReceivedEnd {
            let rest: (bytes: [UInt8], hasEnd: Bool) = Socket.readRemainder(of: side.socket, after: error)
            rest.bytes.withUnsafeBytes { receive($0, from: side) }
            if rest.hasEnd { receiveEnd(from: side) }
        }
        let ending: HTTPExchange.Ending? = side === caller ? exchange.programEnding : exchange.callerEnding
        reset(side === caller ? program : caller, hasEnd: ending == .finish)
    }

    /// Resets one side after its remaining output, and the other side immediately.
    private func reset(_ side: Side, hasEnd: Bool) {
        guard side.socket >= 0 else { return abort() }
        let output: ByteBuffer = side === caller ? exchange.toCaller : exchange.toProgram
        let remainder = ClosingSocket.Remainder(
            bytes: output.readableBytes > 0 ? [output] : [], hasEnd: hasEnd, isReset: true)
        let socket = ClosingSocket(side.socket, remainder, isFinished: side.hasSentEnd, events: events)
        events.unwatch(side.socket)
        side.socket = -1
        stop(isReset: true)
        closing = socket
        socket.completion = { [weak self] _ in self?.abort() }
        socket.start()
    }

    /// Resets both sides immediately.
    func abort() {
        closing.take()?.abort()
        stop(isReset: true)
        worker.remove(self)
    }

    private func stop(isReset: Bool) {
        isOver = true
        exchange.abandonResponse()
        reportEvents()
        close(caller, isReset: isReset)
        close(program, isReset: isReset)
    }

    private func close(_ side: Side, isReset: Bool) {
        guard side.socket >= 0 else { return }
        events.forget(side.socket)
        if isReset { Socket.abort(side.socket) } else { Glibc.close(side.socket) }
        side.socket = -1
        (side.hasReceivedEnd, side.hasSentEnd) = (true, true)
    }
}
