// mesh-runner: keeps its user's workloads running.
//
// Theory of operation
//
//   One thread polls the control socket, its clients, signals, and a pidfd for each launcher. Deployment orders go to a placer
//   (`PlacementContext`), which assigns instances to this host. InstanceSupervisor decides when each is started, checked and
//   stopped. Normally only the runner changes the supervisor; components get a copy, and report back through results or
//   callbacks.
//
//   Launchers run in their own sessions and survive the runner. The next runner adopts them from their records, but normally
//   can't get their exit codes, because it isn't their parent.

import CLinuxShims
import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package final class Runner {
    let files: ManagedInstanceFiles
    let launch: LauncherSpawner
    let log: (String) -> Void
    private let signals: Int32
    var supervisor = InstanceSupervisor()
    var timetable = JobTimetable()
    private var clock = ClockStepDetector()
    /// The scheduler for the workloads that are deployed to this host alone, rather than to the whole domain.
    let own: PlacementContext
    /// The scheduler for the workloads that are deployed to the whole domain, or nil if this host doesn't take part in a domain's
    /// scheduling.
    var placing: PlacementContext?

    // Each of the following components keeps its own state, and holds no reference back to this `Runner`.
    let poller: EventPoller
    let instances: RunningInstanceLocator
    let dismissal: HostExclusionDetector
    let relay: DomainStoreRelayConnection
    let monitor: HistoryAndAlertMonitor
    let quiescence: RunnerIdleTracker
    private let recovery: RuntimeDirectoryRecovery
    let shutdown: ShutdownSequence
    var gateway: GatewayReconciler
    let leases: LeaseEnforcer
    let admission: VolumeCheckScheduler
    var startupHold = PostBootServerStartDelay()
    let carriedVolumes: EmbeddedFileWriter
    let strandedChanges: LeftoverWritableLayerTracker
    let prefetcher: ImagePrefetcher
    let launchWatcher: LauncherWatcher
    let checks: RunningHealthChecks
    let reloads: SidecarConfigReloader
    let programStops: UnhealthyProgramStopper
    let clients: RunnerClientRegistry
    private let sampler = UsageSampler()
    var volumeUses: VolumeLastUseTracker
    var hostAgent = HostAgentProcess()
    var history: HistoryRecorder { monitor.history }

    private var shouldExit = false
    /// When the idle runner exits; nil while it has work, such as a workload, a client or alert receivers.
    private var idleUntil: MonotonicTime?
    /// When to return unused memory to the system; nil if that was already done.
    private var trimMemoryAt: MonotonicTime?

    /// Creates a runner.
    ///
    /// - Parameters:
    ///   - listener: the control socket.
    ///   - signals: a signalfd for the signals that the runner handles.
    init(
        files: ManagedInstanceFiles, launch: LauncherSpawner, listener: Int32, signals: Int32,
        log: @escaping (String) -> Void
    ) {
        self.files = files
        self.launch = launch
        self.log = log
        self.signals = signals
        let paths: MeshPaths = files.paths
        poller = EventPoller(log: log)
        own = PlacementContext(own: paths, log: log)
        volumeUses = VolumeLastUseTracker(paths: paths)
        instances = RunningInstanceLocator(paths: paths)
        dismissal = HostExclusionDetector(paths: paths, log: log)
        relay = DomainStoreRelayConnection(paths: paths, poller: poller, log: log)
        monitor = HistoryAndAlertMonitor(host: own.host, launch: launch, poller: poller, instances: instances)
        quiescence = RunnerIdleTracker(paths: paths, poller: poller, log: log)
        recovery = RuntimeDirectoryRecovery(launch: launch, log: log)
        shutdown = ShutdownSequence(launch: launch, log: log)
        gateway = GatewayReconciler(instances: instances)
        leases = LeaseEnforcer(paths: paths, log: log)
        admission = VolumeCheckScheduler(launch: launch, poller: poller)
        carriedVolumes = EmbeddedFileWriter(paths: paths, log: log)
        strandedChanges = LeftoverWritableLayerTracker(launch: launch)
        prefetcher = ImagePrefetcher(launch: launch, poller: poller)
        launchWatcher = LauncherWatcher(files: files, poller: poller)
        checks = RunningHealthChecks(poller: poller)
        reloads = SidecarConfigReloader(poller: poller, instances: instances, log: log)
        programStops = UnhealthyProgramStopper(poller: poller, instances: instances, log: log)
        clients = RunnerClientRegistry(listener: listener, poller: poller)
        poller.watch(signals, as: .signals)
    }

    // MARK: Event loop

    /// Runs the event loop until the runner is idle, is asked to exit, is replaced by another runner, or has finished a host
    /// shutdown. Except in a shutdown, programs keep running.
    package func run() {
        adoptRunningInstances()
        carriedVolumes.discoverVolumesOfPreviousRunner(supervisor)
        var tokens = [UInt64](repeating: 0, count: 64)
        var due: MonotonicTime?
        defer { launchWatcher.removeAbandonedDirectoriesIfDue(at: MonotonicTime.current(), isExiting: true) }
        while true {
            if !sendHeartbeatIfNoReconcileNeeded(nextDeadline: due, at: MonotonicTime.current()) {
                guard runReconcilePass() else { return }
                due = nextDeadline(at: MonotonicTime.current())
            }
            let count = poller.wait(for: &tokens, milliseconds: preparePollTimeout(until: due))
            for token in tokens.prefix(count) { handleEvent(token) }
        }
    }

    /// Handles a wakeup that needs no reconcile pass, by sending the heartbeat if it is due. Returns false, and does nothing, if
    /// a reconcile pass is needed.
    private func sendHeartbeatIfNoReconcileNeeded(nextDeadline due: MonotonicTime?, at now: MonotonicTime)
        -> Bool
    {
        guard let placing, quiescence.canSkipReconcile(placing, before: due, at: now) else { return false }
        monitor.alerts.detectHostSuspension(at: now)
        placing.sendHeartbeatIfDue(at: now)
        relay.sendPendingStoreUpdates(from: placing, at: now)
        return true
    }

    /// Runs one reconcile pass.
    ///
    /// - Returns: false if the runner should exit.
    private func runReconcilePass() -> Bool {
        let start = MonotonicTime.current()
        if recovery.consumeLauncherRestartDeadline(at: start) { restartUnreachableLaunchers(at: start) }
        guard recovery.recreateMissingLockAndSocket(clients: clients, leases: leases, at: start) else {
            return false
        }
        if quiescence.hasEvent, !quiescence.isQuiescent {
            trimMemoryAt = MonotonicTime.current() + .seconds(5)
        }
        if shutdown.allowsScheduling {
            clock.retryLaunchesIfClockStepped(at: Now.current(), for: &supervisor)
            startDueScheduledRuns()
            sampler.sampleUsageIfDue(supervisor, own, placing, at: MonotonicTime.current())
        }
        reconcileInstances()
        advanceShutdown(at: MonotonicTime.current())
        programStops.killOverduePrograms(at: MonotonicTime.current())
        launchWatcher.enforceDrainTimeouts(
            supervisor, isShuttingDown: shutdown.isActive, at: MonotonicTime.current())
        launchWatcher.removeAbandonedDirectoriesIfDue(at: MonotonicTime.current())
        updateHistoryAndAlerts(at: MonotonicTime.current())
        if dismissal.current == nil {
            hostAgent.reapAndStartAgentIfNeeded(
                local: own, domain: placing, spawner: launch, at: MonotonicTime.current())
        }
        clients.notifyWatchers(of: stateSnapshotForWatchers)
        quiescence.updateAfterReconcile(
            supervisor, own, placing, isBusy: shutdown.isActive || relay.isBacklogged,
            at: MonotonicTime.current())
        let isWaiting: Bool =
            !launchWatcher.draining.isEmpty || supervisor.kept.values.contains(where: \.phase.isEnding)
        if shouldExit || shutdown.isDone && !isWaiting { return false }
        return !hasIdleTimeoutExpired(at: MonotonicTime.current())
    }

    private func advanceShutdown(at now: MonotonicTime) {
        switch shutdown.advanceShutdownStep(supervisor, placing, at: now) {
        case .stopAllButStore?: performSupervisorActions(supervisor.stopAll(sparing: .domainStore, at: now))
        case .stopAll?: performSupervisorActions(supervisor.stopAll(at: now))
        case nil: return
        }
    }

    private func updateHistoryAndAlerts(at now: MonotonicTime) {
        monitor.updateHistoryAndAlerts(
            supervisor, own, placing, isQuiescent: quiescence.isQuiescent,
            isDismissed: dismissal.current != nil, at: now)
        if let placing, placing.hasSyncedDomainState(at: now) {
            relay.sendPendingStoreUpdates(from: placing, at: now)
        }
    }

    private func hasIdleTimeoutExpired(at now: MonotonicTime) -> Bool {
        guard supervisor.kept.isEmpty, own.placer.hostStatus.assignments.isEmpty, clients.isEmpty,
            !monitor.alerts.hasReceivers, !admission.isExamining, launchWatcher.draining.isEmpty
        else {
            idleUntil = nil
            return false
        }
        let until = idleUntil ?? now + Limits.runnerIdleTimeout
        idleUntil = until
        return until <= now
    }

    /// Returns the time of the earliest timer. The timers of the domain's placer (scheduler) are excluded, because heartbeats
    /// postpone them.
    private func nextDeadline(at now: MonotonicTime) -> MonotonicTime? {
        let times = [
            supervisor.nextDeadline, programStops.nextKillDeadline, own.nextDeadline,
            nextScheduleCheck(at: now), sampler.next, idleUntil,
            monitor.nextDeadline(placing, isQuiescent: quiescence.isQuiescent, at: now),
            hostAgent.nextWakeTime(at: now),
            placing?.leases.nextDeadline, gateway.nextCheckAt,
            launchWatcher.nextDeadline, recovery.nextDeadline, shutdown.nextDeadline(at: now),
            admission.nextRetryTime, startupHold.end, clock.nextCheckTime(for: supervisor, at: now),
        ]
        return times.compactMap { $0 }.min()
    }

    /// Returns the poll timeout in milliseconds, and trims memory before a long wait.
    private func preparePollTimeout(until due: MonotonicTime?) -> Int32 {
        let now = MonotonicTime.current()
        let isOver: Bool = trimMemoryAt.map { $0 <= now } ?? false
        if isOver { trimMemoryAt = nil }
        let retryAt: MonotonicTime? =
            relay.isBacklogged && relay.token != nil ? now + .milliseconds(100) : nil
        let next = [due, placing?.nextDeadline, placing?.nextHeartbeatTime, trimMemoryAt, retryAt].compactMap
        { $0 }.min()
        let left: MonotonicTime.Duration? = next.map { $0 - now }
        // Release memory before a long wait, because handling a timer pages in megabytes of code that an idle runner doesn't need.
        if isOver || trimMemoryAt == nil && left.map({ $0 > .seconds(5) }) != false {
            launch.platform.releaseMemory()
        }
        return left.map { $0.nanoseconds == 0 ? 0 : Int32(clamping: $0.milliseconds + 1) } ?? -1
    }

    private func handleEvent(_ token: UInt64) {
        if case .files? = poller.sources[token] { return quiescence.handleFileChange() }
        if token != relay.token { quiescence.recordNonHeartbeatEvent() }
        switch poller.sources[token] {
        case .listener?: clients.acceptConnection()
        case .signals?:
            var signal = mesh_signal()
            var isExitRequested: Bool = false
            while mesh_read_signal(signals, &signal) == 0 {
                if !recovery.handleSignal(signal) { isExitRequested = true }
            }
            guard isExitRequested else { return }
            // If only the runner is stopped, it exits and leaves the workloads to the next runner. If the host is shutting down,
            // there is no next runner, so stop them.
            if !shutdown.isActive, SystemShutdownDetector.isInProgress {
                shutdown.begin(supervisor, placing, at: MonotonicTime.current())
            } else {
                shouldExit = true
            }
        case .client(let client)?: serveClient(client, token)
        case .launch(let name, let process, let pidfd)?:
            poller.removeToken(token)
            close(pidfd)
            launchWatcher.closeExitNoticeFIFO(of: process)
            handleLauncherExit(name, process)
            if launchWatcher.stopTrackingDrainingLauncher(process) {
                ChildProcess.wait(for: process, statusIfNoChild: -1)
            }
            carriedVolumes.removeUnusedGeneratedVolumes(supervisor, own, placing)
        case .exitNotice(let process)?:
            if let slot = launchWatcher.readExitNotice(
                of: process, supervisor, staysUp: isWorkloadMeantToKeepRunning)
            {
                handleLauncherExit(slot, process)
            }
            carriedVolumes.removeUnusedGeneratedVolumes(supervisor, own, placing)
        case .drainingLaunch(let process, let pidfd)?:
            poller.removeToken(token)
            close(pidfd)
            launchWatcher.stopTrackingDrainingLauncher(process)
            ChildProcess.wait(for: process, statusIfNoChild: -1)
        case .check(let name)?: handleHealthCheckEvent(name)
        case .ending(let ending)?: programStops.finishStopIfProgramExited(ending, pollerToken: token)
        case .reload(let slot)?:
            if reloads.readResponseAndCheckIfRestartNeeded(for: slot, supervisor) {
                performSupervisorActions(supervisor.restart(slot, at: MonotonicTime.current()))
            }
        case .fetch(let name, let pidfd)?:
            poller.removeToken(token)
            close(pidfd)
            prefetcher.handlePullExit(for: name)
        case .examination(let name, let pidfd)?:
            poller.removeToken(token)
            close(pidfd)
            admission.handleCheckProcessExit(of: name, placement: placing)
        case .update(let placing, let pidfd)?:
            poller.removeToken(token)
            close(pidfd)
            placing.updates.reapUpdateProcessAndPublishResults(placing)
        case .delivery(let pidfd)?:
            poller.removeToken(token)
            close(pidfd)
        case .files?, nil: return
        }
    }
}
