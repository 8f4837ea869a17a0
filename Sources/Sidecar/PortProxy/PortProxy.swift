// Forwards clients from outside the mesh to the workload, using a dedicated thread and epoll instance.
//
// Theory of operation
//
//       data:     client ──▶ socket of `publish` ──▶ rules ──▶ connection to the workload ──▶ bytes, both ways
//       control:  SidecarCore ──▶ PortProxyAdmissionRules ──▶ port proxy ──▶ OutsideClientEventReport ──▶ SidecarCore ──▶ records
//
//   The event loop carries the mesh's flows, which thousands of outside clients must not delay. So the port proxy authorizes
//   clients with rules that the core has precomputed, forwards the data itself, and reports to the core in batches. `epoch` is
//   the version of the rules. The thread checks it before forwarding data; if it has changed, the thread first adopts the new
//   rules and closes every connection that is no longer allowed.
//
//   A connection to a port that forwards to another workload is only accepted and authorized here. The event loop then carries it
//   as a flow.
//
//   A TCP connection's sockets are registered once, edge-triggered. So code that stops reading before such a socket is empty must
//   arrange to resume, either through `again` or when the other side becomes writable.

import CLinuxShims
import Glibc
import Identity
import Logging
import Primitives
import SidecarLogic
import SidecarProtocol
import Synchronization
import SystemIO
import Transport
import Workloads

/// `@unchecked Sendable`: shared state is atomic or protected by `lock`, and all other state is confined to the proxy's thread.
final class PortProxy: @unchecked Sendable {
    struct Listener {
        var descriptor: Int32
        var isStream: Bool
        var isOpen = false
        /// The index of the entry in `rules` that this listener serves, or nil if there is none.
        var entry: Int?
        /// The choice of source and destination address that last worked for connecting to the workload. `route` is used if the
        /// workload sees the client's real address, and `standInRoute` if the workload sees a substitute address.
        var route = PortProxyAddressingMode.client
        var standInRoute = PortProxyAddressingMode.standIn
        var hasBeenReached = false
        let load = PublishedPortConnectionCounter()
        /// Whether the port has reached its share of the connection limit, so that new clients wait in the listen backlog.
        var isFull = false
    }

    private let lock = ThreadLock()
    private var inbox: [() -> Void] = []
    private let epoch = Atomic<UInt64>(0)
    private let pipe: (Int32, Int32)
    private let tell: @Sendable ([OutsideClientEventReport], [CrossWorkloadClientConnection]) -> Void
    let log: @Sendable (String) -> Void
    let connectionsMaximum: Int

    // MARK: State confined to the proxy thread

    let epoll: Int32
    let sockets: NamespaceSocketThreads
    let isVeth: Bool
    /// Whether the program is mesh's HTTPS site server, which receives datagrams at `PortProxyAddress` and on its loopback.
    let servesSites: Bool
    /// The interface to the HTTP process, or nil if the workload has no HTTP port.
    let http: PortProxyHTTPInterface?
    /// The serial numbers of the connections that are no longer allowed. `resetRevokedConnections` resets those connections.
    var revoked: Set<UInt64> = []
    var rules = PortProxyAdmissionRules()
    private var seenEpoch: UInt64 = 0
    var listeners: [Listener] = []
    /// Whether accepting has stopped permanently, because the sidecar is being replaced or the program has exited.
    private var hasStopped = false
    let substitutes: SharedSubstituteAddressTable
    var reports: [OutsideClientEventReport] = []
    var arrivals: [CrossWorkloadClientConnection] = []
    /// Until this time, the proxy retries a connection that the workload's program refuses, because the program may still be
    /// starting. Retries at a port stop once a connection there has reached the program.
    var timeout = MonotonicTime(nanoseconds: .max)
    var byDescriptor: UnsafeMutablePointer<UnsafeMutablePointer<PortProxyConnection>?>
    let descriptorsMaximum: Int
    /// An upper bound on the descriptors in `byDescriptor`.
    var highestDescriptor = 0
    var spare: [UnsafeMutablePointer<PortProxyConnection>] = []
    var lastNumber: UInt64 = 0
    var again: [(UnsafeMutablePointer<PortProxyConnection>, UInt64, isFromClient: Bool)] = []
    /// The connections that are waiting for the program to start listening.
    var waiting: [(UnsafeMutablePointer<PortProxyConnection>, UInt64)] = []
    var awaitingHeader: [(UnsafeMutablePointer<PortProxyConnection>, UInt64)] = []
    var resets: [PendingConnectionReset] = []
    var nextFullWarning = MonotonicTime(nanoseconds: 0)
    /// The clients that were refused since the rules last changed. They are remembered so that each refusal is recorded only once.
    var refused: Set<IPAddress> = []
    lazy var datagrams = PortProxyUDPForwarder(self)
    let scratch = UnsafeMutableRawBufferPointer.allocate(byteCount: PortProxy.scratchBytes, alignment: 64)

    static let scratchBytes = 128 << 10
    /// The epoll event mask for a connection: EPOLLIN, EPOLLOUT, EPOLLRDHUP, EPOLLET and urgent data.
    static let both: UInt32 = 1 | 4 | 0x2000 | 1 << 31 | SocketEventDispatcher.urgent
    /// The epoll events that require reading until the socket is empty. After these events, a short read doesn't prove that the
    /// socket is drained.
    static let readsUntilEmpty: UInt32 = SocketEventDispatcher.ended | SocketEventDispatcher.urgent

    init(
        sockets: NamespaceSocketThreads, isVeth: Bool, servesSites: Bool = false,
        http: PortProxyHTTPInterface? = nil,
        substitutes: SharedSubstituteAddressTable,
        descriptorsMaximum: Int,
        log: @escaping @Sendable (String) -> Void,
        report: @escaping @Sendable ([OutsideClientEventReport], [CrossWorkloadClientConnection]) -> Void
    ) throws(SystemError) {
        var ends: [Int32] = [-1, -1]
        epoll = mesh_epoll_create()
        guard epoll >= 0, mesh_pipe(&ends) == 0 else { throw SystemError("epoll of published ports") }
        pipe = (ends[0], ends[1])
        self.sockets = sockets
        self.isVeth = isVeth
        self.servesSites = servesSites
        self.http = http
        self.substitutes = substitutes
        tell = report
        self.log = log
        self.descriptorsMaximum = descriptorsMaximum
        // Each connection uses two descriptors, and half of all descriptors are reserved for the mesh's flows.
        connectionsMaximum = min(Limits.portProxyConnectionsMaximum, max(64, descriptorsMaximum / 4))
        // Use calloc: zeroed memory reads as nil, and pages that are never written use no memory.
        byDescriptor = calloc(descriptorsMaximum, MemoryLayout<UnsafeRawPointer>.stride)
            .bindMemory(to: UnsafeMutablePointer<PortProxyConnection>?.self, capacity: descriptorsMaximum)
        _ = mesh_epoll_want(epoll, pipe.0, UInt32(MESH_READY_IN), 0)
        try startThread(named: "mesh-door", stackBytes: 512 << 10) { self.run() }
    }

    // MARK: Called from the event loop

    /// Applies `rules` to new and existing clients.
    ///
    /// - Parameters:
    ///   - sockets: one for each entry in `rules`, or -1 if it isn't open or the event loop serves it.
    ///   - unused: sockets that the port proxy should close.
    func applyRules(_ rules: PortProxyAdmissionRules, _ sockets: [Int32], closing unused: [Int32] = []) {
        epoch.add(1, ordering: .releasing)
        post { [self] in
            installRules(rules, sockets)
            for index in listeners.indices where unused.contains(listeners[index].descriptor) {
                listeners[index].descriptor = -1
            }
            for socket in unused { close(socket) }
        }
    }

    /// Stops accepting. New clients wait in the listen backlogs, and connected ones are unaffected.
    func stopAccepting() {
        post { [self] in
            hasStopped = true
            for index in listeners.indices where listeners[index].isOpen {
                listeners[index].isOpen = false
                listeners[index].isFull = false
                _ = mesh_epoll_want(epoll, listeners[index].descriptor, 0, 1)
            }
        }
    }

    func setStartupDeadline(timeout: MonotonicTime) { post { [self] in self.timeout = timeout } }

    /// Returns a report for each client that is currently connected to the local program.
    func connectedClientReports() -> [OutsideClientEventReport] {
        let reports: [OutsideClientEventReport]? = runSynchronously { [self] in
            var clients: [OutsideClientEventReport] = []
            forEachClientConnection { connection in
                guard connection.pointee.hasReachedProgram else { return }
                clients.append(makeReport(.opened, connection, now: MonotonicTime.current()))
            }
            return clients + datagrams.reports
        }
        return reports ?? []
    }

    /// Runs `work` on the proxy thread, and blocks until it has finished and its reports have been sent. Returns nil on timeout.
    func runSynchronously<Value>(_ work: @escaping () -> Value) -> Value? {
        let answer = BlockingResult<Value>()
        post { [self] in
            let value: Value = work()
            flushReportsToEventLoop()
            answer.fulfill(value)
        }
        return answer.wait()
    }

    /// A value that the proxy thread passes to another thread, which blocks until it arrives.
    private final class BlockingResult<Value>: @unchecked Sendable {
        private let lock = ThreadLock()
        private var value: Value?

        func fulfill(_ value: Value) {
            lock.withLock { self.value = value }
            lock.notify()
        }

        func wait() -> Value? {
            lock.lock()
            defer { lock.unlock() }
            while value == nil { if !lock.wait(atMost: .milliseconds(200)) { return nil } }
            return value
        }
    }

    func post(_ work: @escaping () -> Void) {
        lock.withLock { inbox.append(work) }
        _ = Glibc.write(pipe.1, [0], 1)
    }

    // MARK: The proxy thread's loop

    func run() {
        var ready = [mesh_readiness](repeating: mesh_readiness(), count: 256)
        while true {
            let count = mesh_epoll_ready(epoll, &ready, 256, pollTimeout)
            for index in 0..<Int(max(0, count)) {
                if epoch.load(ordering: .acquiring) != seenEpoch { runPostedWork() }
                handle(ready[index])
            }
            if epoch.load(ordering: .acquiring) != seenEpoch { runPostedWork() }
            runQueuedTransfersAndTimeouts()
            flushReportsToEventLoop()
        }
    }

    var pollTimeout: Int32 {
        if !again.isEmpty { return 0 }
        if !waiting.isEmpty || !resets.isEmpty || listeners.contains(where: \.isFull) { return 5 }
        return awaitingHeader.isEmpty && datagrams.isEmpty ? -1 : 1_000
    }

    func runPostedWork() {
        seenEpoch = epoch.load(ordering: .acquiring)
        var work: [() -> Void] = []
        lock.withLock { swap(&work, &inbox) }
        for item in work { item() }
        if !revoked.isEmpty { resetRevokedConnections() }
    }

    func handle(_ readiness: mesh_readiness) {
        let descriptor = readiness.descriptor
        if descriptor == pipe.0 {
            _ = Glibc.read(descriptor, scratch.baseAddress!, 64)
            return runPostedWork()
        }
        if let connection = byDescriptor[Int(descriptor)] {
            return handleSocketEvent(connection, descriptor, readiness.events)
        }
        if let index = listeners.firstIndex(where: { $0.descriptor == descriptor && $0.isOpen }) {
            if listeners[index].isStream {
                acceptClients(onListenerAt: index)
            } else {
                datagrams.receiveDatagrams(onListenerAt: index)
            }
        } else {
            datagrams.forwardReplies(descriptor, hasError: readiness.events & UInt32(MESH_READY_ERR) != 0)
        }
    }

    /// Calls `body` for each connection. `body` may close the connection.
    func forEachClientConnection(_ body: (UnsafeMutablePointer<PortProxyConnection>) -> Void) {
        for descriptor in 0..<highestDescriptor + 1 {
            guard let connection = byDescriptor[descriptor], Int(connection.pointee.client) == descriptor
            else { continue }
            body(connection)
        }
    }

    func flushReportsToEventLoop() {
        guard !reports.isEmpty || !arrivals.isEmpty else { return }
        tell(reports, arrivals)
        arrivals = []
        reports.removeAll(keepingCapacity: true)
    }

    // MARK: Rules

    func installRules(_ rules: PortProxyAdmissionRules, _ sockets: [Int32]) {
        self.rules = rules
        refused = []
        for index in listeners.indices { listeners[index].entry = nil }
        for (entry, socket) in sockets.enumerated() where socket >= 0 {
            if let index = listeners.firstIndex(where: { $0.descriptor == socket }) {
                listeners[index].entry = entry
            } else {
                let isStream = rules.entries[entry].publication.port.protocol == .tcp
                let listener = Listener(descriptor: socket, isStream: isStream, entry: entry)
                if let free = listeners.firstIndex(where: { $0.descriptor < 0 }) {
                    listeners[free] = listener
                } else {
                    listeners.append(listener)
                }
            }
        }
        for index in listeners.indices { setListenerEnabled(at: index, listeners[index].entry != nil) }
        forEachClientConnection { connection in
            let decision = accessDecision(for: connection)
            guard !decision.isAllowed else { return }
            http?.report(.cut(connection.pointee.number))
            reportAndClose(connection, decision.reason, isReset: true)
        }
        datagrams.reauthorizeClients()
    }

    /// Starts or stops a listener. A TCP port that is no longer published is shut down, so that the kernel refuses its connections.
    func setListenerEnabled(at index: Int, _ isWanted: Bool) {
        let socket = listeners[index]
        guard socket.isOpen != isWanted, !hasStopped else { return }
        listeners[index].isOpen = isWanted
        listeners[index].isFull = false
        if socket.isStream, isWanted {
            Socket.set(.urgentInline, on: socket.descriptor)
            _ = Socket.listen(socket.descriptor, backlog: 4_096)
        }
        if isWanted {
            _ = mesh_epoll_want(epoll, socket.descriptor, UInt32(MESH_READY_IN), 0)
        } else {
            _ = mesh_epoll_want(epoll, socket.descriptor, 0, 1)
            if socket.isStream { shutdown(socket.descriptor, Int32(SHUT_RDWR)) }
        }
    }

    func accessDecision(for connection: UnsafeMutablePointer<PortProxyConnection>) -> Decision {
        guard let entry = listeners[connection.pointee.listener].entry else { return .unpublished }
        // The client's real address is unknown until the PROXY protocol header arrives. Until then, check only whether the port
        // as a whole allows access.
        if connection.pointee.stage == .awaitingHeader { return rules.entries[entry].decision }
        return rules.clientAdmissionDecision(entryIndex: entry, client: connection.pointee.source.address)
    }

    /// Performs the work that no epoll event triggers: queued transfers, connection retries and timeouts.
    func runQueuedTransfersAndTimeouts() {
        let moves = again
        again.removeAll(keepingCapacity: true)
        for (connection, number, isFromClient) in moves where connection.pointee.number == number {
            connection.pointee[isQueued: isFromClient] = false
            _ = forwardInput(connection, isFromClient: isFromClient, readsUntilEmpty: true)
        }
        let dials = waiting
        waiting.removeAll(keepingCapacity: true)
        for (connection, number) in dials where connection.pointee.number == number {
            connectToWorkload(connection)
        }
        let now = MonotonicTime.current()
        if !awaitingHeader.isEmpty {
            awaitingHeader.removeAll { connection, number in
                guard connection.pointee.number == number, connection.pointee.stage == .awaitingHeader else {
                    return true
                }
                guard now - connection.pointee.since > .seconds(10) else { return false }
                queueReport(.refused(.idle), connection, rule: "accept-proxy: it said nothing for 10 s")
                closeWithoutReport(connection, isReset: true)
                return true
            }
        }
        if !resets.isEmpty { resetDrainedOrStalledConnections(at: now) }
        datagrams.expireIdleAssociations(at: now)
        resumeAccepting()
    }

    // MARK: Closing and reporting

    func reportAndClose(
        _ connection: UnsafeMutablePointer<PortProxyConnection>, _ reason: CloseReason, isReset: Bool
    ) {
        if connection.pointee.hasReachedProgram { queueReport(.closed(reason), connection) }
        closeWithoutReport(connection, isReset: isReset)
    }

    func closeWithoutReport(_ connection: UnsafeMutablePointer<PortProxyConnection>, isReset: Bool) {
        for socket in [connection.pointee.client, connection.pointee.workload] where socket >= 0 {
            byDescriptor[Int(socket)] = nil
            if isReset { Socket.abort(socket) } else { close(socket) }
        }
        connection.pointee.toClient.clear()
        connection.pointee.toWorkload.clear()
        connection.pointee.number = 0
        listeners[connection.pointee.listener].load.adjustCount(by: -1)
        spare.append(connection)
    }

    func queueReport(
        _ event: OutsideClientEventReport.Event, _ connection: UnsafeMutablePointer<PortProxyConnection>,
        rule: String? = nil
    ) {
        reports.append(
            makeReport(event, connection, rule: rule, now: event == .opened ? nil : MonotonicTime.current()))
    }

    /// Returns a report about a connection. `now` is used to compute its duration, and is nil if it has just opened.
    private func makeReport(
        _ event: OutsideClientEventReport.Event, _ connection: UnsafeMutablePointer<PortProxyConnection>,
        rule: String? = nil,
        now: MonotonicTime?
    ) -> OutsideClientEventReport {
        OutsideClientEventReport(
            event, client: connection.pointee.source, port: ServicePort(targetPort(of: connection), .tcp),
            rule: rule ?? accessDecision(for: connection).rule, sent: connection.pointee.sent,
            received: connection.pointee.received,
            milliseconds: now.map { ($0 - connection.pointee.since).milliseconds } ?? 0,
            callee: publishedPortEntry(of: connection)?.callee)
    }
}

extension IPAddress {
    /// Whether this is a loopback or unspecified address, which always refers to the local network namespace.
    var isLoopbackOrUnspecified: Bool {
        guard let number = v4 else { return high == 0 && low <= 1 }
        return number >> 24 == 127 || number >> 24 == 0
    }
}

extension Limits {
    /// The maximum number of concurrent connections from outside the mesh. Further clients wait in the listen backlog.
    package static let portProxyConnectionsMaximum = 16_384
}
