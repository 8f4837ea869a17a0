// Clients from outside the mesh, on their way to the workload: a thread and an epoll of their own.
//
// Theory of operation
//
//       client ──▶ socket of `publish` ──▶ rules ──▶ connection to the workload ──▶ bytes, both ways
//                                            ▲                                        │
//                     SidecarCore ── PortProxyRules                       PortProxyReport ──────┘──▶ SidecarCore ──▶ records
//
//   The event loop carries the mesh's flows, and thousands of outside clients mustn't stand in their way. So the port proxy decides
//   by a value that the core has made beforehand, moves the bytes itself, and tells the core in batches. `epoch` counts
//   the values: before it moves a byte the thread compares it, and where there is a newer one it takes that first, and
//   ends every connection that is no longer allowed.
//
//   A connection to a port that leads to a callee is only accepted and decided here. The event loop carries it as a flow.
//
//   Descriptors are asked for once (edge-triggered). So whoever stops before a socket is empty must come back by itself:
//   `again`, or the other side's readiness to take more.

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

/// `@unchecked Sendable`: what is shared is under `lock` or atomic; everything else belongs to the thread.
final class PortProxy: @unchecked Sendable {
    struct Listener {
        var descriptor: Int32
        var isStream: Bool
        var isOpen = false
        /// Which entry of the rules it serves; nil for none.
        var entry: Int?
        /// The routes that last reached the workload, from clients' own addresses and from stand-in addresses.
        var route = PortProxyRoute.client
        var standInRoute = PortProxyRoute.standIn
        var hasBeenReached = false
        let load = PortLoad()
        /// The port has its share of the connections, and more wait in the kernel's queue.
        var isFull = false
    }

    private let lock = ThreadLock()
    private var inbox: [() -> Void] = []
    private let epoch = Atomic<UInt64>(0)
    private let pipe: (Int32, Int32)
    private let tell: @Sendable ([PortProxyReport], [PortProxyArrival]) -> Void
    let log: @Sendable (String) -> Void
    let connectionsMaximum: Int

    // MARK: The thread's state

    let epoll: Int32
    let sockets: NamespaceThread
    let isVeth: Bool
    /// Whether the program is the server of sites, which listens for datagrams at `PortProxyAddress` and on its loopback.
    let servesSites: Bool
    /// Nil if the workload has no HTTP port.
    let http: PortProxyHTTP?
    /// The numbers of the connections that `resetRevoked` ends.
    var revoked: Set<UInt64> = []
    var rules = PortProxyRules()
    private var seenEpoch: UInt64 = 0
    var listeners: [Listener] = []
    /// The listeners are the next sidecar's.
    private var hasStopped = false
    let substitutes: SharedSubstituteAddresses
    var reports: [PortProxyReport] = []
    var arrivals: [PortProxyArrival] = []
    /// Until then a refusal means that the program is still starting.
    var timeout = MonotonicTime(nanoseconds: .max)
    var byDescriptor: UnsafeMutablePointer<UnsafeMutablePointer<PortProxyConnection>?>
    let descriptorsMaximum: Int
    /// No connection has a higher descriptor.
    var highestDescriptor = 0
    var spare: [UnsafeMutablePointer<PortProxyConnection>] = []
    var lastNumber: UInt64 = 0
    var again: [(UnsafeMutablePointer<PortProxyConnection>, UInt64, isFromClient: Bool)] = []
    /// Connections whose program isn't there yet.
    var waiting: [(UnsafeMutablePointer<PortProxyConnection>, UInt64)] = []
    var awaitingHeader: [(UnsafeMutablePointer<PortProxyConnection>, UInt64)] = []
    var resets: [PendingReset] = []
    var nextFullWarning = MonotonicTime(nanoseconds: 0)
    /// Clients that were refused since the last rules; one record each.
    var refused: Set<IPAddress> = []
    lazy var datagrams = PortProxyDatagrams(self)
    let scratch = UnsafeMutableRawBufferPointer.allocate(byteCount: PortProxy.scratchBytes, alignment: 64)

    static let scratchBytes = 128 << 10
    /// EPOLLIN, EPOLLOUT, EPOLLRDHUP, EPOLLET and urgent data.
    static let both: UInt32 = 1 | 4 | 0x2000 | 1 << 31 | SocketEvents.urgent
    /// After these events a short read isn't the last one.
    static let readsUntilEmpty: UInt32 = SocketEvents.ended | SocketEvents.urgent

    init(
        sockets: NamespaceThread, isVeth: Bool, servesSites: Bool = false, http: PortProxyHTTP? = nil,
        substitutes: SharedSubstituteAddresses,
        descriptorsMaximum: Int,
        log: @escaping @Sendable (String) -> Void,
        report: @escaping @Sendable ([PortProxyReport], [PortProxyArrival]) -> Void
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
        // A connection takes two descriptors, and half of all descriptors are left to the mesh's flows.
        connectionsMaximum = min(Limits.portProxyConnectionsMaximum, max(64, descriptorsMaximum / 4))
        // Zero is nil, and pages that are never written take no memory.
        byDescriptor = calloc(descriptorsMaximum, MemoryLayout<UnsafeRawPointer>.stride)
            .bindMemory(to: UnsafeMutablePointer<PortProxyConnection>?.self, capacity: descriptorsMaximum)
        _ = mesh_epoll_want(epoll, pipe.0, UInt32(MESH_READY_IN), 0)
        try startThread(named: "mesh-door", stackBytes: 512 << 10) { self.run() }
    }

    // MARK: From the event loop

    /// Applies `rules` from now on, to connected clients too.
    ///
    /// - Parameters:
    ///   - sockets: one for each of their entries; -1 where it couldn't be opened.
    ///   - unused: sockets that the port proxy is to close.
    func use(_ rules: PortProxyRules, _ sockets: [Int32], closing unused: [Int32] = []) {
        epoch.add(1, ordering: .releasing)
        post { [self] in
            adopt(rules, sockets)
            for index in listeners.indices where unused.contains(listeners[index].descriptor) {
                listeners[index].descriptor = -1
            }
            for socket in unused { close(socket) }
        }
    }

    /// New clients wait in the kernel's queues; connected ones stay.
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

    func programRuns(timeout: MonotonicTime) { post { [self] in self.timeout = timeout } }

    /// The clients that are connected to the own program at this moment.
    func look() -> [PortProxyReport] {
        let reports: [PortProxyReport]? = ask { [self] in
            var clients: [PortProxyReport] = []
            forEachConnection { connection in
                guard connection.pointee.hasReachedProgram else { return }
                clients.append(report(.opened, connection, since: MonotonicTime.current()))
            }
            return clients + datagrams.all
        }
        return reports ?? []
    }

    /// Runs `work` on the thread, and waits until its reports are on their way. Returns nil if the thread takes too long.
    func ask<Value>(_ work: @escaping () -> Value) -> Value? {
        let answer = Answer<Value>()
        post { [self] in
            let value: Value = work()
            tellCore()
            answer.give(value)
        }
        return answer.take()
    }

    /// The thread's answer to a caller that waits for it.
    private final class Answer<Value>: @unchecked Sendable {
        private let lock = ThreadLock()
        private var value: Value?

        func give(_ value: Value) {
            lock.withLock { self.value = value }
            lock.notify()
        }

        func take() -> Value? {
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

    // MARK: The thread

    func run() {
        var ready = [mesh_readiness](repeating: mesh_readiness(), count: 256)
        while true {
            let count = mesh_epoll_ready(epoll, &ready, 256, pause)
            for index in 0..<Int(max(0, count)) {
                if epoch.load(ordering: .acquiring) != seenEpoch { takeInbox() }
                handle(ready[index])
            }
            if epoch.load(ordering: .acquiring) != seenEpoch { takeInbox() }
            goOn()
            tellCore()
        }
    }

    var pause: Int32 {
        if !again.isEmpty { return 0 }
        if !waiting.isEmpty || !resets.isEmpty || listeners.contains(where: \.isFull) { return 5 }
        return awaitingHeader.isEmpty && datagrams.isEmpty ? -1 : 1_000
    }

    func takeInbox() {
        seenEpoch = epoch.load(ordering: .acquiring)
        var work: [() -> Void] = []
        lock.withLock { swap(&work, &inbox) }
        for item in work { item() }
        if !revoked.isEmpty { resetRevoked() }
    }

    func handle(_ readiness: mesh_readiness) {
        let descriptor = readiness.descriptor
        if descriptor == pipe.0 {
            _ = Glibc.read(descriptor, scratch.baseAddress!, 64)
            return takeInbox()
        }
        if let connection = byDescriptor[Int(descriptor)] {
            return changed(connection, descriptor, readiness.events)
        }
        if let index = listeners.firstIndex(where: { $0.descriptor == descriptor && $0.isOpen }) {
            if listeners[index].isStream { accept(index) } else { datagrams.receive(index) }
        } else {
            datagrams.answer(descriptor, hasError: readiness.events & UInt32(MESH_READY_ERR) != 0)
        }
    }

    /// `body` may end the connection.
    func forEachConnection(_ body: (UnsafeMutablePointer<PortProxyConnection>) -> Void) {
        for descriptor in 0..<highestDescriptor + 1 {
            guard let connection = byDescriptor[descriptor], Int(connection.pointee.client) == descriptor
            else { continue }
            body(connection)
        }
    }

    func tellCore() {
        guard !reports.isEmpty || !arrivals.isEmpty else { return }
        tell(reports, arrivals)
        arrivals = []
        reports.removeAll(keepingCapacity: true)
    }

    // MARK: Rules

    func adopt(_ rules: PortProxyRules, _ sockets: [Int32]) {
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
        for index in listeners.indices { listen(index, listeners[index].entry != nil) }
        forEachConnection { connection in
            let decision = decision(of: connection)
            guard !decision.isAllowed else { return }
            http?.report(.cut(connection.pointee.number))
            end(connection, decision.reason, isReset: true)
        }
        datagrams.decideAgain()
    }

    /// Nobody else takes connections of a port that is published no more, so they are refused by the kernel.
    func listen(_ index: Int, _ isWanted: Bool) {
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

    func decision(of connection: UnsafeMutablePointer<PortProxyConnection>) -> Decision {
        guard let entry = listeners[connection.pointee.listener].entry else { return .unpublished }
        // The proxy was admitted; the client behind it is judged once the header names it.
        if connection.pointee.stage == .awaitingHeader { return rules.entries[entry].decision }
        return rules.decision(entry, client: connection.pointee.source.address)
    }

    /// Does the work that can't wait for an event.
    func goOn() {
        let moves = again
        again.removeAll(keepingCapacity: true)
        for (connection, number, isFromClient) in moves where connection.pointee.number == number {
            connection.pointee[isQueued: isFromClient] = false
            _ = move(connection, isFromClient: isFromClient, isToTheEnd: true)
        }
        let dials = waiting
        waiting.removeAll(keepingCapacity: true)
        for (connection, number) in dials where connection.pointee.number == number { dial(connection) }
        let now = MonotonicTime.current()
        if !awaitingHeader.isEmpty {
            awaitingHeader.removeAll { connection, number in
                guard connection.pointee.number == number, connection.pointee.stage == .awaitingHeader else {
                    return true
                }
                guard now - connection.pointee.since > .seconds(10) else { return false }
                note(.refused(.idle), connection, rule: "accept-proxy: it said nothing for 10 s")
                drop(connection, isReset: true)
                return true
            }
        }
        if !resets.isEmpty { continueResets(at: now) }
        datagrams.sweep(at: now)
        acceptAgain()
    }

    // MARK: The end

    func end(_ connection: UnsafeMutablePointer<PortProxyConnection>, _ reason: CloseReason, isReset: Bool) {
        if connection.pointee.hasReachedProgram { note(.closed(reason), connection) }
        drop(connection, isReset: isReset)
    }

    func drop(_ connection: UnsafeMutablePointer<PortProxyConnection>, isReset: Bool) {
        for socket in [connection.pointee.client, connection.pointee.workload] where socket >= 0 {
            byDescriptor[Int(socket)] = nil
            if isReset { Socket.abort(socket) } else { close(socket) }
        }
        connection.pointee.toClient.clear()
        connection.pointee.toWorkload.clear()
        connection.pointee.number = 0
        listeners[connection.pointee.listener].load.add(-1)
        spare.append(connection)
    }

    func note(
        _ event: PortProxyReport.Event, _ connection: UnsafeMutablePointer<PortProxyConnection>,
        rule: String? = nil
    ) {
        reports.append(
            report(event, connection, rule: rule, since: event == .opened ? nil : MonotonicTime.current()))
    }

    /// - Parameter now: nil where it has just begun.
    private func report(
        _ event: PortProxyReport.Event, _ connection: UnsafeMutablePointer<PortProxyConnection>,
        rule: String? = nil,
        since now: MonotonicTime?
    ) -> PortProxyReport {
        PortProxyReport(
            event, client: connection.pointee.source, port: ServicePort(target(of: connection), .tcp),
            rule: rule ?? decision(of: connection).rule, sent: connection.pointee.sent,
            received: connection.pointee.received,
            milliseconds: now.map { ($0 - connection.pointee.since).milliseconds } ?? 0,
            callee: line(of: connection)?.callee)
    }
}

extension IPAddress {
    /// Whether the address always means the local host: no other network namespace can have it.
    var isOfHostAlone: Bool {
        guard let number = v4 else { return high == 0 && low <= 1 }
        return number >> 24 == 127 || number >> 24 == 0
    }
}

extension Limits {
    /// Connections from outside the mesh at once; more wait in the kernel's queue.
    package static let portProxyConnectionsMaximum = 16_384
}
