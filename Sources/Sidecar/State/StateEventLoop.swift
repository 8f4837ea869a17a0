// The event loop that serves the workload's connections to its state store, with a dedicated thread and epoll instance.
//
// Theory of operation
//
// A single thread exclusively owns the keyspace, the replicated store and the log, so they need no lock. That thread also reads
// the sidecar's channel. Disk results arrive as closures in an inbox, and a byte in a pipe wakes the thread if it is asleep.
//
// Each iteration (turn) waits, runs the inbox, reads each readable connection once, lets the `StateEventLoopDelegate` end the turn and
// release replies, and then writes. While all replies are waiting for the disk, the thread waits too, so that requests arriving
// meanwhile share one turn and the next disk sync.
//
// Many clients send thousands of requests before reading the first reply. So replies are buffered here, up to a fraction of the
// workload's `memory` across all connections. Beyond that limit, a connection's requests aren't executed. They are still read,
// since requests are usually shorter than replies. If the buffered requests exceed their limit too, neither end can make
// progress. The connection is then closed after a timeout, and the reason is logged.

import CLinuxShims
import Glibc
import Identity
import Primitives
import ReplicatedState
import SystemIO
import Transport

/// The server that handles a `StateEventLoop`'s connections. All methods are called on the loop's thread.
protocol StateEventLoopDelegate: AnyObject {
    /// Called when the channel to the sidecar is readable.
    func readSidecarRequests()
    /// Registers a new connection and returns its ID, or returns nil to refuse it.
    func acceptClient(from address: String, to local: String) -> ClientID?
    func handleInput(_ bytes: UnsafeRawBufferPointer, from client: ClientID)
    /// Called when a client's unread replies start to exceed the limits (`Limits.stateOutputPause`), and when they no longer do.
    func setClientPaused(_ client: ClientID, _ isPaused: Bool)
    func wantsInput(from client: ClientID) -> Bool
    /// Called after a client's connection has been closed, by either side. Nothing more can be written to it.
    func handleClientDisconnected(_ client: ClientID)
    /// Called at the end of each loop iteration, after that iteration's input has been delivered.
    func handleLoopIterationEnd()
    /// Performs work that was deferred until this iteration's replies were written. Returns true if `handleLoopIterationEnd` must be called again.
    func runWorkDeferredUntilRepliesSent() -> Bool
    /// Whether the loop may postpone reading from clients until another thread calls `post`, or the sidecar sends a message.
    var canDeferReads: Bool { get }
    /// Whether non-urgent posted work should also wake the loop immediately.
    var wantsImmediateWakeup: Bool { get }
    /// Returns the latest time at which `handleLoopIterationEnd` must be called, or nil if there is no deadline.
    func nextDeadline() -> MonotonicTime?
    /// The state store's `memory` limit, in bytes.
    var memory: Int { get }
    /// Called just before the loop disconnects a client that isn't reading its replies.
    func willDisconnect(_ client: ClientID, because reason: String)
}

/// `@unchecked Sendable`: the inbox is accessed only under `lock`, and all other state only on the loop's thread.
final class StateEventLoop: @unchecked Sendable {
    private let lock = ThreadLock()
    private var inbox: [() -> Void] = []
    private var isAsleep = false
    /// Whether the loop's thread keeps sleeping when `post` queues work that isn't urgent.
    private var isPatient = false

    private let epoll: Int32
    /// The read and write ends of the pipe that wakes the thread.
    private let pipe: (Int32, Int32)
    private var owner: (any StateEventLoopDelegate)?
    /// The connections, indexed by descriptor. The array stays dense because the kernel assigns the lowest free number.
    private var connections: [Connection?] = []
    private var clients: [ClientID: Connection] = [:]
    private var listeners: Set<Int32> = []
    /// The connections that were accepted while a Redis script was running. The loop's delegate doesn't know of them yet.
    private var early: [(socket: Int32, address: String)] = []
    private var touched: [Connection] = []
    /// The connections from which reading is currently paused.
    private var halted: [Connection] = []
    /// The total number of reply bytes queued for all clients.
    private var unsent = 0
    private var nextCheck = MonotonicTime(nanoseconds: 0)
    private let buffer = UnsafeMutableRawBufferPointer.allocate(
        byteCount: StateEventLoop.readBytes, alignment: 16)

    private final class Connection {
        let descriptor: Int32
        let client: ClientID
        var output = ChunkedSendQueue()
        /// When the client last read some of its queued replies, or when those replies began to wait for it.
        var lastTaken = MonotonicTime(nanoseconds: 0)
        var events: UInt32
        var isTouched = false
        var isHalted = false
        var isDropped = false
        var isPaused = false
        /// Whether to close the connection once all output has been written.
        var isEnding = false

        init(descriptor: Int32, client: ClientID, events: UInt32) {
            self.descriptor = descriptor
            self.client = client
            self.events = events
        }

        var isRead: Bool { events & UInt32(MESH_READY_IN) != 0 }
    }

    static let readBytes = 64 << 10
    /// Limits on the loop's delays, in milliseconds. Non-urgent work from `post` waits at most `timeoutMaximum`. Reading from
    /// clients is postponed by at most `readingLaterMaximum`.
    private static let timeoutMaximum: Int32 = 1
    private static let readingLaterMaximum: Int32 = 10
    /// The error and hang-up events, which epoll reports even if they aren't requested. The loop requests them anyway, because an
    /// empty event mask would unregister a connection.
    private static let alwaysReported = UInt32(MESH_READY_ERR | MESH_READY_HUP)

    /// The address to which clients connect.
    private let local: String
    private let sidecar: Int32
    /// The upper bound for client descriptors. Higher ones are reserved for the state store's files.
    private let clientDescriptors: Int

    /// Creates the loop. `descriptors` is the process's limit on open files.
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

    /// Starts the loop's thread. `makeOwner` is called on that thread.
    func start(_ makeOwner: @escaping @Sendable (StateEventLoop) -> any StateEventLoopDelegate)
        throws(SystemError)
    {
        try startThread(named: "mesh-state", stackBytes: 1 << 20) {
            self.owner = makeOwner(self)
            self.run()
        }
    }

    // MARK: Callable from any thread

    /// Runs `work` on the loop's thread, in the order posted.
    ///
    /// - Parameter isUrgent: if false, the work may wait for the next iteration, unless the owner's `wantsImmediateWakeup` is true.
    func post(isUrgent: Bool = true, _ work: @escaping @Sendable () -> Void) {
        lock.lock()
        inbox.append(work)
        let mustWake = isAsleep && (isUrgent || !isPatient)
        if mustWake { isAsleep = false }
        lock.unlock()
        if mustWake { _ = Glibc.write(pipe.1, [0], 1) }
    }

    // MARK: Confined to the loop's thread

    /// Starts accepting connections on a non-blocking listening socket, and takes ownership of it.
    func listen(_ socket: Int32) {
        listeners.insert(socket)
        _ = mesh_epoll_want(epoll, socket, UInt32(MESH_READY_IN), 0)
    }

    /// Starts serving a connected, non-blocking socket, and takes ownership of it.
    func addConnection(_ socket: Int32, from address: String) {
        guard socket < clientDescriptors, let client = owner?.acceptClient(from: address, to: local) else {
            _ = "-ERR max number of clients reached\r\n".withCString {
                send(socket, $0, strlen($0), Int32(MSG_NOSIGNAL))
            }
            close(socket)
            return
        }
        let isRead = owner?.wantsInput(from: client) ?? false
        let connection = Connection(
            descriptor: socket, client: client,
            events: StateEventLoop.alwaysReported | (isRead ? UInt32(MESH_READY_IN) : 0))
        while connections.count <= Int(socket) { connections.append(nil) }
        connections[Int(socket)] = connection
        clients[client] = connection
        if mesh_epoll_want(epoll, socket, connection.events, 0) != 0 { return closeConnection(connection) }
        if !isRead { markReadPaused(connection) }
    }

    /// Queues a connection, and posts a later call of `addConnection` for it. Use this while a Redis script is running.
    func deferAddingConnection(_ socket: Int32, from address: String) {
        if early.isEmpty { post { self.addDeferredConnections() } }
        early.append((socket, address))
    }

    private func addDeferredConnections() {
        let all: [(socket: Int32, address: String)] = early
        early = []
        for (socket, address) in all { addConnection(socket, from: address) }
    }

    /// Accepts pending connections. Returns the accepted sockets, plus the sockets of idle clients that have no queued replies.
    /// Doesn't call the `StateEventLoopDelegate`, so this method is safe while a Redis script runs.
    func acceptPendingAndListIdleSockets(isIdle isQuiet: (ClientID) -> Bool) -> [Int32] {
        for listener in listeners {
            while clients.count + early.count < clientDescriptors - 64,
                let (socket, source) = Socket.accept(from: listener)
            {
                Socket.set(.noDelay, on: socket)
                deferAddingConnection(socket, from: source?.description ?? "")
            }
        }
        return early.map(\.socket)
            + clients.values.filter { $0.output.isEmpty && isQuiet($0.client) }.map(\.descriptor)
    }

    /// Queues `bytes` for `client`, after any earlier output. Does nothing if the client has disconnected.
    func write(_ bytes: UnsafeRawBufferPointer, to client: ClientID) {
        guard let connection = clients[client] else { return }
        if connection.output.isEmpty { connection.lastTaken = MonotonicTime(nanoseconds: 0) }
        connection.output.append(bytes)
        unsent += bytes.count
        scheduleWrite(connection)
    }

    /// Asks the loop's delegate again, for each connection, whether to read from that connection.
    func resumeReading() { for connection in clients.values { updateEpollInterest(connection) } }

    /// Closes the client's connection once its queued output has been sent.
    func closeAfterFlush(_ client: ClientID) {
        guard let connection = clients[client] else { return }
        connection.isEnding = true
        scheduleWrite(connection)
    }

    private func scheduleWrite(_ connection: Connection) {
        guard !connection.isTouched else { return }
        connection.isTouched = true
        touched.append(connection)
    }

    private func run() {
        var ready = [mesh_readiness](repeating: mesh_readiness(), count: 128)
        while true {
            var timeout = markAsleepAndGetPollTimeout()
            if timeout != 0, owner?.canDeferReads == true {
                waitForPostedWork(timeout)
                timeout = 0
            }
            let count = mesh_epoll_ready(epoll, &ready, 128, timeout)
            runPostedWork()
            let found = ready.prefix(Int(max(0, count)))
            // Read the sidecar's channel before the clients, so that messages from other replicas are handled even if many
            // clients are ready.
            if count == 128 || found.contains(where: { $0.descriptor == sidecar }) {
                owner?.readSidecarRequests()
            }
            for readiness in found { handle(readiness) }
            owner?.handleLoopIterationEnd()
            flush()
            while owner?.runWorkDeferredUntilRepliesSent() == true {
                owner?.handleLoopIterationEnd()
                flush()
            }
            if !halted.isEmpty { resumePausedReadsIfWanted() }
            if unsent > Limits.stateOutputPause { disconnectStalledClients() }
        }
    }

    private func runPostedWork() {
        lock.lock()
        var work: [() -> Void] = []
        swap(&work, &inbox)
        isAsleep = false
        lock.unlock()
        for item in work { item() }
    }

    /// Marks the thread as asleep, so that `post` wakes it.
    ///
    /// - Returns: the poll timeout in milliseconds; -1 for no limit, or 0 if the inbox isn't empty.
    private func markAsleepAndGetPollTimeout() -> Int32 {
        let timeout = pollTimeoutMilliseconds()
        let wantsAll = owner?.wantsImmediateWakeup ?? true
        lock.lock()
        defer { lock.unlock() }
        guard inbox.isEmpty else { return 0 }
        isAsleep = true
        isPatient = !wantsAll
        return wantsAll
            ? timeout : StateEventLoop.pollTimeout(atMost: StateEventLoop.timeoutMaximum, requested: timeout)
    }

    /// Returns the milliseconds until the owner's next deadline, rounded up so that the loop doesn't wake too early.
    private func pollTimeoutMilliseconds() -> Int32 {
        // While many reply bytes are queued, wake periodically to detect clients that have stopped reading their replies.
        let most = unsent > Limits.stateOutputPause ? Int32(Limits.stateStallLook.milliseconds) : -1
        guard let deadline = owner?.nextDeadline() else { return most }
        let left = deadline - MonotonicTime.current()
        let timeout = Int32(clamping: (left.nanoseconds + 999_999) / 1_000_000)
        return most < 0 ? timeout : min(most, timeout)
    }

    private static func pollTimeout(atMost maximum: Int32, requested timeout: Int32) -> Int32 {
        timeout < 0 ? maximum : min(maximum, timeout)
    }

    private func waitForPostedWork(_ timeout: Int32) {
        var waking = [pipe.0, sidecar].map(Poll.Source.input)
        Poll.wait(
            for: &waking,
            milliseconds: Int(
                StateEventLoop.pollTimeout(atMost: StateEventLoop.readingLaterMaximum, requested: timeout)))
    }

    private func handle(_ readiness: mesh_readiness) {
        let descriptor = readiness.descriptor
        if descriptor == pipe.0 {
            _ = Glibc.read(descriptor, buffer.baseAddress!, 64)
        } else if Int(descriptor) < connections.count, let connection = connections[Int(descriptor)] {
            if readiness.events & UInt32(MESH_READY_OUT) != 0 { scheduleWrite(connection) }
            if connection.isRead {
                if readiness.events != UInt32(MESH_READY_OUT) { read(connection) }
            } else if readiness.events & StateEventLoop.alwaysReported != 0 {
                // The client has disconnected. Either it left replies unread, or the loop hadn't read its first request yet.
                closeConnection(connection)
            }
        } else if listeners.contains(descriptor) {
            accept(descriptor)
        }
    }

    private func accept(_ listener: Int32) {
        while let (socket, source) = Socket.accept(from: listener) {
            Socket.set(.noDelay, on: socket)
            addConnection(socket, from: source?.description ?? "")
        }
    }

    private func read(_ connection: Connection) {
        // Stop polling a connection only once input arrives that the delegate isn't ready for. Stopping earlier would cost an
        // epoll call that is rarely needed, because most clients send nothing while they wait for a reply.
        guard owner?.wantsInput(from: connection.client) == true else {
            return updateEpollInterest(connection)
        }
        let count = Glibc.read(connection.descriptor, buffer.baseAddress!, buffer.count)
        if count > 0 {
            owner?.handleInput(UnsafeRawBufferPointer(rebasing: buffer[..<count]), from: connection.client)
        } else if count == 0 || (errno != EAGAIN && errno != EINTR) {
            closeConnection(connection)
        }
    }

    private func flush() {
        let batch = touched
        touched.removeAll(keepingCapacity: true)
        for connection in batch {
            connection.isTouched = false
            if !connection.isDropped { sendQueuedOutput(of: connection) }
        }
    }

    private func sendQueuedOutput(of connection: Connection) {
        let before = connection.output.count
        while !connection.output.isEmpty {
            let sent = connection.output.send {
                Glibc.send(connection.descriptor, $0.baseAddress!, $0.count, Int32(MSG_NOSIGNAL))
            }
            if sent > 0 { continue }
            if errno == EAGAIN { break }
            if errno != EINTR { return closeConnection(connection, unsentByteCount: before) }
        }
        let pending = connection.output.count
        unsent -= before - pending
        if pending == 0, connection.isEnding { return closeConnection(connection) }
        if pending > 0, pending < before || connection.lastTaken.nanoseconds == 0 {
            connection.lastTaken = MonotonicTime.current()
        }
        let isSlow = pending > Limits.stateOutputPause && unsent > memory / Limits.stateOutputPart
        if isSlow != connection.isPaused {
            connection.isPaused = isSlow
            owner?.setClientPaused(connection.client, isSlow)
        }
        updateEpollInterest(connection)
    }

    private var memory: Int { owner?.memory ?? 0 }

    private func updateEpollInterest(_ connection: Connection) {
        let reads = owner?.wantsInput(from: connection.client) ?? false
        let wanted =
            StateEventLoop.alwaysReported
            | (reads ? UInt32(MESH_READY_IN) : 0)
            | (connection.output.isEmpty ? 0 : UInt32(MESH_READY_OUT))
        guard wanted != connection.events else { return }
        connection.events = wanted
        _ = mesh_epoll_want(epoll, connection.descriptor, wanted, 1)
        if !reads { markReadPaused(connection) }
    }

    private func markReadPaused(_ connection: Connection) {
        guard !connection.isHalted else { return }
        connection.isHalted = true
        halted.append(connection)
    }

    /// Rechecks the connections whose reading is paused. Their requests may have been executed in this iteration without
    /// producing a reply yet.
    private func resumePausedReadsIfWanted() {
        for connection in halted where !connection.isDropped { updateEpollInterest(connection) }
        halted.removeAll { connection in
            if !connection.isDropped, !connection.isRead { return false }
            connection.isHalted = false
            return true
        }
    }

    /// Disconnects clients that don't read their replies, if the queued replies exceed the memory limit or the connection has
    /// been stalled for too long.
    private func disconnectStalledClients() {
        let now = MonotonicTime.current()
        guard now >= nextCheck else { return }
        nextCheck = now + Limits.stateStallLook
        let late = clients.values.filter { !$0.output.isEmpty }.sorted { $0.lastTaken < $1.lastTaken }
        for connection in late {
            let idle = now - connection.lastTaken
            let waiting = "\(connection.output.count) bytes of replies are queued"
            if unsent > memory, idle >= Limits.stateStallLook {
                owner?.willDisconnect(
                    connection.client, because: "\(waiting), and the total for all clients exceeds `memory`")
                closeConnection(connection)
            } else if !connection.isRead, idle >= Limits.stateStallTimeout {
                owner?.willDisconnect(
                    connection.client,
                    because:
                        "\(waiting), and none was read for \(idle.seconds) s; read replies while "
                        + "sending, or raise `memory`")
                closeConnection(connection)
            }
        }
    }

    /// Closes a connection and notifies the `StateEventLoopDelegate`.
    ///
    /// - Parameter waited: the number of bytes to subtract from the `unsent` total; nil for the size of the connection's queue.
    private func closeConnection(_ connection: Connection, unsentByteCount waited: Int? = nil) {
        unsent -= waited ?? connection.output.count
        connection.output = ChunkedSendQueue()
        connection.isDropped = true
        connections[Int(connection.descriptor)] = nil
        clients[connection.client] = nil
        close(connection.descriptor)
        owner?.handleClientDisconnected(connection.client)
    }
}

extension Limits {
    /// A client's requests are paused while two limits are both exceeded: this many bytes for the client's own unread replies,
    /// and `memory` divided by `stateOutputPart` for the unread replies of all clients.
    static let stateOutputPause = 1 << 20
    static let stateOutputPart = 4
    /// The maximum size of a chunk in a `ChunkedSendQueue`, unless a single `append` adds more bytes.
    static let stateOutputPiece = 1 << 20
    /// How often the state loop checks for clients that aren't reading their replies.
    static let stateStallLook = MonotonicTime.Duration.seconds(1)
    /// How long a client may go without reading replies, while its requests aren't being read either, before it is disconnected.
    static let stateStallTimeout = MonotonicTime.Duration.seconds(30)
}
