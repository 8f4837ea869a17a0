// The launcher's event loop, which supervises the builder, init and the sidecar.
//
// Theory of operation
//
//   starting ── sidecar ready, network up, workload prepared ──► running ── workload exited ──► shutdown
//
//   One loop polls for signals (all blocked, and read from a descriptor), messages from the builder, init and the sidecar, and
//   the workload's notifications. While starting, any failure or terminating signal aborts the launch. Once running, only the
//   workload's exit ends the loop.
//
//   A gateway has a sidecar but no program, and is stopped by a signal, or by the exit of the `mesh forward` that started it.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

final class LaunchSupervisor {
    /// The timeout for startup, in nanoseconds. `SlowStartDiagnosis` may extend it.
    static let startTimeout: UInt64 = 30_000_000_000

    let plan: LaunchPlan
    let signals: InheritedSignals
    private(set) var directory: InstanceDirectory
    var recovery = InstanceDirectoryRecovery()
    let signalDescriptor: Int32
    let launcher = getpid()
    var builder: pid_t
    var initProcess: pid_t = 0
    var sidecar: SidecarSupervisor
    /// The launcher's ends of three connections: to the process that creates the namespaces (the builder), to the workload's init
    /// process, and the pipe that starts the workload. Each is -1 once closed.
    private var builderChannel: Int32
    private(set) var initChannel: Int32
    private(set) var startPipe: Int32
    private var notify: SystemdNotifyRelay?
    private(set) var docker: EmulatedDockerSocket?
    var refusals: RefusedConnectionReporter
    private var log: ProgramOutputLogger?
    /// The programs of a multi-program workload, once it is running; otherwise nil.
    var group: MultiProgramRunner?

    private var ports: GatewayHostSockets
    /// The deadline of a graceful stop, in nanoseconds. At the deadline, the program gets its stop signal even if the sidecar is
    /// still notifying the workload's clients.
    var leaveDeadline: UInt64?

    private var hasNetwork = false
    /// The workload's process ID on the host; 0 until it is ready to start.
    private var workload: pid_t = 0
    private(set) var isRunning = false
    private var failure: LaunchFailure?
    private var waitStatus: Int32?
    var outcome: LaunchOutcome?
    /// The wait statuses of children that exited before their process IDs were reported.
    private var unknownChildren: [pid_t: Int32] = [:]
    /// How many times the sidecar has asked for the node to be started.
    private var nodeRequests = 0
    /// When startup times out, in nanoseconds; nil while waiting indefinitely for volumes.
    private var startDeadline: UInt64?
    private var lateStart = SlowStartDiagnosis()
    /// When `runPostStartupCleanup` is due, in nanoseconds; nil before the program starts and after the cleanup has run.
    private var cleanupAt: UInt64?
    /// Restarts the host's mesh-runner if the runner is killed. Set only if the runner manages this workload, once the workload
    /// is running.
    private var runner: RunnerWatchdog?
    var lease = LeaseExpiryKillTimer()
    private(set) var guest: GuestCertificateRenewer?
    private var calls = ExitDelayForPendingConnections()
    /// The delay before `runPostStartupCleanup`, in nanoseconds, so that it doesn't compete with the program's startup for CPU.
    private static let cleanupDelay: UInt64 = 1_000_000_000

    init(
        _ handles: LaunchChannels, plan: LaunchPlan, signals: InheritedSignals, directory: InstanceDirectory,
        sidecar: SidecarSupervisor, log: ProgramOutputLogger?
    ) {
        self.plan = plan
        self.log = log
        self.signals = signals
        self.directory = directory
        signalDescriptor = handles.signals
        builder = handles.builder
        builderChannel = handles.builderChannel
        initChannel = handles.initChannel
        startPipe = handles.startPipe
        notify = handles.notify
        docker = handles.docker
        self.sidecar = sidecar
        ports = GatewayHostSockets(plan)
        guest = plan.guest
        refusals = RefusedConnectionReporter(plan)
        startDeadline = MonotonicTime.current().nanoseconds &+ LaunchSupervisor.startTimeout
        for descriptor in [builderChannel, initChannel] { FileDescriptorCleanup.makeNonBlocking(descriptor) }
    }

    func run() -> LaunchOutcome {
        var polled = [Poll.Source](repeating: .input(-1), count: 12)
        while true {
            if let outcome,
                !isRunning || calls.canLauncherExit(sidecar: sidecar, at: MonotonicTime.current().nanoseconds)
            {
                return outcome
            }
            polled[0].descriptor = signalDescriptor
            polled[1].descriptor = builderChannel
            polled[2].descriptor = initChannel
            polled[3].descriptor = sidecar.control
            polled[4].descriptor = notify?.socket ?? -1
            polled[5].descriptor = log?.readers[0] ?? -1
            polled[6].descriptor = log?.readers[1] ?? -1
            // Accept `mesh exec` clients only once the program is running. Earlier ones wait in the backlog.
            polled[7].descriptor = isRunning ? directory.orders.listener : -1
            polled[8].descriptor = runner?.process ?? -1
            polled[9].descriptor = isRunning ? ports.channel : -1
            polled[10].descriptor = docker?.descriptorToPoll ?? -1
            polled[11].descriptor = outcome == nil ? plan.volumeServer?.socket ?? -1 : -1
            if let group {
                polled.replaceSubrange(12..., with: group.descriptors.map(Poll.Source.input))
            }
            IdleMemoryReleasingPoll.wait(for: &polled, milliseconds: pollTimeoutMilliseconds())
            // Messages are read before signals, because a child reports its error before it exits.
            if polled[1].isReady { readBuilderReports() }
            if polled[2].isReady { readInitReports() }
            if polled[3].isReady { readSidecarMessages() }
            if polled[4].isReady { notify?.forwardPendingMessages() }
            if polled[5].isReady { log?.copyPipeOutputToLog(streamIndex: 0) }
            if polled[6].isReady { log?.copyPipeOutputToLog(streamIndex: 1) }
            if polled[7].isReady { acceptAndPassExecClientsToInit() }
            if polled[8].isReady { runner?.handleRunnerExit(at: MonotonicTime.current().nanoseconds) }
            if polled[9].isReady, !ports.passForwardCommandSockets(to: sidecar) { stopGateway() }
            if polled[10].isReady { docker?.spawnAPIServer() }
            // Without the server, the programs could still read stale cached data, so the launch ends at once.
            if polled[11].isReady, let server = plan.volumeServer { return .failure(server.reportExit()) }
            for entry in polled[12...] where entry.isReady { group?.handleReadable(entry.descriptor) }
            if polled[0].isReady { handleSignals() }
            handleTimers()
        }
    }

    // MARK: Timers

    private func pollTimeoutMilliseconds() -> Int32 {
        let deadlines =
            isRunning
            ? [
                sidecar.nextDeadline, group?.nextDeadline, cleanupAt, runner?.next, lease?.next,
                leaveDeadline,
                calls.next, recovery.next, guest?.next,
            ] : [startDeadline]
        guard let due = deadlines.compactMap({ $0 }).min() else { return -1 }
        let now = MonotonicTime.current().nanoseconds
        return due <= now ? 0 : Int32(min((due - now) / 1_000_000 + 1, 60_000))
    }

    private func handleTimers() {
        let now = MonotonicTime.current().nanoseconds
        if !isRunning {
            if let startDeadline, now >= startDeadline, outcome == nil { handleStartupTimeout() }
            return
        }
        lease?.refreshDeadlineAndCheckLease(at: now)
        // Errors are ignored here, because a failed restart is retried after a backoff.
        try? sidecar.handleTimers(at: now, launcher: launcher)
        if let due = cleanupAt, now >= due { runPostStartupCleanup() }
        if let due = leaveDeadline, now >= due { finishGracefulStop() }
        if let due = recovery.next, now >= due { recreateInstanceFilesIfMissing() }
        runner?.restartRunnerIfNeeded(at: now)
        guest?.renewIfDue(at: now)
        group?.performDueActions()
        if let status = group?.outcome, outcome == nil {
            outcome = .workload(waitStatus: status, failure: nil)
        }
    }

    private func handleStartupTimeout() {
        let step: SlowStartDiagnosis.StartupPhase =
            !sidecar.isReady ? .sidecar : hasNetwork ? .files : .network
        switch lateStart.diagnoseTimeout(
            step, of: sidecar.isReady ? [builder, initProcess] : [sidecar.processID], plan)
        {
        case .waitAgain: startDeadline = MonotonicTime.current().nanoseconds &+ LaunchSupervisor.startTimeout
        case .waitWithoutLimit: startDeadline = nil
        case .fail(let what, let seen):
            failLaunch(what, fix: seen + (sidecar.isReady ? "" : directory.logTail()))
        }
    }

    /// Recreates the instance's files if they were removed.
    private func recreateInstanceFilesIfMissing() {
        guard let renewed = recovery.recreateIfIncomplete(directory, plan) else { return }
        directory = renewed
        if let previous = notify, let new = plan.notify.flatMap({ try? SystemdNotifyRelay($0) }) {
            previous.forwardPendingMessages()
            close(previous.socket)
            notify = new
        }
        ports.rewriteBindResultsFile()
        sidecar.askSidecarToRecreateInstanceFiles()
        sendToInit(.followHost)
    }

    // MARK: Messages

    private func readBuilderReports() {
        while builderChannel >= 0 {
            switch UnixSocketPacket.receive(from: builderChannel) {
            case .nothing: return
            case .end:
                close(builderChannel)
                builderChannel = -1
            case .packet(let packet):
                handleBuilderMessage(BuilderToLauncherMessage(packet.bytes), descriptors: packet.descriptors)
            }
        }
    }

    private func handleBuilderMessage(_ report: BuilderToLauncherMessage?, descriptors: [Int32]) {
        switch report {
        case .network(let network):
            guard !descriptors.isEmpty else { return }
            hasNetwork = true
            sidecar.storeAndSendNetworkSetup(network, descriptors: descriptors)
            if !network.hasTAP, !plan.configuration.egress.isEmpty {
                StandardStreams.printError(
                    "warning: egress is unreachable without /dev/net/tun; "
                        + HostPlatform.current.adviceForTUN)
            }
        case .dials:
            if let socket = descriptors.first { sidecar.setConnectAttemptQueue(netlinkSocket: socket) }
        case .packets:
            if let socket = descriptors.first { sidecar.setPacketQueue(netlinkSocket: socket) }
        case .initial(let process):
            initProcess = process
            if let status = unknownChildren.removeValue(forKey: process) { handleInitExit(status) }
        case .failed(let reason): failLaunch(reason, fix: "")
        case nil: return
        }
        startWorkloadIfReady()
    }

    private func readInitReports() {
        while initChannel >= 0 {
            switch UnixSocketPacket.receive(from: initChannel) {
            case .nothing: return
            case .end:
                // Init is exiting. The outcome is set when it is reaped.
                close(initChannel)
                initChannel = -1
            case .packet(let packet): handle(InitToLauncherMessage(packet.bytes), from: packet.sender)
            }
        }
    }

    private func handle(_ report: InitToLauncherMessage?, from sender: pid_t) {
        switch report {
        case .prepared:
            workload = sender
            startWorkloadIfReady()
        case .failed(let reason): failLaunch(reason, fix: "")
        case .notExecuted(let code): failure = LaunchFailure(executing: plan.command[0], code: code)
        case .stopped(let signal): JobControl.suspendLauncher(with: signal, untilReadable: initChannel)
        case .ended(let status): waitStatus = status
        case .continued, nil: return
        }
    }

    private func readSidecarMessages() {
        while sidecar.control >= 0 {
            switch UnixSocketPacket.receive(from: sidecar.control) {
            case .nothing: return
            case .end: sidecar.closeControlSocket()
            case .packet(let packet):
                handle(try? SidecarMessage(canonical: packet.bytes), packet.descriptors)
                for descriptor in packet.descriptors { close(descriptor) }
            }
        }
    }

    private func handle(_ message: SidecarMessage?, _ descriptors: [Int32]) {
        switch message {
        case .ready:
            sidecar.markSidecarReady(at: MonotonicTime.current().nanoseconds)
            startWorkloadIfReady()
        case .failed(let reason): if !isRunning { failLaunch(reason, fix: "") }
        case .needsNode: startNodeForSidecar()
        case .startStack:
            sidecar.startChildRequestedBySidecar(.stack, descriptors: descriptors, launcherPID: launcher)
        case .endStack: sidecar.children.killAll(.stack)
        case .startScripts:
            sidecar.startChildRequestedBySidecar(.scripts, descriptors: descriptors, launcherPID: launcher)
        case .endScripts: sidecar.children.killAll(.scripts)
        case .startState:
            sidecar.startChildRequestedBySidecar(.state, descriptors: descriptors, launcherPID: launcher)
        case .endState: sidecar.children.killAll(.state)
        case .startHTTP:
            sidecar.startChildRequestedBySidecar(.http, descriptors: descriptors, launcherPID: launcher)
        case .refused(let what): refusals.reportRefusal(what)
        case .speaks(let version): sidecar.handleSidecarProtocolLevel(version)
        case .keep(let name): sidecar.retainSocketAcrossRestarts(name, descriptors)
        case .release(let name): sidecar.releaseRetainedSocket(name)
        case .goOn(let dial): sidecar.releaseQueuedConnectAttempt(dial)
        case .verdict(let packet, let passes): sidecar.passOrDropQueuedPacket(packet, passes: passes)
        case .left: finishGracefulStop()
        case .openPort(let line):
            if plan.configuration.isGateway || plan.configuration.workload == .sites {
                ports.sendPublishedPortSocket(for: line, to: sidecar)
            }
        // If a `publish` entry changed, stop the old gateways (the sidecars that serve published ports). An old gateway gets no
        // config updates, and might serve clients that the new config rejects.
        case .keepPorts(let lines):
            if ports.closeSockets(except: lines) { sidecar.stopReplacedGatewaySidecars() }
        case .handsOver:
            if isRunning { sidecar.beginReplacingGatewaySidecar(at: MonotonicTime.current().nanoseconds) }
        case .clientRefused: ports.notifyForwarderOfUnservedClient()
        case .draining, .undelivered, .unknown, nil: return
        }
    }

    /// Flushes the logs and records the outcome. Call after all of the workload's processes have exited.
    ///
    /// - Returns: a message if the memory limit has caused a process to be killed, and that hasn't been reported yet.
    func flushLogsAndRecordOutcome(_ outcome: LaunchOutcome) -> String? {
        group?.drainLogs()
        let exceeded = plan.limited?.takeOOMKillMessage()
        log?.logLaunchOutcome(outcome, reason: exceeded)
        return exceeded
    }

    /// Closes the socket for `mesh exec` and the launcher's copies of the published ports' sockets. Those copies stay open if
    /// this launch is a gateway (a sidecar without a program).
    func closeListeners() {
        recovery.stopWatching()
        close(directory.orders.listener)
        guard !plan.configuration.isGateway else { return }
        for socket in plan.published { close(socket) }
        _ = ports.closeSockets(except: [])
    }

    private func startNodeForSidecar() {
        // Check this instance's directory too. A node exits when the node's directory is deleted, and the same cleanup may have
        // deleted the instance's.
        if isRunning { recovery.scheduleDirectoryCheck() }
        nodeRequests += 1
        do throws(LaunchFailure) {
            try NodeStarter.startOnSidecarRequest(
                plan.paths, throwsLastError: !isRunning && nodeRequests > Limits.nodeStartsMaximum)
        } catch {
            // Failing to start the node is fatal only during startup. Later, the sidecar simply asks for the node again.
            if !isRunning { failLaunch(error.description, fix: "") }
        }
    }

    private func startWorkloadIfReady() {
        guard !isRunning, outcome == nil, sidecar.isReady,
            hasNetwork && workload != 0 || plan.configuration.isGateway
        else { return }
        guard lease?.refreshDeadlineAndCheckLease(at: MonotonicTime.current().nanoseconds) != false else {
            return failLaunch("this host doesn't hold the lease to run the service", fix: "see mesh ps")
        }
        isRunning = true
        if plan.configuration.isGateway {
            ports.notifyForwarderOfUnservedClient()
        } else {
            _ = write(startPipe, [1], 1)
            close(startPipe)
            startPipe = -1
            if !plan.configuration.programs.isEmpty { group = MultiProgramRunner(plan, channel: initChannel) }
            sidecar.handleWorkloadStart(workload)
        }
        cleanupAt = MonotonicTime.current().nanoseconds &+ LaunchSupervisor.cleanupDelay
        runner = RunnerWatchdog(plan.paths, at: MonotonicTime.current().nanoseconds)
    }

    /// Removes files left by killed launchers. Unless the launcher is exiting, also recreates missing instance files, and
    /// releases memory that was needed only for startup.
    func runPostStartupCleanup(isExiting: Bool = false) {
        guard cleanupAt != nil else { return }
        cleanupAt = nil
        removeAbandonedDirectories(in: plan.paths.instancesDirectory, lockName: InstanceDirectory.launchName)
        RunViewBackingDirectory.removeAbandonedViews()
        guard !isExiting else { return }
        recreateInstanceFilesIfMissing()
        mesh_release_start_memory()
    }

    // MARK: Children

    func sendToInit(_ order: LauncherToInitCommand) {
        if initChannel >= 0 { UnixSocketPacket.send(order.encoded(), to: initChannel) }
    }

    /// Accepts clients, such as `mesh exec`, that want to run another program in the workload. Passes their connections to the
    /// workload's init process.
    private func acceptAndPassExecClientsToInit() {
        while let connection = directory.orders.accept() {
            if initChannel >= 0 {
                UnixSocketPacket.send(
                    LauncherToInitCommand.serve.encoded(), descriptors: [connection], to: initChannel)
            }
            close(connection)
        }
    }

    func reapChildren() {
        var status: Int32 = 0
        while true {
            let child = waitpid(-1, &status, WNOHANG | Int32(bitPattern: UInt32(__WALL)))
            guard child > 0 else { return }
            // Read the children's messages after reaping. A child reports its error just before it exits, so an earlier read
            // could miss the report.
            readBuilderReports()
            readInitReports()
            readSidecarMessages()
            switch child {
            case builder: handleBuilderExit(status)
            case sidecar.processID: handleSidecarExit(status)
            case initProcess: handleInitExit(status)
            case _ where sidecar.handleChildExit(child, status: WaitStatus(raw: status)): continue
            case _ where docker?.handleChildExit(child, status: status) == true: continue
            case _ where guest?.handleChildExit(child, status: status) == true: continue
            default: unknownChildren[child] = status
            }
        }
    }

    private func handleBuilderExit(_ status: Int32) {
        builder = 0
        let status = WaitStatus(raw: status)
        guard status != .exited(code: 0) else { return }
        failLaunch("the namespace setup process failed with \(status.text)", fix: "")
    }

    private func handleSidecarExit(_ status: Int32) {
        sidecar.resetAndScheduleRestart(at: MonotonicTime.current().nanoseconds, isClean: status == 0)
        if plan.configuration.isBeside { finishGracefulStop() }
        guard !isRunning else { return }
        failLaunch(
            "mesh-sidecar ended with \(WaitStatus(raw: status).text) before it was ready",
            fix: "sidecar log:" + directory.logTail())
    }

    private func handleInitExit(_ status: Int32) {
        initProcess = 0
        guard isRunning else {
            return failLaunch(
                "the workload's init process ended with \(WaitStatus(raw: status).text)", fix: "")
        }
        guard outcome == nil else { return }
        // Fall back to init's wait status if init reported none for the program. If init was killed, the program died with it.
        outcome = .workload(waitStatus: waitStatus ?? status, failure: failure)
    }

    /// Fails the launch, unless it already has an outcome.
    private func failLaunch(_ what: String, fix: String) {
        guard outcome == nil else { return }
        outcome = .failure(LaunchFailure(what, fix: fix))
    }
}
