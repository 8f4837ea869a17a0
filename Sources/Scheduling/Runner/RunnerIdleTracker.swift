// Tracks whether anything has changed. In a domain, heartbeats wake the runner every second. If nothing has changed, the runner
// can skip its reconcile pass.

import Identity
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

final class RunnerIdleTracker {
    private let paths: MeshPaths
    private let poller: EventPoller
    private let log: (String) -> Void
    /// Whether the runner is idle, and so can handle a heartbeat without checking all its workloads again (a reconcile pass).
    private(set) var isQuiescent = false
    /// Whether anything other than a plain heartbeat has arrived since the runner last reconciled its workloads.
    private(set) var hasEvent = true
    private var changedAt = MonotonicTime(nanoseconds: 0)
    private var reconciledAt = MonotonicTime(nanoseconds: 0)
    /// The files through which other processes notify the runner. The list dates from when the runner last became idle.
    private var watchedPaths: [String] = []
    private var stamps: [FileModificationStamp] = []
    /// The wall clock minus the monotonic clock, in milliseconds.
    private var clockLead: Int64 = 0
    private var comparesAt = MonotonicTime(nanoseconds: 0)
    /// The notifier for changes of the watched files, created when the runner first becomes idle. If the kernel can't report
    /// changes, the files are compared about once per heartbeat.
    private var signal: FileChangeWatcher?
    /// Whether the watched files can be assumed to match `stamps` until the kernel reports a change.
    private var areStampsCurrent = false
    private var heldHosts: [String] = []

    init(paths: MeshPaths, poller: EventPoller, log: @escaping (String) -> Void) {
        self.paths = paths
        self.poller = poller
        self.log = log
    }

    func recordNonHeartbeatEvent() { hasEvent = true }

    func resetIdleTimer(at now: MonotonicTime) { (isQuiescent, changedAt) = (false, now) }

    /// Leaves the quiescent state if a file or the clock has changed.
    private func checkForFileOrClockChanges(at now: MonotonicTime) {
        let lead: Int64 = WallTime.current().milliseconds - Int64(now.nanoseconds / 1_000_000)
        if abs(lead - clockLead) > 1_000 { resetIdleTimer(at: now) }
        clockLead = lead
        guard !areStampsCurrent, comparesAt <= now else { return }
        comparesAt = now + Limits.heartbeatInterval * 3 / 4
        areStampsCurrent = signal?.watch(watchedPaths) == true
        let found: [FileModificationStamp] = watchedPaths.map(FileModificationStamp.init)
        if found != stamps { resetIdleTimer(at: now) }
        stamps = found
    }

    /// Handles a change in a watched file's directory.
    func handleFileChange() {
        signal?.discardPendingEvents()
        areStampsCurrent = false
    }

    /// Returns whether the runner can skip reconciling its workloads, and only has to send a heartbeat.
    ///
    /// - Parameter due: when the runner's earliest timer fires.
    func canSkipReconcile(_ placing: PlacementContext, before due: MonotonicTime?, at now: MonotonicTime)
        -> Bool
    {
        checkForFileOrClockChanges(at: now)
        // Reconciling the workloads costs more if there are many hosts. In that case, limit how often heartbeats trigger it.
        let isTooSoon: Bool =
            now < reconciledAt + Limits.heartbeatInterval * 3 / 4 && placing.placer.isLargeDomain
        guard isQuiescent || isTooSoon, !hasEvent, !placing.isOutdated, !placing.leases.hasInbox,
            !placing.reports.hasInbox
        else { return false }
        return MonotonicTime?.earlier(due, placing.nextDeadline).map({ now < $0 }) != false
    }

    /// Decides whether the runner is idle, after the runner has reconciled its workloads.
    func updateAfterReconcile(
        _ supervisor: InstanceSupervisor, _ own: PlacementContext, _ placing: PlacementContext?, isBusy: Bool,
        at now: MonotonicTime
    ) {
        (hasEvent, reconciledAt) = (false, now)
        guard let placing else { return resetIdleTimer(at: now) }
        if case let held = placing.placer.hostsWithDeferredFailover, held != heldHosts {
            if heldHosts.isEmpty {
                log(
                    "many hosts became unreachable at once; rescheduling their workloads gradually: "
                        + held.joined(separator: ", ")
                )
            }
            heldHosts = held
        }
        let isStarting: Bool = supervisor.kept.values.contains { entry in
            entry.phase.process.map { !supervisor.lasting.contains($0) } ?? false
        }
        let lastChange = max(changedAt, own.changedAt, placing.changedAt, placing.placer.hostsChangedAt)
        let wasQuiescent: Bool = isQuiescent
        isQuiescent =
            now - lastChange >= Limits.quiescenceDelay && !isStarting && placing.hasSyncedDomainState(at: now)
            && !placing.probe.isPressureRising && !isBusy
        guard isQuiescent, !wasQuiescent else { return }
        let paths: MeshPaths = self.paths.withCurrentDomain
        let keys: [String] = Set([paths.policyKeyDirectory, paths.policyDirectory]).sorted()
        let watched: [String] =
            [
                paths.trustBundleFile, paths.policyFile, paths.issuerCertificateFile, paths.replacedFile,
                paths.alertSettingsFile, paths.siteTroublesFile, paths.domainTroublesFile,
            ] + keys + VolumeLastUseTracker.watchedPaths(paths)
        guard watched != watchedPaths else { return }
        // Make the runner reconcile once more, because a file may have changed just before its modification stamp is recorded here.
        (watchedPaths, stamps, hasEvent) = (watched, watched.map(FileModificationStamp.init), true)
        placing.probe.forceMeasurement(at: now)
        areStampsCurrent = false
        guard self.signal == nil, let signal = FileChangeWatcher() else { return }
        self.signal = signal
        poller.watch(signal.descriptor, as: .files)
    }
}

extension Limits {
    /// The time without any change after which the runner counts as idle. An idle runner skips the reconcile pass when a
    /// heartbeat wakes it.
    static let quiescenceDelay = MonotonicTime.Duration.seconds(10)
}
