// The sidecar's interface to the user-space network stack.
//
// Theory of operation
//
//   Most workloads never send a frame to their TAP device, so no stack runs: the sidecar only waits for the TAP to become
//   readable. The first frame normally starts the stack's process, which then reads the TAP exclusively. If the process exits,
//   all of its connections are lost. After a backoff that grows while processes keep exiting early, a new process starts when it
//   is needed, for example for a frame or to reset the lost connections. The allow-list is stored here, and is sent to each new
//   process.
//
//   The process parses untrusted frames, so its reports are treated only as requests from this workload. It is killed if it
//   violates the protocol or uses addresses that don't belong to the workload.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarLogic
import SystemIO
import Transport
import Workloads

package final class UserSpaceStackClient {
    package struct Settings {
        /// The workload's non-blocking TAP device. `UserSpaceStackClient` doesn't close it.
        package var tap: CInt
        /// The workload's own virtual address.
        package var own: IPv4Address
        package var datapath: WorkloadConfiguration.Datapath
        /// Starts and stops the stack's process, which the sidecar isn't allowed to do itself.
        package var starter: any UserSpaceStackProcessControl

        package init(
            tap: CInt, own: IPv4Address, datapath: WorkloadConfiguration.Datapath,
            starter: any UserSpaceStackProcessControl
        ) {
            self.tap = tap
            self.own = own
            self.datapath = datapath
            self.starter = starter
        }
    }

    let settings: Settings
    var meshRange: VirtualAddressRange { VirtualAddressRange(containing: settings.own.number) }
    let events: SocketEventDispatcher
    weak var delegate: (any StackClientDelegate)?
    private var hasStarted = false
    /// Whether the restart backoff after a process's exit is in progress.
    private var isPaused = false
    /// The completion handler and timeout of a pending `measureBacklog` call.
    private var settling: (body: (DrainBacklog?) -> Void, timeout: Scheduled<Void>)?
    var running: RunningProcess?
    /// The number of the current stack process, so that late answers to an earlier process's queries are ignored.
    var generation: UInt64 = 0
    private var pause = UserSpaceStackClient.pauses.lowerBound
    private var allowances: [EgressAllowanceKey: MonotonicTime?] = [:]
    private var ranges: [EgressRange: MonotonicTime?] = [:]
    /// The endpoints to which the stack accepts connections without asking the sidecar, and the name servers of `interceptDNS`. A
    /// removed endpoint maps to false, because the stack's reports of traffic to it may still be in transit.
    private(set) var served: [IPv4Endpoint: Bool] = [:]
    /// The number of datagrams for the workload that were dropped because the queue was full.
    package private(set) var droppedDatagramCount: UInt64 = 0

    struct RunningProcess {
        var channel: UserSpaceStackChannel
        var startedAt: MonotonicTime
        var isFlushing = false
        /// The connections for which the network stack's process has asked permission and that are still pending, and whether
        /// each was approved. The key is the number that the process gave its query.
        var questions: [UInt64: (tuple: FourTuple, isOpen: Bool)] = [:]
    }

    private struct EgressAllowanceKey: Hashable {
        var endpoint: IPv4Endpoint
        var flowProtocol: FlowProtocol
    }

    private static let pauses = TimeAmount.milliseconds(100)...TimeAmount.seconds(10)
    /// How long a process must have run for the restart backoff to reset.
    private static let goodLife = MonotonicTime.Duration.seconds(60)
    static let messagesAtOnce = 64
    /// The number of queue slots that datagrams may not use, because they are reserved for commands.
    private static let reserve = Limits.stackQueueMaximum / 2

    package init(_ settings: Settings, events: SocketEventDispatcher, delegate: any StackClientDelegate) {
        self.settings = settings
        self.events = events
        self.delegate = delegate
    }

    deinit { precondition(!hasStarted, "a StackClient was released without stop()") }

    /// Whether the stack's process is running.
    package var isRunning: Bool { running != nil }

    /// Starts waiting for the workload's first frame. Call this once, on the event loop.
    package func start() {
        hasStarted = true
        startStackNowOrOnFirstFrame()
    }

    /// Starts the stack's process immediately if programs may be waiting on connections that a previous stack process was
    /// carrying. Otherwise waits for a frame on the TAP device.
    private func startStackNowOrOnFirstFrame() {
        if delegate?.connectionsOfPreviousProcess(of: self).isEmpty == false {
            launchStackProcess()
        } else {
            watchTAPForFirstFrame()
        }
    }

    private func watchTAPForFirstFrame() {
        events.watchOnce(settings.tap, for: ReadableHandler { [weak self] in self?.startStackOnFirstFrame() })
    }

    /// Starts the process without waiting for a frame, because a datagram is about to be sent to the workload.
    func startStackWithoutAwaitingFrame() {
        guard hasStarted, running == nil, !isPaused else { return }
        events.unwatch(settings.tap)
        launchStackProcess()
    }

    /// Calls a closure when a descriptor is readable, without reading from it. A plain read won't do: only the stack's process
    /// may read the TAP device, and the messages on the stack's socket carry descriptors.
    private final class ReadableHandler: SocketHandler {
        private let body: () -> Void
        init(_ body: @escaping () -> Void) { self.body = body }
        func handleEvents(_ events: UInt32) { body() }
    }

    /// Permanently stops the process, and stops waiting for frames.
    package func stop() {
        guard hasStarted else { return }
        stopProcess(nil)
        events.unwatch(settings.tap)
        hasStarted = false
    }

    /// Asks the stack to process the exited workload's last frames, and to close the connections that it has fully delivered.
    ///
    /// - Parameter body: called with the remaining backlog, or nil if the process doesn't respond in time.
    package func measureBacklog(atMost duration: TimeAmount, _ body: @escaping (DrainBacklog?) -> Void) {
        guard running != nil else { return body(DrainBacklog()) }
        let timeout = events.eventLoop.assumeIsolated().scheduleTask(in: duration) { [weak self] () -> Void in
            self?.completeBacklogMeasurement(nil)
        }
        settling = (body, timeout)
        sendCommand(.settle)
    }

    /// Resets all egress connections, and calls `body` once the stack has reported them or `duration` has passed.
    package func resetEgressConnections(timeout duration: TimeAmount, completion body: @escaping () -> Void) {
        sendCommand(.abandon)
        measureBacklog(atMost: duration) { _ in body() }
    }

    func completeBacklogMeasurement(_ backlog: DrainBacklog?) {
        guard let (body, timeout) = settling.take() else { return }
        timeout.cancel()
        body(backlog)
    }

    // MARK: Commands to the stack

    package func answerConnectionQuery(
        _ id: UserSpaceStackConnectionID, _ answer: UserSpaceStackConnectionVerdict
    ) {
        let number = id.number & UserSpaceStackClient.numberMask
        guard id.number >> UserSpaceStackClient.generationShift == generation,
            let known = running?.questions[number],
            !known.isOpen
        else { return }
        switch answer {
        case .open: running?.questions[number]?.isOpen = true
        case .refuse: running?.questions[number] = nil
        case .wait: break
        }
        sendCommand(.answer(UserSpaceStackConnectionID(number: number), answer))
    }

    /// Lets the stack accept connections to `endpoint` without querying the delegate, until `removePreauthorization` is called.
    /// Has no effect if too many endpoints are already preauthorized.
    package func preauthorizeConnections(to endpoint: Endpoint) {
        guard let endpoint = IPv4Endpoint(endpoint), meshRange.isDialableAddress(endpoint.address) else {
            return
        }
        if served.count >= Limits.stackForwardsMaximum { served = served.filter(\.value) }
        guard served.count < Limits.stackForwardsMaximum else { return }
        served[endpoint] = true
        sendCommand(.serve(endpoint))
    }

    package func removePreauthorization(for endpoint: Endpoint) {
        guard let endpoint = IPv4Endpoint(endpoint), served[endpoint] == true else { return }
        served[endpoint] = false
        sendCommand(.withdraw(endpoint))
    }

    /// Sets the name servers outside the mesh whose DNS queries the stack may redirect to the sidecar. Replaces any earlier list.
    package func interceptDNS(at servers: [Endpoint]) {
        let current = Set(servers.compactMap { IPv4Endpoint($0) }.filter { !meshRange.contains($0.address) })
        for former in served.keys where !meshRange.contains(former.address) && !current.contains(former) {
            removePreauthorization(for: Endpoint(former))
        }
        for server in current where served[server] != true && served.count < Limits.stackForwardsMaximum {
            served[server] = true
            sendCommand(.serve(server))
        }
    }

    /// Returns whether the sidecar answers DNS queries sent to `server`. Also true for a former server, because a query may still
    /// be in transit.
    package func interceptsDNS(at server: Endpoint) -> Bool {
        IPv4Endpoint(server).map { !meshRange.contains($0.address) && served[$0] != nil } ?? false
    }

    /// Sends a datagram to the workload. As UDP allows, the datagram is dropped if it is too large, if the queue is full, or if
    /// the stack's process isn't running.
    package func send(_ datagram: [UInt8], from source: Endpoint, to destination: Endpoint) {
        guard let tuple = FourTuple(source, destination), datagram.count <= Limits.datagramBytesMaximum,
            var running
        else { return }
        self.running = nil
        let bytes = UserSpaceStackCommand.datagram(tuple, datagram).encoded()
        let isSent = running.channel.sendOrQueue(
            UserSpaceStackChannel.OutgoingPacket(bytes: bytes), keepingSlotsFree: UserSpaceStackClient.reserve
        )
        self.running = running
        if !isSent { droppedDatagramCount &+= 1 }
        scheduleChannelFlush()
    }

    /// Sends the workload a port unreachable error for its datagram from `source`, so that its program gets ECONNREFUSED.
    package func sendPortUnreachable(datagramFrom source: Endpoint, to destination: Endpoint) {
        guard let tuple = FourTuple(source, destination) else { return }
        sendCommand(.unreachable(tuple))
    }

    /// Resets the workload's connection immediately.
    package func resetConnection(from source: Endpoint, to destination: Endpoint) {
        if let tuple = FourTuple(source, destination) { sendCommand(.reset(tuple)) }
    }

    /// Resets the workload's connection after delivering the data already written to its socket.
    package func sendResetAfterPendingData(from source: Endpoint, to destination: Endpoint) {
        if let tuple = FourTuple(source, destination) { sendCommand(.resetAfterData(tuple)) }
    }

    /// Tells the stack that the socket's EOF is a clean close, which it should forward to the workload as a FIN.
    package func markEOFAsCleanClose(from source: Endpoint, to destination: Endpoint) {
        if let tuple = FourTuple(source, destination) { sendCommand(.finish(tuple)) }
    }

    /// Allows TCP and UDP flows to `endpoint` until the time `until`, or until revoked if `until` is nil. Pass nil for an address
    /// that the configuration lists. With nil, the address may also be private, or belong to this host.
    ///
    /// - Returns: false if the address is IPv6 or is never allowed, or if the allow-list is full. Also false if `until` is set
    ///   for a private, shared or link-local address that isn't on the allow-list yet.
    @discardableResult
    package func allowEgress(_ endpoint: Endpoint, until: MonotonicTime?) -> Bool {
        guard let endpoint = IPv4Endpoint(endpoint) else { return false }
        let wanted = [FlowProtocol.tcp, .udp].map { EgressAllowanceKey(endpoint: endpoint, flowProtocol: $0) }
        switch EgressAddressClass(endpoint.address) {
        case .never: return false
        // Refuse to add a private address to the allow-list with an expiry time. A private address that is already on the list
        // may be given an expiry time.
        case .inward where until != nil && allowances[wanted[0]] == nil: return false
        case .inward, .outward: break
        }
        dropExpiredEgressAllowancesIfFull()
        let newCount = wanted.count { allowances[$0] == nil }
        guard allowances.count + newCount <= Limits.stackAllowancesMaximum else { return false }
        for allowance in wanted {
            allowances[allowance] = .some(until)
            sendCommand(.allow(endpoint, allowance.flowProtocol, until: until))
        }
        return true
    }

    /// Removes `endpoint` from the allow-list, and closes its open flows unless another entry allows them.
    package func revokeEgress(_ endpoint: Endpoint) {
        guard let endpoint = IPv4Endpoint(endpoint) else { return }
        for flowProtocol in [FlowProtocol.tcp, .udp] {
            allowances[EgressAllowanceKey(endpoint: endpoint, flowProtocol: flowProtocol)] = nil
            sendCommand(.revoke(endpoint, flowProtocol))
        }
    }

    /// Allows egress to a range of addresses or ports until the given time, or until revoked if it is nil. Returns false if the
    /// list is full.
    @discardableResult
    package func allowEgress(_ range: EgressRange, until: MonotonicTime?) -> Bool {
        if ranges.count >= Limits.stackRangesMaximum {
            let now = MonotonicTime.current()
            ranges = ranges.filter { $0.value.map { now < $0 } ?? true }
        }
        guard ranges[range] != nil || ranges.count < Limits.stackRangesMaximum else { return false }
        ranges[range] = .some(until)
        sendCommand(.allowRange(range, until: until))
        return true
    }

    package func revokeEgress(_ range: EgressRange) {
        ranges[range] = nil
        sendCommand(.revokeRange(range))
    }

    private func dropExpiredEgressAllowancesIfFull() {
        guard allowances.count + 2 > Limits.stackAllowancesMaximum else { return }
        let now = MonotonicTime.current()
        allowances = allowances.filter { $0.value.map { now < $0 } ?? true }
    }

    /// Sends a command to the stack's process. Does nothing if none is running, because the next one receives the allow-list when
    /// it starts.
    private func sendCommand(_ command: UserSpaceStackCommand) {
        guard running != nil else { return }
        if running?.channel.sendOrQueue(UserSpaceStackChannel.OutgoingPacket(bytes: command.encoded()))
            == false
        {
            return stopProcess("not accepting commands")
        }
        scheduleChannelFlush()
    }

    private func scheduleChannelFlush() {
        guard let running, running.channel.isBlocked, !running.isFlushing else { return }
        self.running?.isFlushing = true
        events.schedule(.milliseconds(5)) { [weak self] in
            self?.running?.isFlushing = false
            self?.running?.channel.sendQueuedPackets()
            self?.scheduleChannelFlush()
        }
    }

    // MARK: Process lifecycle

    private func startStackOnFirstFrame() { if hasStarted, running == nil { launchStackProcess() } }

    private func launchStackProcess() {
        guard let (channel, processEnd) = Socket.pair(.packets, isBlocking: false) else {
            delegate?.stack(self, ended: "failed to start: \(SystemError("socketpair"))")
            return scheduleRestart()
        }
        defer { close(processEnd) }
        generation = (generation &+ 1) & UserSpaceStackClient.generationMask
        running = RunningProcess(
            channel: UserSpaceStackChannel(descriptor: channel), startedAt: MonotonicTime.current())
        guard
            events.watchLevelTriggered(
                SocketEventDispatcher.input, of: channel,
                for: ReadableHandler { [weak self] in self?.readAndHandleStackReports() })
        else { return stopProcess("cannot poll the control socket: \(SystemError("epoll_ctl"))") }
        // Queue the allow-list before starting the stack's process. A frame from the workload is usually waiting already, and the
        // process would refuse that frame without the list.
        queueInitialCommands()
        guard running != nil else { return }
        do { try settings.starter.startStackProcess(channel: processEnd) } catch {
            stopProcess("failed to start: \(error)")
        }
    }

    private func queueInitialCommands() {
        sendCommand(.exchangeEnds)
        let now = MonotonicTime.current()
        served = served.filter(\.value)
        for endpoint in served.keys { sendCommand(.serve(endpoint)) }
        for (allowance, until) in allowances where until.map({ now < $0 }) ?? true {
            sendCommand(.allow(allowance.endpoint, allowance.flowProtocol, until: until))
        }
        for (range, until) in ranges where until.map({ now < $0 }) ?? true {
            sendCommand(.allowRange(range, until: until))
        }
        for tuple in delegate?.connectionsOfPreviousProcess(of: self) ?? [] { sendCommand(.disown(tuple)) }
    }

    /// Stops the stack's process. If there is a `reason`, reports it and schedules a restart; nil means a deliberate stop.
    func stopProcess(_ reason: String?) {
        guard var running else { return }
        self.running = nil
        events.unwatch(running.channel.descriptor)
        running.channel.closeAndDiscardQueue()
        settings.starter.killStackProcess()
        completeBacklogMeasurement(DrainBacklog())
        guard let reason else { return }
        if MonotonicTime.current() - running.startedAt >= UserSpaceStackClient.goodLife {
            pause = UserSpaceStackClient.pauses.lowerBound
        }
        delegate?.stack(self, ended: reason)
        scheduleRestart()
    }

    /// Waits for the backoff before allowing a new process to start. Frames queue in the TAP device meanwhile.
    private func scheduleRestart() {
        isPaused = true
        events.schedule(pause) { [weak self] in
            self?.isPaused = false
            if let self, hasStarted, running == nil { startStackNowOrOnFirstFrame() }
        }
        pause = min(pause * 2, UserSpaceStackClient.pauses.upperBound)
    }
}
