// The driver owns the sidecar's core (its state machine), feeds it inputs, and performs its effects.
//
// Theory of operation
//
//       launcher ─▶┐                          ┌▶ name service, listeners, deliveries
//        issuer ──▶│ submit ─▶ SidecarCore ─▶ │▶ links to peers
//          node ──▶│          (the core)      │▶ node, issuer
//      workload ──▶│                          │▶ records, addresses, log
//         peers ──▶┘                          └▶ exit
//
//   The driver and the core run on one event loop, on the main thread. An effect may produce an input while other effects are
//   still being performed. Such inputs are queued until those effects are done, so the core sees one input at a time and effects
//   stay in order.
//
//   Each component owns its state, and reaches the core and other components through the driver. They all live until the process
//   exits, so their references to each other are strong.
//
//   A flow's data bypasses the driver: `FlowSocket` and `PeerLink` exchange it directly.

import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

final class SidecarDriver {
    let loop: any EventLoop
    let launch: SidecarStartParameters
    let paths: MeshPaths
    let workload: WorkloadName
    /// Whether this sidecar runs without a program or network namespace of its own. True for a gateway, which opens the host's
    /// published ports to outside clients, and with `--beside`.
    let isGateway: Bool
    /// Whether the sidecar runs with `--beside`, sharing its network namespace with a program that mesh didn't start.
    let isBeside: Bool
    let logger: Logger
    let startedAt = Now.current()

    var core: SidecarCore
    /// Inputs that arrived while another input was being handled.
    private var inputs: [SidecarCore.Input] = []
    private var effects: [SidecarCore.Effect] = []
    private var isHandling = false
    /// The incoming stream from a peer sidecar that `SidecarCore` is currently authorizing.
    private(set) var opening: (flow: FlowHandle, link: LinkID, stream: StreamID, lendsSocket: Bool)?
    private var timer: Scheduled<Void>?
    private var timerDeadline: MonotonicTime?

    // MARK: Components

    /// Supplies sockets from the workload's namespaces. Set before `start()`.
    var sockets: NamespaceSocketThreads!
    /// Polls the workload's sockets on this event loop. Set before `start()`.
    var socketEvents: SocketEventDispatcher!
    /// The mDNS and SSDP relay, or nil unless `lan: discover` is configured.
    private var discovery: MulticastDiscoveryRelay?
    /// The HTTP proxy service, or nil unless the workload serves an HTTP port or has called one.
    private(set) var http: HTTPProcessController?
    let launcher: LauncherConnection
    let recorder: FlowRecorder
    let cuts = CutLatencyTracker()
    private(set) lazy var channels = PubSubRouter(self)
    private(set) lazy var node = NodeConnection(self)
    private(set) lazy var identity = CredentialRenewer(self)
    private(set) lazy var sessions = PeerSessions(self)
    private(set) lazy var router = FlowRouter(self)
    private(set) lazy var datagrams = DatagramRouter(self)
    private(set) lazy var tap = TAPNetwork(self)
    private(set) lazy var dns = WorkloadDNS(self)
    private(set) lazy var dials = OutboundConnectInterceptor(self)
    private lazy var calleeWait = CalleeDiscoveryStartDelay(self)
    private(set) lazy var program = ProgramSocketInspector(self)
    private(set) lazy var ports = PortPublisher(self)
    private(set) lazy var replica = LocalStateReplica(self)
    private(set) lazy var drainer = ShutdownDrainer(self)
    private(set) lazy var files = SidecarRecoveryFiles(self)
    private(set) lazy var admin = AdminServer(self)

    // MARK: Life cycle

    private(set) var stage = LifecycleStage.starting
    private(set) var network: SidecarNetworkSetup?
    private var isOrphan = false
    private lazy var idleMemory = IdleMemoryReleaser(eventLoop: loop)
    var counters = SidecarCounters()

    enum LifecycleStage { case starting, ready, stopping }

    /// Whether this sidecar is draining or stopping, for example because its program has exited.
    var isShuttingDown: Bool { drainer.isDraining || stage == .stopping }

    init(
        launch: SidecarStartParameters, configuration: WorkloadConfiguration, loop: any EventLoop,
        logger: Logger
    ) {
        self.launch = launch
        self.loop = loop
        self.logger = logger
        workload = configuration.workload
        isGateway = configuration.isGateway
        isBeside = configuration.isBeside
        paths = MeshPaths(
            runtime: launch.runtimeDirectory, state: launch.stateDirectory, config: launch.configDirectory,
            cache: launch.stateDirectory)
        let directory = paths.instanceDirectory(launch.instance)
        core = SidecarCore(
            configuration: configuration, instance: launch.instance, incarnation: launch.incarnation,
            addresses: launch.incarnation > 1
                ? FileBytes.read(
                    directory + "/" + MeshPaths.addressesName, limit: Limits.smallFileBytesMaximum)
                : nil,
            gate: DecisionEpochCounter(clock: { MonotonicTime.current() }), now: startedAt)
        if launch.incarnation > 1 {
            core.restoreForeignAddresses(
                FileBytes.read(
                    directory + "/" + ForeignAddressTable.fileName, limit: Limits.smallFileBytesMaximum))
        }
        core.ranges = InstanceAddressRanges(
            file: FileBytes.read(
                directory + "/" + InstanceAddressRanges.fileName, limit: Limits.smallFileBytesMaximum)
        )
        core.statement = FileBytes.read(
            directory + "/" + InstanceAddressAndDNSInfo.fileName, limit: Limits.smallFileBytesMaximum
        )
        .flatMap { InstanceAddressAndDNSInfo(parsing: $0) }
        core.searchDomains = SearchDomains.parse(
            resolvConf: FileBytes.read(directory + "/resolv.conf", limit: Limits.smallFileBytesMaximum) ?? [],
            hostName: FileBytes.read("/proc/sys/kernel/hostname", limit: Limits.smallFileBytesMaximum) ?? [])
        launcher = LauncherConnection(logger: logger)
        recorder = FlowRecorder(configuration, launch: launch, paths: paths, loop: loop, logger: logger)
    }

    var range: VirtualAddressRange { core.ranges.own }

    var instanceDirectory: String { paths.instanceDirectory(launch.instance) }

    // MARK: Inputs and time

    /// Passes an input to the core, or queues it if another input is being handled.
    func submitToCore(_ input: SidecarCore.Input) {
        guard !isHandling else { return inputs.append(input) }
        isHandling = true
        runCoreAndPerformEffects(for: input)
        var index = 0
        while index < inputs.count {
            runCoreAndPerformEffects(for: inputs[index])
            index += 1
        }
        inputs.removeAll(keepingCapacity: inputs.capacity <= 64)
        isHandling = false
        armTimer()
        calleeWait.recheckSidecarReadiness()
    }

    private func runCoreAndPerformEffects(for input: SidecarCore.Input) {
        let now = Now.current()
        var isReset = false
        switch input {
        case .inboundOpen(let flow, let link, let stream, let open):
            opening = (flow, link, stream, open.lendsSocket)
        case .frame(_, .reset): isReset = true
        default: break
        }
        // `since` is the start time for measuring how quickly revoked flows are closed. If the input is an expired timer, use the
        // time at which the timer was due. Otherwise use the current time.
        var since = now.monotonic
        if case .deadline = input, let due = core.nextDeadline { since = min(due, now.monotonic) }
        cuts.recordEventStart(at: since, isPeerReset: isReset)
        var effects: [SidecarCore.Effect] = []
        swap(&effects, &self.effects)
        if mayChangePolicy(input) {
            let before = core.signedPolicy?.head
            core.handle(input, at: now, effects: &effects)
            if let head = core.signedPolicy?.head, head != before { cuts.startTrackingPolicyChange(head) }
        } else {
            core.handle(input, at: now, effects: &effects)
        }
        for effect in effects { perform(effect) }
        http?.ports?.sendChangedRequestPermissions()
        effects.removeAll(keepingCapacity: effects.capacity <= 64)
        swap(&effects, &self.effects)
        opening = nil
    }

    /// Whether the input may change the signed policy.
    private func mayChangePolicy(_ input: SidecarCore.Input) -> Bool {
        switch input {
        case .policy, .policyRead, .nodePolicy, .credential, .frame(_, .policy): true
        default: false
        }
    }

    /// Schedules a timer for the core's next deadline. If a timer is already set to fire earlier, it is kept, and calls this
    /// method again when it fires.
    private func armTimer() {
        guard let deadline = core.nextDeadline else { return }
        if let timerDeadline, timerDeadline <= deadline { return }
        timer?.cancel()
        timerDeadline = deadline
        let duration = deadline - MonotonicTime.current()
        let delay = TimeAmount.nanoseconds(Int64(clamping: duration.nanoseconds))
        let bound = NIOLoopBound(self, eventLoop: loop)
        timer = loop.scheduleTask(in: delay) { bound.value.handleTimerFired() }
    }

    private func handleTimerFired() {
        timer = nil
        timerDeadline = nil
        submitToCore(.deadline)
        scheduleIdleMemoryRelease()
    }

    /// Records activity, so that a sidecar without flows releases its free memory soon after it becomes idle.
    func scheduleIdleMemoryRelease() { if router.flows.isEmpty { idleMemory.recordActivity() } }

    // MARK: Startup

    /// Starts everything that doesn't need the namespaces, which the launcher builds meanwhile.
    func start() {
        recorder.setBackpressureHandler { [self] in submitToCore(.recordsPressed($0)) }
        recorder.configureSpanExporter(for: core.configuration)
        do {
            try replica.acquireDataDirectory()
            // Request the certificate early, so that the issuer works in parallel with the rest of the
            // startup.
            identity.requestCredential()
            try sockets.start(hasNetwork: !isGateway, sharesNetwork: isBeside)
            Confinement.restrictEventLoopThread()
            try sessions.startListening()
        } catch {
            return logErrorAndFailStartup("\(error)")
        }
        if !core.configuration.httpPorts.isEmpty { getOrCreateHTTPService().startProcess() }
        files.restorePolicy()
        sessions.reportEndpoints()
        node.client.start()
        if isBeside { program.startStartupTimeoutInBesideMode() }
    }

    func getOrCreateHTTPService() -> HTTPProcessController {
        let service: HTTPProcessController = http ?? HTTPProcessController(self)
        http = service
        return service
    }

    func handleNamespaceEvent(_ event: NamespaceThreadEvent) {
        switch event {
        case .message(.start, _): logger.warning("ignoring a duplicate start message from mesh-launch")
        case .message(.network(let network), let device): attachNetwork(network, tap: device)
        case .message(.published, let socket): ports.addSocketOpenedByLauncher(socket)
        case .message(.speaks(let version), _):
            launcher.recordLauncherProtocolLevel(version)
            ports.substitutes.updateIPv6Support(launcherProtocolLevel: version)
            reportBalancerState(http?.processID == nil ? .stopped : .running)
            if version >= LaunchProtocolVersion.keeping {
                dials.meshListeners.startSharingSocketsWithLauncher()
            }
        case .message(.kept(let name), let socket): dials.meshListeners.adoptInheritedSocket(name, socket)
        case .message(.dials, _): dials.noteKernelQueuesConnectAttempts()
        case .message(.leave, _): drainer.prepareForProgramStop()
        case .message(.port(let line, let failure), let socket):
            ports.handleLauncherPortResponse(for: line, socket: socket, errorCode: failure)
        case .message(.packets, _), .message(.unknown, _): break
        case .message(.workload(let process), _):
            program.handleProgramStart(processID: process)
            ports.portProxy?.setStartupDeadline(timeout: MonotonicTime.current() + Limits.startTimeout)
        case .message(.finish, _): drainer.startDraining()
        case .launcherEnded:
            isOrphan = stage != .stopping
            drainer.startDraining()
            drainer.abortDrain()
        case .message(.stopDraining, _): drainer.abortDrain()
        case .message(.rewriteFiles, _): repopulateInstanceDirectory()
        case .clockStepped: submitToCore(.clockStepped)
        case .seesRefusedDials: submitToCore(.seesRefusedDials)
        case .dialsRefused(let batch): dials.handleRefusedConnectAttempts(batch)
        case .dialsHeld(let batch): dials.handleQueuedConnectAttempts(batch)
        case .packetsHeld(let packets): dials.passOrDropQueuedPackets(packets)
        case .failed(let why): logErrorAndFailStartup(why)
        }
    }

    private func attachNetwork(_ network: SidecarNetworkSetup, tap device: Int32?) {
        self.network = network
        tap.attachTAPDevice(device)
        http?.ports?.setUpSocketPairFactory(for: network)
        do {
            for case let range? in [range, core.ranges.alias] where network.datapath == .veth {
                try dns.server.open(dials.meshListeners, at: range.nameService)
            }
        } catch {
            return logErrorAndFailStartup("cannot start the DNS server: \(error)")
        }
        // Failing to open the loopback DNS listener isn't fatal, because a running program may already have bound that address.
        do { try dns.server.listenOnLoopbackUnlessPortIsTaken(core.configuration, sockets: sockets) } catch {
            logger.warning("\(error)")
        }
        if network.hasIPv6 { submitToCore(.hasIPv6) }
        program.reportWhetherServedPortsAreOpen()
        identity.installPendingCredential()
    }

    /// Reports readiness to the launcher once the network and certificate are in place, the state store has loaded, the HTTP
    /// process is running if needed, and any wait for callees is over.
    func reportReadyIfStartupComplete() {
        guard stage == .starting, network != nil || isGateway, identity.credentials != nil,
            !replica.isLoading, http?.ports == nil || http?.processID != nil,
            !calleeWait.shouldDelayStart()
        else { return }
        do throws(SystemError) { try MetricsPortServer.open(driver: self) } catch {
            return logErrorAndFailStartup("cannot listen on --metrics-port: \(error); choose another port")
        }
        stage = .ready
        idleMemory.recordActivity()
        tap.setUpUserSpaceStack()
        startLANDiscoveryRelayIfEnabled()
        // A gateway (a sidecar without a program) opens its admin socket before reporting ready, because `mesh forward` queries
        // the socket immediately. Other sidecars report ready first, so that their program starts sooner.
        if isGateway { admin.open() }
        launcher.send(.ready)
        if !isGateway { admin.open() }
        logger.info(
            "\(workload) ready \(network.map { "on \($0.datapath.rawValue)" } ?? (isBeside ? "beside its program" : "without a program"))"
        )
        if isBeside {
            for line in StandaloneSidecarMode.describeCalleeAddresses(of: core.configuration) {
                logger.notice("\(line)")
            }
            logger.notice(
                "not protected with --beside: \(StandaloneSidecarMode.unprotected.joined(separator: "; "))")
        }
        if SecretMemory.pages.unlocked > 0 {
            logger.warning(
                """
                private keys may be swapped out to disk: raise the limit of locked memory \
                (ulimit -l) to 64 KiB
                """)
        }
    }

    private func startLANDiscoveryRelayIfEnabled() {
        guard core.configuration.network.discovers, network != nil, let own = core.ownAddress else { return }
        do { discovery = try MulticastDiscoveryRelay(self, own: own) } catch {
            logger.error("lan: discover has no effect: \(error)")
        }
    }

    /// Restores this instance's files after its directory was deleted and recreated. The socket for other sidecars on this host
    /// isn't restored, so those sidecars fall back to TCP.
    private func repopulateInstanceDirectory() {
        guard stage == .ready else { return }
        if !launch.logsToStandardError {
            let path: String = instanceDirectory + "/" + MeshPaths.sidecarLogName
            let log: Int32 = Glibc.open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o600)
            if log >= 0 {
                dup2(log, STDERR_FILENO)
                close(log)
            }
        }
        logger.warning("\(instanceDirectory) was removed; recreating it")
        files.saveConfiguration(core.configuration)
        if let addresses = core.savedAddresses { files.saveVirtualAddressTable(addresses) }
        if let addresses = core.savedForeignAddresses {
            files.saveVirtualAddressTable(addresses, named: ForeignAddressTable.fileName)
        }
        if let policy = core.signedPolicy { files.scheduleSave(policy: policy.encoded) }
        admin.close()
        admin.open()
    }

    // MARK: Shutdown

    /// Logs an error. During startup, also fails the launch and exits.
    func logErrorAndFailStartup(_ why: String) {
        logger.error("\(why)")
        guard stage == .starting else { return }
        launcher.send(.failed(why))
        exit(1)
    }

    func markStopping() { stage = .stopping }

    /// Resets the remaining flows, and closes the sessions and flow records.
    func stopImmediately() {
        stage = .stopping
        sessions.stopListening()
        let bound = NIOLoopBound(self, eventLoop: loop)
        loop.scheduleTask(in: .milliseconds(1500)) { bound.value.terminate() }
        submitToCore(.stop)
    }

    /// Exits after the queued tasks have written their output and the last spans have been exported.
    func flushAndExit() {
        let bound = NIOLoopBound(self, eventLoop: loop)
        loop.execute {
            bound.value.loop.execute {
                guard let spans = bound.value.recorder.spans else {
                    return bound.value.terminateAfterSpanExport()
                }
                spans.drain(atMost: .milliseconds(500)) { bound.value.terminateAfterSpanExport() }
            }
        }
    }

    private func terminateAfterSpanExport() { terminate() }

    private func terminate() -> Never {
        replica.close()
        if !recorder.writer.close(atMost: .milliseconds(500)) {
            logger.error("timed out writing the connection log to disk; some records are lost")
        }
        admin.close()
        tap.stack?.stop()
        if isOrphan { _ = try? removeTree(instanceDirectory) }
        exit(0)
    }
}
