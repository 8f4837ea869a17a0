// The workload's connections to its state: a thread and an epoll of their own.
//
// Theory of operation
//
//   One thread owns the keyspace, the replicated store and the log, alone and without a lock. It reads the sidecar's
//   channel itself. The disk's outcomes come as closures through an inbox; a byte in a pipe wakes the thread where it
//   sleeps.
//
//   One turn: wait; take what has come; read each readable connection once; let the owner end its turn,
//   which is where replies are released; write. While every reply waits for the disk the thread waits for it
//   too: so those who ask meanwhile share one turn, and the next sync.
//
//   Many clients send thousands of requests before they read the first reply. So replies pile up here, up to a
//   part of the workload's `memory` for all connections together. From there on a connection's requests wait
//   to be run, and go on to be read, since they are shorter mostly. Where even they are too many, neither end
//   moves any more: after a while that connection is closed, and the log says why.

import CLinuxShims
import Glibc
import Identity
import Primitives
import ReplicatedState
import SystemIO
import Transport

/// The server of the loop's connections. All calls come on the loop's thread.
protocol StateLoopOwner: AnyObject {
    /// The sidecar's channel has something to read.
    func readSidecar()
    /// Nil refuses the connection.
    func accepted(from address: String, to local: String) -> ClientID?
    func received(_ bytes: UnsafeRawBufferPointer, from client: ClientID)
    /// The client doesn't take what was written to it, or takes it again.
    func paused(_ client: ClientID, _ isPaused: Bool)
    func wantsInput(from client: ClientID) -> Bool
    /// The client is gone; nothing can be written to it any more.
    func closed(_ client: ClientID)
    /// Everything that was there has been handed over.
    func turnEnded()
    /// Does the turn's deferred work, now that all has been written. True: another turn follows from it.
    func finishTurn() -> Bool
    /// The connections needn't be read before something else has come.
    var readsLater: Bool { get }
    /// Whether posted work that isn't urgent is to be handled at once all the same.
    var wantsOutcomes: Bool { get }
    /// When `turnEnded` wants to be called at the latest.
    func nextDeadline() -> MonotonicTime?
    /// The workload's `memory`, in bytes.
    var memory: Int { get }
    /// The loop closes a client that didn't ask for that.
    func givenUp(_ client: ClientID, because reason: String)
}

/// `@unchecked Sendable`: the inbox is touched under `lock` only, everything else on the thread.
final class StateLoop: @unchecked Sendable {
    private let lock = ThreadLock()
    private var inbox: [() -> Void] = []
    private var isAsleep = false
    /// Only urgent work wakes the thread.
    private var isPatient = false

    private let epoll: Int32
    /// Reading end, writing end.
    private let pipe: (Int32, Int32)
    private var owner: (any StateLoopOwner)?
    /// Indexed by descriptor, since the kernel always gives the lowest that is free.
    private var connections: [Connection?] = []
    private var clients: [ClientID: Connection] = [:]
    private var listeners: Set<Int32> = []
    /// Connections that came while a script ran, and that the owner doesn't know yet.
    private var early: [(socket: Int32, address: String)] = []
    private var touched: [Connection] = []
    /// Connections that aren't read for now.
    private var halted: [Connection] = []
    /// Bytes that wait for clients to take them, all together.
    private var unsent = 0
    private var nextCheck = MonotonicTime(nanoseconds: 0)
    private let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: StateLoop.readBytes, alignment: 16)

    private final class Connection {
        let descriptor: Int32
        let client: ClientID
        var output = OutputQueue()
        /// When the client last took some of what waited for it.
        var lastTaken = MonotonicTime(nanoseconds: 0)
        var events: UInt32
        var isTouched = false
        var isHalted = false
        var isDropped = false
        var isPaused = false
        /// Closes when everything is written.
        var isEnding = false

        init(descriptor: Int32, client: ClientID, events: UInt32) {
            self.descriptor = descriptor
            self.client = client
            self.events = events
        }

        var isRead: Bool { events & UInt32(MESH_READY_IN) != 0 }
    }

    static let readBytes = 64 << 10
    /// The longest delays in milliseconds: of work that isn't urgent, and of reading the connections.
    private static let timeoutMaximum: Int32 = 1
    private static let readingLaterMaximum: Int32 = 10
    /// Requested though the kernel reports them anyway: an empty mask would take a connection out of the epoll.
    private static let alwaysReported = UInt32(MESH_READY_ERR | MESH_READY_HUP)

    /// The address that clients have dialled.
    private let local: String
    private let sidecar: Int32
    /// Higher descriptors are left to the state's files.
    private let clientDescriptors: Int

    /// - Parameter descriptors: how many the process may have.
    init(local: String, sidecar: Int32, descriptors: Int) throws(SystemError) {
        self.local = local
        self.sidecar = sidecar
        clientDescriptors = descriptors - 64
        var ends: [Int32] = [-1, -1]
        epoll = mesh_epoll_create()
        guard epoll >= 0 else { throw SystemError("epoll_create1") }
        guard mesh_pipe(&ends) == 0 else {
            let failure = SystemError("pipe2")
            close(epoll)
            throw failure
        }
        pipe = (ends[0], ends[1])
        for other in [pipe.0, sidecar] { _ = mesh_epoll_want(epoll, other, UInt32(MESH_READY_IN), 0) }
    }

    /// - Parameter makeOwner: called on the new thread.
    func start(_ makeOwner: @escaping @Sendable (StateLoop) -> any StateLoopOwner) throws(SystemError) {
        try startThread(named: "mesh-state", stackBytes: 1 << 20) {
            self.owner = makeOwner(self)
            self.run()
        }
    }

    // MARK: From any thread

    /// Runs `work` on the loop's thread, in order.
    ///
    /// - Parameter isUrgent: false: it may wait for the thread's next turn, unless the owner wants it.
    func post(isUrgent: Bool = true, _ work: @escaping @Sendable () -> Void) {
        lock.lock()
        inbox.append(work)
        let mustWake = isAsleep && (isUrgent || !isPatient)
        if mustWake { isAsleep = false }
        lock.unlock()
        if mustWake { _ = Glibc.write(pipe.1, [0], 1) }
    }

    // MARK: On the thread

    /// Accepts connections of a listening, non-blocking socket, which belongs to the loop from here on.
    func listen(_ socket: Int32) {
        listeners.insert(socket)
        _ = mesh_epoll_want(epoll, socket, UInt32(MESH_READY_IN), 0)
    }

    /// Serves a connected, non-blocking socket, which belongs to the loop from here on.
    func adopt(_ socket: Int32, from address: String) {
        guard socket < clientDescriptors, let client = owner?.accepted(from: address, to: local) else {
            _ = "-ERR max number of clients reached\r\n".withCString {
                send(socket, $0, strlen($0), Int32(MSG_NOSIGNAL))
            }
            close(socket)
            return
        }
        let isRead = owner?.wantsInput(from: client) ?? false
        let connection = Connection(
            descriptor: socket, client: client,
            events: StateLoop.alwaysReported | (isRead ? UInt32(MESH_READY_IN) : 0))
        while connections.count <= Int(socket) { connections.append(nil) }
        connections[Int(socket)] = connection
        clients[client] = connection
        if mesh_epoll_want(epoll, socket, connection.events, 0) != 0 { return drop(connection) }
        if !isRead { halt(connection) }
    }

    /// As `adopt`, once the owner's present call has returned.
    func adoptLater(_ socket: Int32, from address: String) {
        if early.isEmpty { post { self.adoptEarly() } }
        early.append((socket, address))
    }

    private func adoptEarly() {
        let all: [(socket: Int32, address: String)] = early
        early = []
        for (socket, address) in all { adopt(socket, from: address) }
    }

    /// The sockets of new connections, and of the quiet clients that have been sent all their replies. It doesn't call the owner.
    func quietSockets(_ isQuiet: (ClientID) -> Bool) -> [Int32] {
        for listener in listeners {
            while clients.count + early.count < clientDescriptors - 64,
                let (socket, source) = Socket.accept(from: listener)
            {
                Socket.set(.noDelay, on: socket)
                adoptLater(socket, from: source?.description ?? "")
            }
        }
        return early.map(\.socket)
            + clients.values.filter { $0.output.isEmpty && isQuiet($0.client) }.map(\.descriptor)
    }

    /// Sends after everything that was written before; a client that is gone loses it.
    func write(_ bytes: UnsafeRawBufferPointer, to client: ClientID) {
        guard let connection = clients[client] else { return }
        if connection.output.isEmpty { connection.lastTaken = MonotonicTime(nanoseconds: 0) }
        connection.output.append(bytes)
        unsent += bytes.count
        touch(connection)
    }

    /// Asks again of every connection whether it is to be read.
    func resumeReading() { for connection in clients.values { want(connection) } }

    /// Closes once what was written before is sent.
    func end(_ client: ClientID) {
        guard let connection = clients[client] else { return }
        connection.isEnding = true
        touch(connection)
    }

    private func touch(_ connection: Connection) {
        guard !connection.isTouched else { return }
        connection.isTouched = true
        touched.append(connection)
    }

    private func run() {
        var ready = [mesh_readiness](repeating: mesh_readiness(), count: 128)
        while true {
            var timeout = fallAsleep()
            if timeout != 0, owner?.readsLater == true {
                awaitPost(timeout)
                timeout = 0
            }
            let count = mesh_epoll_ready(epoll, &ready, 128, timeout)
            takeInbox()
            let found = ready.prefix(Int(max(0, count)))
            // Replicas first, however many clients are ready.
            if count == 128 || found.contains(where: { $0.descriptor == sidecar }) { owner?.readSidecar() }
            for readiness in found { handle(readiness) }
            owner?.turnEnded()
            flush()
            while owner?.finishTurn() == true {
                owner?.turnEnded()
                flush()
            }
            if !halted.isEmpty { readAgain() }
            if unsent > Limits.stateOutputPause { giveUpOnStalled() }
        }
    }

    private func takeInbox() {
        lock.lock()
        var work: [() -> Void] = []
        swap(&work, &inbox)
        isAsleep = false
        lock.unlock()
        for item in work { item() }
    }

    /// From here on `post` wakes the thread.
    ///
    /// - Returns: Milliseconds that it may sleep; -1: no limit; 0: something is in the inbox.
    private func fallAsleep() -> Int32 {
        let timeout = timeout()
        let wantsAll = owner?.wantsOutcomes ?? true
        lock.lock()
        defer { lock.unlock() }
        guard inbox.isEmpty else { return 0 }
        isAsleep = true
        isPatient = !wantsAll
        return wantsAll ? timeout : StateLoop.atMost(StateLoop.timeoutMaximum, timeout)
    }

    /// Milliseconds until the owner wants a turn; rounded up, so that it doesn't come too early.
    private func timeout() -> Int32 {
        // Somebody may have stopped reading.
        let most = unsent > Limits.stateOutputPause ? Int32(Limits.stateStallLook.milliseconds) : -1
        guard let deadline = owner?.nextDeadline() else { return most }
        let left = deadline - MonotonicTime.current()
        let timeout = Int32(clamping: (left.nanoseconds + 999_999) / 1_000_000)
        return most < 0 ? timeout : min(most, timeout)
    }

    private static func atMost(_ maximum: Int32, _ timeout: Int32) -> Int32 {
        timeout < 0 ? maximum : min(maximum, timeout)
    }

    private func awaitPost(_ timeout: Int32) {
        var waking = [pipe.0, sidecar].map(Poll.Source.input)
        Poll.wait(for: &waking, milliseconds: Int(StateLoop.atMost(StateLoop.readingLaterMaximum, timeout)))
    }

    private func handle(_ readiness: mesh_readiness) {
        let descriptor = readiness.descriptor
        if descriptor == pipe.0 {
            _ = Glibc.read(descriptor, buffer.baseAddress!, 64)
        } else if Int(descriptor) < connections.count, let connection = connections[Int(descriptor)] {
            if readiness.events & UInt32(MESH_READY_OUT) != 0 { touch(connection) }
            if connection.isRead {
                if readiness.events != UInt32(MESH_READY_OUT) { read(connection) }
            } else if readiness.events & StateLoop.alwaysReported != 0 {
                // The client is gone, with answers unread or before its first request could be read.
                drop(connection)
            }
        } else if listeners.contains(descriptor) {
            accept(descriptor)
        }
    }

    private func accept(_ listener: Int32) {
        while let (socket, source) = Socket.accept(from: listener) {
            Socket.set(.noDelay, on: socket)
            adopt(socket, from: source?.description ?? "")
        }
    }

    private func read(_ connection: Connection) {
        // Most clients send nothing before their answer, so the epoll is only changed for those that do.
        guard owner?.wantsInput(from: connection.client) == true else { return want(connection) }
        let count = Glibc.read(connection.descriptor, buffer.baseAddress!, buffer.count)
        if count > 0 {
            owner?.received(UnsafeRawBufferPointer(rebasing: buffer[..<count]), from: connection.client)
        } else if count == 0 || (errno != EAGAIN && errno != EINTR) {
            drop(connection)
        }
    }

    private func flush() {
        let batch = touched
        touched.removeAll(keepingCapacity: true)
        for connection in batch {
            connection.isTouched = false
            if !connection.isDropped { write(connection) }
        }
    }

    private func write(_ connection: Connection) {
        let before = connection.output.count
        while !connection.output.isEmpty {
            let sent = connection.output.send {
                Glibc.send(connection.descriptor, $0.baseAddress!, $0.count, Int32(MSG_NOSIGNAL))
            }
            if sent > 0 { continue }
            if errno == EAGAIN { break }
            if errno != EINTR { return drop(connection, unsent: before) }
        }
        let pending = connection.output.count
        unsent -= before - pending
        if pending == 0, connection.isEnding { return drop(connection) }
        if pending > 0, pending < before || connection.lastTaken.nanoseconds == 0 {
            connection.lastTaken = MonotonicTime.current()
        }
        let isSlow = pending > Limits.stateOutputPause && unsent > memory / Limits.stateOutputPart
        if isSlow != connection.isPaused {
            connection.isPaused = isSlow
            owner?.paused(connection.client, isSlow)
        }
        want(connection)
    }

    private var memory: Int { owner?.memory ?? 0 }

    private func want(_ connection: Connection) {
        let reads = owner?.wantsInput(from: connection.client) ?? false
        let wanted =
            StateLoop.alwaysReported
            | (reads ? UInt32(MESH_READY_IN) : 0)
            | (connection.output.isEmpty ? 0 : UInt32(MESH_READY_OUT))
        guard wanted != connection.events else { return }
        connection.events = wanted
        _ = mesh_epoll_want(epoll, connection.descriptor, wanted, 1)
        if !reads { halt(connection) }
    }

    private func halt(_ connection: Connection) {
        guard !connection.isHalted else { return }
        connection.isHalted = true
        halted.append(connection)
    }

    /// Checks the halted connections again: their requests may have been run in this turn, without an answer yet.
    private func readAgain() {
        for connection in halted where !connection.isDropped { want(connection) }
        halted.removeAll { connection in
            if !connection.isDropped, !connection.isRead { return false }
            connection.isHalted = false
            return true
        }
    }

    /// Closes clients that don't read their replies, if that stalls them or ties up the memory that all share.
    private func giveUpOnStalled() {
        let now = MonotonicTime.current()
        guard now >= nextCheck else { return }
        nextCheck = now + Limits.stateStallLook
        let late = clients.values.filter { !$0.output.isEmpty }.sorted { $0.lastTaken < $1.lastTaken }
        for connection in late {
            let idle = now - connection.lastTaken
            let waiting = "\(connection.output.count) bytes of replies are queued"
            if unsent > memory, idle >= Limits.stateStallLook {
                owner?.givenUp(
                    connection.client, because: "\(waiting), and the total for all clients exceeds `memory`")
                drop(connection)
            } else if !connection.isRead, idle >= Limits.stateStallTimeout {
                owner?.givenUp(
                    connection.client,
                    because:
                        "\(waiting), and none was read for \(idle.seconds) s; read replies while "
                        + "sending, or raise `memory`")
                drop(connection)
            }
        }
    }

    /// - Parameter waited: the connection's share of `unsent`, if that differs from its queue's count.
    private func drop(_ connection: Connection, unsent waited: Int? = nil) {
        unsent -= waited ?? connection.output.count
        connection.output = OutputQueue()
        connection.isDropped = true
        connections[Int(connection.descriptor)] = nil
        clients[connection.client] = nil
        close(connection.descriptor)
        owner?.closed(connection.client)
    }
}

extension Limits {
    /// A client's requests wait while more replies than this are unread, and those of all clients together are
    /// more than this part of `memory`.
    static let stateOutputPause = 1 << 20
    static let stateOutputPart = 4
    /// Bytes of one piece of output, unless a single reply is longer.
    static let stateOutputPiece = 1 << 20
    /// How often the loop looks for clients that don't read.
    static let stateStallLook = MonotonicTime.Duration.seconds(1)
    /// A client that reads no replies, while its requests aren't read either, is closed after this.
    static let stateStallTimeout = MonotonicTime.Duration.seconds(30)
}
