// Tracks the workloads of this host that are in a crash loop, have failed, or are unhealthy. Does no I/O.
//
// Theory of operation
//
//   A problem begins with an unrequested exit or a failed health check. The problem is resolved once all instances have stayed
//   healthy for a while. If a restarting program ran only briefly, or had failed before, that wait is twice as long as the
//   program's last run, within the bounds `Limits.calmDuration` and `Limits.calmMaximum`. A crash loop therefore normally
//   raises a single alert.

import Identity
import Orders
import Placement
import Primitives
import Workloads

struct ServiceAlertTracker {
    private struct UnresolvedProblem {
        var kind: AlertCondition.Kind
        var text: String
        /// How long the workload must stay healthy before its problem is resolved.
        var calm = Limits.calmDuration
        /// The version of the workload that failed. If another version is deployed, the problem is resolved once that version has
        /// stayed healthy for `Limits.calmDuration`, or sooner.
        var version: UInt64?
        var wellSince: MonotonicTime?
    }

    private var watches: [WorkloadName: UnresolvedProblem] = [:]
    /// When each workload last exited, within the last hour.
    private var ends: [WorkloadName: MonotonicTime] = [:]

    /// Creates the tracker. `known` has the problems that were found before `mesh-runner` restarted. Each such problem stays open
    /// until its workload has proved healthy.
    init(_ known: [AlertCondition] = []) {
        for trouble in known where trouble.kind.concernsService {
            if let name = trouble.workload {
                watches[name] = UnresolvedProblem(kind: trouble.kind, text: trouble.text)
            }
        }
    }

    func activeAlertConditions(hostName host: String) -> [AlertCondition] {
        watches.sorted { $0.key < $1.key }.map { AlertCondition($1.kind, "\($0)", on: host, $1.text) }
    }

    /// Records that an instance exited by itself, or was stopped as unhealthy.
    ///
    /// - Parameters:
    ///   - entry: the instance's state before the exit.
    ///   - how: a description of the exit, without the program's output.
    mutating func recordExit(
        _ entry: InstanceSupervisor.SupervisedInstance, _ end: LauncherExitResult, _ how: String,
        at now: MonotonicTime
    ) {
        let isClean = end.isClean && entry.endsUnhealthy == nil
        let restart = entry.spec.restart
        let startsAgain =
            restart == .always && !entry.spec.schedule.isSet
            || restart == .onFailure && !isClean && entry.jobLimitsAllowRetry(after: end, at: now)
        guard startsAgain || !isClean && end != .unseen else { return }
        var ran = MonotonicTime.Duration.seconds(0)
        if case .running(_, let since) = entry.phase { ran = now - since }
        recordUnresolvedProblem(
            entry.endsUnhealthy != nil ? .unhealthy : startsAgain ? .restarting : .failed, instance: entry,
            description: how, runDuration: ran,
            at: now)
    }

    /// Records that one program of a multi-program instance has exited and will be restarted.
    mutating func recordProgramExit(
        _ entry: InstanceSupervisor.SupervisedInstance, _ how: String, at now: MonotonicTime
    ) {
        recordUnresolvedProblem(
            .restarting, instance: entry, description: how,
            runDuration: ends[entry.slot.workload].map { now - $0 } ?? .seconds(0), at: now)
        // Require a longer healthy period before the problem counts as resolved. The launcher outlives the program, so the
        // launcher's delay before each restart keeps growing too.
        if let calm = watches[entry.slot.workload]?.calm {
            watches[entry.slot.workload]?.calm = calm + calm / 2
        }
    }

    private mutating func recordUnresolvedProblem(
        _ kind: AlertCondition.Kind, instance entry: InstanceSupervisor.SupervisedInstance,
        description how: String,
        runDuration ran: MonotonicTime.Duration,
        at now: MonotonicTime
    ) {
        let name = entry.slot.workload
        ends = ends.filter { now - $0.value < .seconds(3_600) }
        let isRelapse = ends.updateValue(now, forKey: name) != nil
        var watch = UnresolvedProblem(kind: kind, text: how, version: entry.placement.version)
        if kind == .restarting, isRelapse || ran < .seconds(12) {
            watch.calm = min(max(Limits.calmDuration, ran * 2), Limits.calmMaximum)
        }
        watches[name] = watch
    }

    mutating func updateHealth(_ supervisor: InstanceSupervisor, at now: MonotonicTime) {
        var (ill, versions): (Set<WorkloadName>, [WorkloadName: UInt64]) = ([], [:])
        for entry in supervisor.kept.values where entry.isWanted && !entry.isPredecessor {
            let name = entry.slot.workload
            let health = entry.overallHealth?.state
            if health == .unhealthy, watches[name] == nil, !name.isMeshOwn {
                watches[name] = UnresolvedProblem(
                    kind: .unhealthy, text: "fails its health check", calm: Limits.calmDuration / 2)
            }
            guard watches[name] != nil else { continue }
            versions[name] = entry.placement.version
            if entry.isFailing || health == .unhealthy || health == .starting { ill.insert(name) }
        }
        for (name, var watch) in watches {
            watch.wellSince = ill.contains(name) ? nil : watch.wellSince ?? now
            let calm = versions[name] == watch.version ? watch.calm : min(watch.calm, Limits.calmDuration)
            watches[name] = watch.wellSince.map { now - $0 >= calm } == true ? nil : watch
        }
    }
}

extension InstanceSupervisor.SupervisedInstance {
    /// Whether the instance is waiting to be retried, or has failed and hasn't been started again. An instance with a schedule
    /// also counts while its next run is in progress.
    fileprivate var isFailing: Bool {
        let hasFailed = lastEnd?.isClean == false
        guard case .idle(let due) = phase else { return spec.schedule.isSet && hasFailed }
        return due == nil ? hasFailed : failures > 0
    }
}

extension Limits {
    /// The usual and the maximum time for which a workload must stay healthy before its problem is resolved.
    static let calmDuration = MonotonicTime.Duration.seconds(6)
    static let calmMaximum = MonotonicTime.Duration.seconds(1_200)
}
