// Reports the state of this host's instances to the placer, which schedules instances onto hosts.

import Identity
import Orders
import Placement
import Primitives
import Workloads

extension InstanceSupervisor {
    struct InstanceStateReport {
        var all: [Slot: HostPlacer.LocalInstance] = [:]
        /// The next time at which an instance's state changes merely because time has passed.
        var next: MonotonicTime?
    }

    /// Returns the state of the local instances that were deployed to `scope`: either this host alone, or all joined hosts.
    ///
    /// - Parameters:
    ///   - reloading: the instances whose sidecars haven't confirmed a new config yet.
    ///   - recording: the workloads whose volumes are still being checked.
    func makeInstanceStateReport(
        in scope: DeploymentOrderScope, awaitingReload reloading: Set<Slot> = [],
        awaitingVolumeCheck recording: Set<WorkloadName> = [],
        at now: MonotonicTime
    ) -> InstanceStateReport {
        var launches = InstanceStateReport()
        // Don't report that an instance runs the current version (`settled`) while its sidecar hasn't confirmed a config reload,
        // or while an instance of the previous version is still present.
        let unsettled = reloading.union(kept.values.filter(\.isPredecessor).map { Slot($0.slot.workload) })
        for entry in kept.values where entry.placement.scope == scope && !entry.isExtraInstance {
            var launch = HostPlacer.LocalInstance(
                epoch: entry.placement.epoch, version: entry.placement.version, standing: .starting)
            switch entry.phase {
            case .running(let process, let since):
                let next = reportRunningInstanceState(
                    of: entry, programStart: begun[process], since: since, into: &launch, at: now)
                launches.next = .earlier(launches.next, next)
                if unsettled.contains(entry.slot) { launch.signs?.remove(.settled) }
            case .ending where !entry.isWanted: launch.standing = .ending
            case .ending: launch.signs = entry.endsUnhealthy == nil ? [] : .unhealthy
            // Report the instance as stopping until the state of its volumes has been recorded. Otherwise, if a user removed
            // files right after `mesh stop`, the removal would be attributed to the program.
            case .idle where !entry.isWanted && recording.contains(entry.slot.workload):
                launch.standing = .ending
            // A stopped instance isn't reported. The supervisor retains the instance only for display, and to keep the changes
            // that the instance made to its image's files.
            case .idle where !entry.isWanted: continue
            case .idle(let due): fillInNonRunningState(of: entry, willRestart: due != nil, &launch)
            }
            launches.all[entry.slot] = launch
        }
        return launches
    }

    /// Fills in `launch` for a running instance, and returns when its state must next be evaluated.
    private func reportRunningInstanceState(
        of entry: SupervisedInstance, programStart begun: MonotonicTime?, since: MonotonicTime,
        into launch: inout HostPlacer.LocalInstance,
        at now: MonotonicTime
    ) -> MonotonicTime? {
        let health = entry.overallHealth?.state
        var signs: InstanceStateFlags = health == .unhealthy ? .unhealthy : []
        if entry.spec.runsAtMostOnce, entry.placement.scope == .domain,
            entry.spec.placement.count != .eachHost
        {
            signs.insert(.once)
        }
        defer { launch.signs = signs }
        guard let begun else {
            // Poll, because no event notifies the runner that a program has started.
            return now + (now - since < .seconds(2) ? .milliseconds(10) : Limits.startedDuration)
        }
        let settled = begun + Limits.startedDuration
        let proved = begun + Limits.provingDuration
        let isChecked = health != nil || entry.spec.readiness != nil
        signs.insert(.started)
        if health == .healthy { signs.insert(.healthy) }
        if settled <= now { signs.insert(.settled) }
        if entry.isReady, health ?? .healthy == .healthy, isChecked || settled <= now {
            signs.formUnion(.ready)
            launch.standing = .ready
            launch.isOnTrial =
                !isChecked && !IdentityPattern.meshOwn.matches(entry.slot.workload) && now < proved
        }
        return settled > now ? settled : launch.isOnTrial ? proved : nil
    }

    private func fillInNonRunningState(
        of entry: SupervisedInstance, willRestart startsAgain: Bool, _ launch: inout HostPlacer.LocalInstance
    ) {
        let text = entry.lastEnd?.text ?? ""
        guard !startsAgain else {
            launch.signs = entry.failures > 0 ? .ended : []
            // A job with a retry limit uses up its retries on this host instead of moving, because the job would fail in the same
            // way on another host.
            if entry.failures >= Limits.failuresBeforeMove,
                entry.spec.job.retries == nil || entry.lastEnd?.isProgramResult != true
            {
                launch.standing = .failing(text)
            }
            return
        }
        let isClean = entry.lastEnd?.isClean ?? true
        var signs: InstanceStateFlags = isClean ? [.started, .settled] : .ended
        if case .exited(code: 0, _)? = entry.lastEnd { signs.insert(.succeeded) }
        if entry.spec.schedule.isSet {
            // A workload that waits for its scheduled time counts as ready.
            signs.formUnion(.ready)
            launch.standing = .ready
        } else {
            launch.standing = isClean ? .completed : .failing(text)
            if !isClean, entry.lastEnd?.isProgramResult == true { signs.insert(.failed) }
        }
        launch.signs = signs
    }
}

extension Limits {
    /// How long a program must keep running to be considered successfully started.
    package static let startedDuration = MonotonicTime.Duration.milliseconds(200)
    /// The time after which a program is considered started even if it has received almost no CPU time.
    static let undecidedStartMaximum: MonotonicTime.Duration = .seconds(30)
    /// How long the program of a new version must run before the version counts as working. A health or readiness check can
    /// confirm the version earlier.
    package static let provingDuration = MonotonicTime.Duration.seconds(5)
    /// The number of consecutive failures after which the instance may move to another host. The same limit applies to failed
    /// image pulls.
    static let failuresBeforeMove = 3
}
