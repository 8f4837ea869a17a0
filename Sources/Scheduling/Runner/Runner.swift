// mesh-runner: keeps its user's workloads running.
//
// Theory of operation
//
//   One thread polls the control socket, its clients, signals, and a pidfd for each launcher. Deployment orders go to a
//   placer (`PlacementContext`), which assigns instances to this host. InstanceSupervisor decides when each is started,
//   checked and stopped. Only the runner changes the supervisor; components get a copy, and report back
//   through results or callbacks.
//
//   Launchers run in their own sessions and survive the runner. The next runner adopts them from their
//   records, but can't get their exit codes, because it isn't their parent.

import CLinuxShims
import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package final class Runner {
    let files: ManagedFiles
    let launch: Launch
    let log: (String) -> Void
    private let signals: Int32
    var supervisor = InstanceSupervisor()
    var timetable = Timetable()
    private var clock = ClockStepDetector()
    /// The placer (scheduler) for this host's local deployment orders.
    let own: PlacementContext
    /// The placer for the domain's orders, or nil if this host isn't in a domain.
    var placing: PlacementContext?

    // The components below own their state, and hold no reference to the runner.
    let poller: EventPoller
    let instances: InstanceLocator
    let dismissal: DismissalWatch
    let relay: StoreConnection
    let monitor: HostMonitor
    let quiescence: QuiescenceTracker
    private let recovery: RuntimeRecovery
    let shutdown: ShutdownSequence
    var gateway: GatewayReconciler
    let leases: LeaseEnforcer
    let admission: VolumeAdmission
    var startupHold = StartupHold()
    let carriedVolumes: EmbeddedVolumeFiles
    let strandedChanges: StrandedChanges
    let prefetcher: ImagePrefetcher
    let launchWatcher: LaunchWatcher
    let checks: ActiveChecks
    let reloads: ConfigReloads
    let programStops: ProgramStops
    let clients: RunnerClients
    private let sampler = UsageSampler()
    var volumeUses: VolumeUsageTimes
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
        files: ManagedFiles, launch: Launch, listener: Int32, signals: Int32, log: @escaping (String) -> Void
    ) {
        self.files = files
        self.launch = launch
        self.log = log
        self.signals = signals
        let paths: MeshPaths = files.paths
        poller = EventPoller(log: log)
        own = PlacementContext(own: paths, log: log)
        volumeUses = VolumeUsageTimes(paths: paths)
        instances = InstanceLocator(paths: paths)
        dismissal = DismissalWatch(paths: paths, log: log)
        relay = StoreConnection(paths: paths, poller: poller, log: log)
        monitor = HostMonitor(host: own.host, launch: launch, poller: poller, instances: instances)
        quiescence = QuiescenceTracker(paths: paths, poller: poller, log: log)
        recovery = RuntimeRecovery(launch: launch, log: log)
        shutdown = ShutdownSequence(launch: launch, log: log)
        gateway = GatewayReconciler(instances: instances)
        leases = LeaseEnforcer(paths: paths, log: log)
        admission = VolumeAdmission(launch: launch, poller: poller)
        carriedVolumes = EmbeddedVolumeFiles(paths: paths, log: log)
        strandedChanges = StrandedChanges(launch: launch)
        prefetcher = ImagePrefetcher(launch: launch, poller: poller)
        launchWatcher = LaunchWatcher(files: files, poller: poller)
        checks = ActiveChecks(poller: poller)
        reloads = ConfigReloads(poller: poller, instances: instances, log: log)
        programStops = ProgramStops(poller: poller, instances: instances, log: log)
        clients = RunnerClients(listener: listener, poller: poller)
        poller.watch(signals, as: .signals)
    }

    // MARK: Event loop

    /// Runs the event loop until the runner is idle, is asked to exit, is replaced by another runner, or has finished a host
    /// shutdown. Except in a shutdown, programs keep running.
    package func run() {
        adoptRunningInstances()
        carriedVolumes.load(supervisor)
        var tokens = [UInt64](repeating: 0, count: 64)
        var due: MonotonicTime?
        while true {
            if !sendHeartbeatIfIdle(before: due, at: MonotonicTime.current()) {
                guard reconcile() else { return }
                due = nextDeadline(at: MonotonicTime.current())
            }
            let count = poller.wait(for: &tokens, milliseconds: timeout(until: due))
            for token in tokens.prefix(count) { handleEvent(token) }
        }
    }

    /// If no reconcile pass is needed, sends the heartbeat if it is due and returns true. Otherwise does nothing and returns false.
    private func sendHeartbeatIfIdle(before due: MonotonicTime?, at now: MonotonicTime) -> Bool {
        guard let placing, quiescence.canSkipReconcile(placing, before: due, at: now) else { return false }
        monitor.alerts.detectSuspension(at: now)
        placing.sendHeartbeat(at: now)
        relay.flush(placing, at: now)
        return true
    }

    /// Runs one reconcile pass.
    ///
    /// - Returns: false if the runner should exit.
    private func reconcile() -> Bool {
        let start = MonotonicTime.current()
        if recovery.takeExpiredTimeout(at: start) { restartUnreachableLaunches(at: start) }
        guard recovery.recover(clients, leases, at: start) else { return false }
        if quiescence.hasEvent, !quiescence.isQuiescent {
            trimMemoryAt = MonotonicTime.current() + .seconds(5)
        }
        if shutdown.allowsScheduling {
            clock.retryAfterClockStep(at: Now.current(), for: &supervisor)
            startScheduled()
            sampler.sample(supervisor, own, placing, at: MonotonicTime.current())
        }
        converge()
        advanceShutdown(at: MonotonicTime.current())
        programStops.killOverdue(at: MonotonicTime.current())
        launchWatcher.enforceTimeouts(
            supervisor, isShuttingDown: shutdown.isActive, at: MonotonicTime.current())
        updateMonitor(at: MonotonicTime.current())
        if dismissal.current == nil {
            hostAgent.reconcile(own, placing, launch, at: MonotonicTime.current())
        }
        clients.notifyWatchers(of: watchedState)
        quiescence.update(
            supervisor, own, placing, isBusy: shutdown.isActive || relay.isBacklogged,
            at: MonotonicTime.current())
        let isWaiting: Bool =
            !launchWatcher.draining.isEmpty || supervisor.kept.values.contains(where: \.phase.isEnding)
        if shouldExit || shutdown.isDone && !isWaiting { return false }
        return !isIdle(at: MonotonicTime.current())
    }

    private func advanceShutdown(at now: MonotonicTime) {
        switch shutdown.advance(supervisor, placing, at: now) {
        case .stopAllButStore?: execute(supervisor.stopAll(sparing: .domainStore, at: now))
        case .stopAll?: execute(supervisor.stopAll(at: now))
        case nil: return
        }
    }

    private func updateMonitor(at now: MonotonicTime) {
        monitor.update(
            supervisor, own, placing, isQuiescent: quiescence.isQuiescent,
            isDismissed: dismissal.current != nil, at: now)
        if let placing, placing.isSynced(at: now) { relay.flush(placing, at: now) }
    }

    private func isIdle(at now: MonotonicTime) -> Bool {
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

    /// Returns the earliest timer, excluding the domain placer's timers, which heartbeats postpone.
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
    private func timeout(until due: MonotonicTime?) -> Int32 {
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
        if token != relay.token { quiescence.recordEvent() }
        switch poller.sources[token] {
        case .listener?: clients.accept()
        case .signals?:
            var signal = mesh_signal()
            var isExitRequested: Bool = false
            while mesh_read_signal(signals, &signal) == 0 {
                if !recovery.handleSignal(signal) { isExitRequested = true }
            }
            guard isExitRequested else { return }
            // If only the runner is stopped, it exits and leaves the workloads to the next runner. If the host is shutting down,
            // there is no next runner, so stop them.
            if !shutdown.isActive, HostShutdown.isInProgress {
                shutdown.begin(supervisor, placing, at: MonotonicTime.current())
            } else {
                shouldExit = true
            }
        case .client(let client)?: serve(client, token)
        case .launch(let name, let process, let pidfd)?:
            poller.forget(token)
            close(pidfd)
            launchWatcher.closeExitNotice(of: process)
            handleExit(name, process)
            if launchWatcher.removeDraining(process) { ChildProcess.wait(for: process, statusIfNoChild: -1) }
            carriedVolumes.removeUnused(supervisor, own, placing)
        case .exitNotice(let process)?:
            if let slot = launchWatcher.readExitNotice(of: process, supervisor, staysUp: remainsAvailable) {
                handleExit(slot, process)
            }
            carriedVolumes.removeUnused(supervisor, own, placing)
        case .drainingLaunch(let process, let pidfd)?:
            poller.forget(token)
            close(pidfd)
            launchWatcher.removeDraining(process)
            ChildProcess.wait(for: process, statusIfNoChild: -1)
        case .check(let name)?: handleCheckEvent(name)
        case .ending(let ending)?: programStops.handleEvent(ending, token)
        case .reload(let slot)?:
            if reloads.handleResponse(for: slot, supervisor) {
                execute(supervisor.restart(slot, at: MonotonicTime.current()))
            }
        case .fetch(let name, let pidfd)?:
            poller.forget(token)
            close(pidfd)
            prefetcher.handleExit(name)
        case .examination(let name, let pidfd)?:
            poller.forget(token)
            close(pidfd)
            admission.handleExit(name, placing)
        case .update(let placing, let pidfd)?:
            poller.forget(token)
            close(pidfd)
            placing.updates.handleExit(placing)
        case .delivery(let pidfd)?:
            poller.forget(token)
            close(pidfd)
        case .files?, nil: return
        }
    }
}
