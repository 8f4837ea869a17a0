// The sidecar's side of the user-space stack.
//
// Theory of operation
//
//   Most workloads never send a frame into their TAP, so nothing runs for it: the sidecar only waits for the
//   TAP to become readable. The first frame starts the stack's process, which then reads the TAP alone. When
//   the process ends, for whatever reason, everything that it carried is gone, and the next frame starts
//   another one, after a pause that grows while they keep ending early. The allow-list lives here, and each
//   new process is told it again.
//
//   The process reads hostile frames, so nothing that it says is believed beyond "this workload asked": what
//   breaks the protocol, or names addresses that aren't the workload's to name, ends it.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarLogic
import SystemIO
import Transport
import Workloads

package final class StackClient {
    package struct Settings {
        /// The workload's TAP, non-blocking; the client doesn't close it.
        package var tap: CInt
        /// The workload's own virtual address.
        package var own: IPv4Address
        package var datapath: WorkloadConfiguration.Datapath
        /// Starts and ends the process, which the sidecar may not do itself.
        package var starter: any StackStarter

        package init(
            tap: CInt, own: IPv4Address, datapath: WorkloadConfiguration.Datapath, starter: any StackStarter
        ) {
            self.tap = tap
            self.own = own
            self.datapath = datapath
            self.starter = starter
        }
    }

    let settings: Settings
    var meshRange: MeshRange { MeshRange(containing: settings.own.number) }
    let events: SocketEvents
    weak var delegate: (any StackClientDelegate)?
    private var hasStarted = false
    /// Between the end of a process and the moment when the next one may start.
    private var isPaused = false
    /// The receiver of the next backlog, and the timer that ends its wait.
    private var settling: (body: (DrainBacklog?) -> Void, timeout: Scheduled<Void>)?
    var running: Running?
    /// Counts the processes, so that a question of an earlier one finds no answer.
    var generation: UInt64 = 0
    private var pause = StackClient.pauses.lowerBound
    private var allowances: [Allowance: MonotonicTime?] = [:]
    private var ranges: [EgressRange: MonotonicTime?] = [:]
    /// Where connections are let in unasked; false once that was withdrawn, since some may be on their way.
    private(set) var served: [IPv4Endpoint: Bool] = [:]
    /// Datagrams for the workload that found no room.
    package private(set) var droppedDatagramCount: UInt64 = 0

    struct Running {
        var channel: StackChannel
        var startedAt: MonotonicTime
        var isFlushing = false
        /// Questions by the process's own numbers, and whether they were let in.
        var questions: [UInt64: (tuple: FourTuple, isOpen: Bool)] = [:]
    }

    private struct Allowance: Hashable {
        var endpoint: IPv4Endpoint
        var flowProtocol: FlowProtocol
    }

    private static let pauses = TimeAmount.milliseconds(100)...TimeAmount.seconds(10)
    /// A process that ends after so long doesn't count as ending early.
    private static let goodLife = MonotonicTime.Duration.seconds(60)
    static let messagesAtOnce = 64
    /// Room in the queue that datagrams leave to commands.
    private static let reserve = Limits.stackQueueMaximum / 2

    package init(_ settings: Settings, events: SocketEvents, delegate: any StackClientDelegate) {
        self.settings = settings
        self.events = events
        self.delegate = delegate
    }

    deinit { precondition(!hasStarted, "a StackClient was released without stop()") }

    /// Whether the process is there.
    package var isRunning: Bool { running != nil }

    /// Waits for the first frame from now on. Call it once, on the event loop.
    package func start() {
        hasStarted = true
        begin()
    }

    /// Starts the process at once if programs may be waiting on orphaned connections.
    private func begin() {
        if delegate?.orphans(of: self).isEmpty == false { startProcess() } else { awaitFrame() }
    }

    private func awaitFrame() {
        events.watchOnce(settings.tap, for: Readable { [weak self] in self?.frameCame() })
    }

    /// Starts the process without a frame of the workload, which is about to get one.
    func wake() {
        guard hasStarted, running == nil, !isPaused else { return }
        events.unwatch(settings.tap)
        startProcess()
    }

    /// Reports that a descriptor is readable, without reading it: a TAP whose first frame is the process's, a socket whose
    /// messages carry descriptors.
    private final class Readable: SocketHandler {
        private let body: () -> Void
        init(_ body: @escaping () -> Void) { self.body = body }
        func ready(_ events: UInt32) { body() }
    }

    /// Ends the process and the waiting, permanently.
    package func stop() {
        guard hasStarted else { return }
        end(nil)
        events.unwatch(settings.tap)
        hasStarted = false
    }

    /// Has the process take the exited workload's last frames, and close the connections that it has delivered.
    ///
    /// - Parameter body: gets the remaining backlog, or nil if the process doesn't answer in time.
    package func settle(atMost duration: TimeAmount, _ body: @escaping (DrainBacklog?) -> Void) {
        guard running != nil else { return body(DrainBacklog()) }
        let timeout = events.eventLoop.assumeIsolated().scheduleTask(in: duration) { [weak self] () -> Void in
            self?.settled(nil)
        }
        settling = (body, timeout)
        command(.settle)
    }

    /// Resets the connections that lead out of the mesh, and calls `body` once they are reported.
    package func abandon(atMost duration: TimeAmount, _ body: @escaping () -> Void) {
        command(.abandon)
        settle(atMost: duration) { _ in body() }
    }

    func settled(_ backlog: DrainBacklog?) {
        guard let (body, timeout) = settling.take() else { return }
        timeout.cancel()
        body(backlog)
    }

    // MARK: What the sidecar says

    package func answer(_ id: StackQuestionID, _ answer: StackAnswer) {
        let number = id.number & StackClient.numberMask
        guard id.number >> StackClient.generationShift == generation, let known = running?.questions[number],
            !known.isOpen
        else { return }
        switch answer {
        case .open: running?.questions[number]?.isOpen = true
        case .refuse: running?.questions[number] = nil
        case .wait: break
        }
        command(.answer(StackQuestionID(number: number), answer))
    }

    /// Connections to `endpoint` are opened without `asks`, until `withdraw`. Where there are too many
    /// endpoints, they are asked for.
    package func serve(_ endpoint: Endpoint) {
        guard let endpoint = IPv4Endpoint(endpoint), meshRange.isDialled(endpoint.address) else { return }
        if served.count >= Limits.stackForwardsMaximum { served = served.filter(\.value) }
        guard served.count < Limits.stackForwardsMaximum else { return }
        served[endpoint] = true
        command(.serve(endpoint))
    }

    package func withdraw(_ endpoint: Endpoint) {
        guard let endpoint = IPv4Endpoint(endpoint), served[endpoint] == true else { return }
        served[endpoint] = false
        command(.withdraw(endpoint))
    }

    /// Has the stack hand over the DNS questions for these servers outside the mesh, in place of any earlier ones.
    package func answerQuestions(at servers: [Endpoint]) {
        let current = Set(servers.compactMap { IPv4Endpoint($0) }.filter { !meshRange.contains($0.address) })
        for former in served.keys where !meshRange.contains(former.address) && !current.contains(former) {
            withdraw(Endpoint(former))
        }
        for server in current where served[server] != true && served.count < Limits.stackForwardsMaximum {
            served[server] = true
            command(.serve(server))
        }
    }

    /// Also true of a former server, since a question to it may be on its way.
    package func answersQuestions(at server: Endpoint) -> Bool {
        IPv4Endpoint(server).map { !meshRange.contains($0.address) && served[$0] != nil } ?? false
    }

    /// A datagram to the workload. One that finds no room is dropped, as UDP may.
    package func send(_ datagram: [UInt8], from source: Endpoint, to destination: Endpoint) {
        guard let tuple = FourTuple(source, destination), datagram.count <= Limits.datagramBytesMaximum,
            var running
        else { return }
        self.running = nil
        let bytes = StackCommand.datagram(tuple, datagram).encoded()
        let isSent = running.channel.send(
            StackChannel.Packet(bytes: bytes), leaving: StackClient.reserve)
        self.running = running
        if !isSent { droppedDatagramCount &+= 1 }
        flushSoon()
    }

    /// The datagram that the workload sent from `source` found nobody: its program hears "refused".
    package func refuse(datagramFrom source: Endpoint, to destination: Endpoint) {
        guard let tuple = FourTuple(source, destination) else { return }
        command(.unreachable(tuple))
    }

    /// Resets the workload's connection immediately.
    package func reset(from source: Endpoint, to destination: Endpoint) {
        if let tuple = FourTuple(source, destination) { command(.reset(tuple)) }
    }

    /// Resets the workload's connection after the bytes that its socket has taken.
    package func resetAfterData(from source: Endpoint, to destination: Endpoint) {
        if let tuple = FourTuple(source, destination) { command(.resetAfterData(tuple)) }
    }

    /// Allows the end of the connection's socket to reach the workload as a FIN.
    package func finish(from source: Endpoint, to destination: Endpoint) {
        if let tuple = FourTuple(source, destination) { command(.finish(tuple)) }
    }

    /// Flows of both protocols to `endpoint` may be opened until then. Nil: as long as nothing revokes it,
    /// for an address that the configuration lists itself; such a one may also be private, or this host's.
    /// - Returns: false for IPv6, for an address that can't be allowed so, and where the list is full.
    @discardableResult
    package func allow(_ endpoint: Endpoint, until: MonotonicTime?) -> Bool {
        guard let endpoint = IPv4Endpoint(endpoint) else { return false }
        let wanted = [FlowProtocol.tcp, .udp].map { Allowance(endpoint: endpoint, flowProtocol: $0) }
        switch AddressReach(endpoint.address) {
        case .never: return false
        // An existing allowance may still be given an end.
        case .inward where until != nil && allowances[wanted[0]] == nil: return false
        case .inward, .outward: break
        }
        dropExpired()
        let newCount = wanted.count { allowances[$0] == nil }
        guard allowances.count + newCount <= Limits.stackAllowancesMaximum else { return false }
        for allowance in wanted {
            allowances[allowance] = .some(until)
            command(.allow(endpoint, allowance.flowProtocol, until: until))
        }
        return true
    }

    /// No new flows to `endpoint`; those that are open are reset.
    package func revoke(_ endpoint: Endpoint) {
        guard let endpoint = IPv4Endpoint(endpoint) else { return }
        for flowProtocol in [FlowProtocol.tcp, .udp] {
            allowances[Allowance(endpoint: endpoint, flowProtocol: flowProtocol)] = nil
            command(.revoke(endpoint, flowProtocol))
        }
    }

    /// Allows a range of addresses or ports in the same way.
    @discardableResult
    package func allow(_ range: EgressRange, until: MonotonicTime?) -> Bool {
        if ranges.count >= Limits.stackRangesMaximum {
            let now = MonotonicTime.current()
            ranges = ranges.filter { $0.value.map { now < $0 } ?? true }
        }
        guard ranges[range] != nil || ranges.count < Limits.stackRangesMaximum else { return false }
        ranges[range] = .some(until)
        command(.allowRange(range, until: until))
        return true
    }

    package func revoke(_ range: EgressRange) {
        ranges[range] = nil
        command(.revokeRange(range))
    }

    private func dropExpired() {
        guard allowances.count + 2 > Limits.stackAllowancesMaximum else { return }
        let now = MonotonicTime.current()
        allowances = allowances.filter { $0.value.map { now < $0 } ?? true }
    }

    /// Without a process there is nobody to command: the next one learns the allow-list at its start.
    private func command(_ command: StackCommand) {
        guard running != nil else { return }
        if running?.channel.send(StackChannel.Packet(bytes: command.encoded())) == false {
            return end("not accepting commands")
        }
        flushSoon()
    }

    private func flushSoon() {
        guard let running, running.channel.isBlocked, !running.isFlushing else { return }
        self.running?.isFlushing = true
        events.later(.milliseconds(5)) { [weak self] in
            self?.running?.isFlushing = false
            self?.running?.channel.flush()
            self?.flushSoon()
        }
    }

    // MARK: The process's life

    private func frameCame() { if hasStarted, running == nil { startProcess() } }

    private func startProcess() {
        guard let (channel, processEnd) = Socket.pair(.packets, isBlocking: false) else {
            delegate?.stack(self, ended: "failed to start: \(SystemError("socketpair"))")
            return waitAgain()
        }
        defer { close(processEnd) }
        generation = (generation &+ 1) & StackClient.generationMask
        running = Running(
            channel: StackChannel(descriptor: channel), startedAt: MonotonicTime.current())
        guard
            events.watchAll(
                SocketEvents.input, of: channel, for: Readable { [weak self] in self?.takeReports() })
        else { return end("cannot poll the control socket: \(SystemError("epoll_ctl"))") }
        // A frame is usually waiting already, and a process without the allow-list would refuse it.
        queueInitialCommands()
        guard running != nil else { return }
        do { try settings.starter.startStack(channel: processEnd) } catch { end("failed to start: \(error)") }
    }

    private func queueInitialCommands() {
        command(.exchangeEnds)
        let now = MonotonicTime.current()
        served = served.filter(\.value)
        for endpoint in served.keys { command(.serve(endpoint)) }
        for (allowance, until) in allowances where until.map({ now < $0 }) ?? true {
            command(.allow(allowance.endpoint, allowance.flowProtocol, until: until))
        }
        for (range, until) in ranges where until.map({ now < $0 }) ?? true {
            command(.allowRange(range, until: until))
        }
        for tuple in delegate?.orphans(of: self) ?? [] { command(.disown(tuple)) }
    }

    /// - Parameter reason: nil when the sidecar itself ends it.
    func end(_ reason: String?) {
        guard var running else { return }
        self.running = nil
        events.unwatch(running.channel.descriptor)
        running.channel.end()
        settings.starter.endStack()
        settled(DrainBacklog())
        guard let reason else { return }
        if MonotonicTime.current() - running.startedAt >= StackClient.goodLife {
            pause = StackClient.pauses.lowerBound
        }
        delegate?.stack(self, ended: reason)
        waitAgain()
    }

    /// Frames wait in the TAP meanwhile.
    private func waitAgain() {
        isPaused = true
        events.later(pause) { [weak self] in
            self?.isPaused = false
            if let self, hasStarted, running == nil { begin() }
        }
        pause = min(pause * 2, StackClient.pauses.upperBound)
    }
}
