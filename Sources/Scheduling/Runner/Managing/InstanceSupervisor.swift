// Starts, monitors and stops the instances that a placer has assigned to this host. Does no I/O: the time is an argument, and the
// actions to perform are returned as `Action` values.
//
// Theory of operation
//
//   idle ── due ──► running ── asked to stop ─► ending ── timeout ──► SIGKILL
//    ▲                 │                           │
//    └──── exited ─────┴───────────────────────────┘
//
//   If its spec allows, a program that exits by itself is restarted after a backoff that doubles with each consecutive exit, so
//   that a crash loop costs almost nothing. A run that lasts longer than the maximum backoff resets it. A program that was
//   stopped on request is restarted without backoff, if at all. A stop for bad health or at a deadline counts as a failure.

import Identity
import Orders
import Primitives
import Workloads

package struct InstanceSupervisor: Sendable {
    package enum Action: Hashable, Sendable {
        case start(Slot)
        case signal(Slot, process: Int32, isLast: Bool)
        /// The instance no longer runs: remove its directory.
        case remove(Slot)
        /// Run a check, and report its result with `recordCheckResult`.
        case check(Slot, process: Int32, of: CheckKind = .health)
        /// Abort the running check, which has timed out.
        case abandonCheck(Slot, of: CheckKind = .health)
        /// Notify the instance's sidecar whether the instance is ready for callers.
        case tell(Slot, process: Int32, isReady: Bool)
        /// Stop one program of a multi-program instance. The launcher then restarts that program.
        case end(Slot, process: Int32, program: String)
    }

    package enum Phase: Hashable, Sendable {
        /// No process is running. `due` is when the instance starts next, or nil if no start is planned.
        case idle(due: MonotonicTime?)
        case running(process: Int32, since: MonotonicTime)
        /// The launcher has been told to stop. `killAt` is when it gets SIGKILL, or nil once that signal was sent.
        case ending(process: Int32, since: MonotonicTime, killAt: MonotonicTime?)

        var isEnding: Bool { if case .ending = self { true } else { false } }

        var process: Int32? {
            switch self {
            case .idle: nil
            case .running(let process, _), .ending(let process, _, _): process
            }
        }
    }

    /// Identifies the scheduler's decision to run an instance on this host.
    package struct PlacementDecision: Hashable, Sendable {
        package var scope: DeploymentOrderScope
        package var epoch: UInt64
        package var version: UInt64

        package init(_ scope: DeploymentOrderScope, epoch: UInt64, version: UInt64) {
            self.scope = scope
            self.epoch = epoch
            self.version = version
        }
    }

    package struct SupervisedInstance: Sendable {
        package internal(set) var slot: Slot
        @Boxed package internal(set) var spec: WorkloadSpec
        package fileprivate(set) var placement: PlacementDecision
        /// Whether the instance should run; false once it has been stopped.
        package fileprivate(set) var isWanted: Bool
        package internal(set) var phase: Phase
        package internal(set) var lastEnd: LauncherExitResult?
        /// The state of the health and readiness checks of the running process.
        package fileprivate(set) var watches: [CheckKind: HealthTracker] = [:]
        package fileprivate(set) var isForgotten = false
        /// Whether a scheduled instance should run once more without waiting for its schedule.
        var runsAgain = false
        /// The failed check's message if the runner is stopping the instance as unhealthy; otherwise nil.
        var endsUnhealthy: String?
        /// The stop timeout that came with the latest deployment change, if that change stops or replaces this instance. For that
        /// one stop, this value overrides the workload's configured timeout.
        var orderedStopTimeout: MonotonicTime.Duration?
        /// The number of consecutive unrequested exits.
        package internal(set) var failures = 0
        var run = JobRun()
        var starts: UInt64 = 0
        var changedAt: MonotonicTime
    }

    package internal(set) var kept: [Slot: SupervisedInstance] = [:]
    /// When each launcher's program was first seen running, by the launcher's process ID. The runner moves the time forward while
    /// it can't confirm that the program has stayed up.
    package var begun: [Int32: MonotonicTime] = [:]
    /// The process IDs of the launchers whose programs have run for at least `Limits.startedDuration`.
    var lasting: Set<Int32> = []
    /// The instances that may not start now, because their prerequisites aren't met.
    package var held: Set<Slot> = []
    /// Whether the host is shutting down, so that no more instances are started.
    private var isClosing = false

    package init() {}

    func instances(of workload: WorkloadName) -> [SupervisedInstance] {
        kept.values.filter { $0.slot.workload == workload }.sorted { $0.slot < $1.slot }
    }

    // MARK: Specs

    /// Runs an instance with this spec. A running program is restarted, unless it is a scheduled run and the new spec is scheduled too.
    package mutating func ensureRunning(
        _ spec: WorkloadSpec, as number: UInt32 = 0, by placement: PlacementDecision, at now: MonotonicTime
    ) -> [Action] {
        let slot = Slot(spec.workload, number)
        guard var entry = kept[slot] else {
            kept[slot] = SupervisedInstance(
                slot: slot, spec: spec, placement: placement, isWanted: true,
                phase: .idle(due: spec.schedule.isSet ? nil : now), changedAt: now)
            return []
        }
        // A scheduled run in progress continues with the spec that it began with.
        let goesOn = spec.schedule.isSet && entry.spec.schedule.isSet && entry.isRunning
        entry.spec = spec
        entry.placement = placement
        entry.isWanted = true
        entry.isForgotten = false
        entry.run.followsDomain = true
        guard goesOn else { return applyDesiredState(entry, at: now) }
        kept[slot] = entry
        return []
    }

    /// Applies a spec change that needs no restart to an instance.
    package mutating func updateSpecWithoutRestart(
        _ slot: Slot, to spec: WorkloadSpec, by placement: PlacementDecision, at now: MonotonicTime
    ) -> [Action] {
        guard var entry = kept[slot] else { return [] }
        let hadReadiness = entry.spec.readiness != nil
        entry.spec = spec
        entry.placement = placement
        defer { kept[slot] = entry }
        guard case .running(let process, _) = entry.phase else { return [] }
        let before = entry.watches
        entry.watches = spec.makeHealthTrackers(at: now)
        for (question, watch) in before where entry.watches[question]?.check == watch.check {
            entry.watches[question] = watch
        }
        // If the new spec drops the readiness check, mark the instance as ready now, because no check will do so.
        return hadReadiness && spec.readiness == nil ? [.tell(slot, process: process, isReady: true)] : []
    }

    /// Adopts an instance from a previous runner.
    ///
    /// - Parameters:
    ///   - process: the instance's launcher, if it is still running.
    ///   - since: when that launcher started.
    ///   - end: the result of the last run, if the instance isn't to be restarted after it.
    package mutating func adoptFromPreviousRunner(
        _ spec: WorkloadSpec, instanceNumber number: UInt32 = 0, placement: PlacementDecision, isWanted: Bool,
        process: Int32?,
        startedAt since: MonotonicTime? = nil, lastExit end: LauncherExitResult? = nil, at now: MonotonicTime
    ) -> [Action] {
        let slot = Slot(spec.workload, number)
        let phase: Phase =
            process.map { .running(process: $0, since: now) }
            ?? .idle(due: isWanted && end == nil && !spec.schedule.isSet ? now : nil)
        kept[slot] = SupervisedInstance(
            slot: slot, spec: spec, placement: placement, isWanted: isWanted, phase: phase,
            lastEnd: process == nil ? end : nil,
            watches: process == nil ? [:] : spec.makeHealthTrackers(at: now),
            starts: process == nil ? 0 : 1, changedAt: min(since ?? now, now))
        kept[slot]?.run.followsDomain = process == nil && end == nil
        if process != nil { kept[slot]?.setDeadlinesForNewAttempt(at: min(since ?? now, now)) }
        return isWanted || process == nil ? [] : stop(slot, at: now)
    }

    package mutating func stop(_ name: Slot, at now: MonotonicTime) -> [Action] {
        guard var entry = kept[name] else { return [] }
        entry.isWanted = false
        return applyDesiredState(entry, at: now)
    }

    package mutating func restart(_ name: Slot, at now: MonotonicTime) -> [Action] {
        guard var entry = kept[name], !entry.isExtraInstance else { return [] }
        entry.isWanted = true
        entry.runsAgain = entry.spec.schedule.isSet
        entry.run.followsDomain = false
        return applyDesiredState(entry, at: now)
    }

    package mutating func stopAndRemoveInstance(_ name: Slot, at now: MonotonicTime) -> [Action] {
        guard var entry = kept[name] else { return [] }
        entry.isWanted = false
        entry.isForgotten = true
        return applyDesiredState(entry, at: now)
    }

    /// Applies the stop timeout of `order`, a new deployment change, to the instances that the change stops or replaces. Stops
    /// that are already in progress are included.
    package mutating func applyDeploymentStopTimeout(
        of order: PlacementOrder, in scope: DeploymentOrderScope, at now: MonotonicTime
    ) {
        guard case .run(let spec, let isStopped, _) = order.subject else { return }
        for entry in instances(of: spec.workload) where entry.placement.scope == scope {
            let isEnded: Bool =
                order.stopTimeout != nil && (isStopped || entry.placement.version != order.version)
            kept[entry.slot]?.orderedStopTimeout = isEnded && entry.isRunning ? order.stopTimeout : nil
            if isEnded, let timeout = order.stopTimeout,
                case .ending(let process, let since, let killAt?) = entry.phase
            {
                kept[entry.slot]?.phase = .ending(
                    process: process, since: since, killAt: min(killAt, now + timeout))
            }
        }
    }

    private mutating func applyDesiredState(_ changed: SupervisedInstance, at now: MonotonicTime) -> [Action]
    {
        var entry = changed
        let name = entry.slot
        if entry.isForgotten, entry.phase.process == nil {
            kept[name] = nil
            return [.remove(name)]
        }
        defer { kept[name] = entry }
        entry.failures = 0
        entry.run.reset()
        switch entry.phase {
        case .idle:
            entry.phase = .idle(due: entry.startsImmediately ? now : nil)
            entry.changedAt = now
            return []
        case .running(let process, let since):
            let ordered: MonotonicTime.Duration? = entry.orderedStopTimeout.take()
            let isKill: Bool = ordered?.nanoseconds == 0
            let killAt: MonotonicTime? = isKill ? nil : now + (ordered ?? entry.spec.stopTimeout)
            entry.phase = .ending(process: process, since: since, killAt: killAt)
            entry.changedAt = now
            return [.signal(name, process: process, isLast: isKill)]
        case .ending: return []
        }
    }

    /// Stops all instances, but leaves them marked to run. The next runner process then starts the local instances again. The
    /// domain's instances normally have to be assigned again first.
    ///
    /// - Parameter spared: a workload that keeps running until this method is called again.
    package mutating func stopAll(sparing spared: WorkloadName? = nil, at now: MonotonicTime) -> [Action] {
        isClosing = true
        return kept.values.filter { $0.slot.workload != spared }.sorted { $0.slot < $1.slot }
            .flatMap { applyDesiredState($0, at: now) }
    }

    // MARK: Processes

    package mutating func recordStart(_ name: Slot, process: Int32, at now: MonotonicTime) {
        guard var entry = kept[name] else { return }
        entry.phase = .running(process: process, since: now)
        entry.watches = entry.spec.makeHealthTrackers(at: now)
        entry.starts += 1
        entry.orderedStopTimeout = nil
        entry.run.followsDomain = false
        entry.setDeadlinesForNewAttempt(at: now)
        entry.runsAgain = false
        entry.changedAt = now
        kept[name] = entry
    }

    /// Records that a launcher has exited or couldn't be started, and schedules the restart, if any.
    package mutating func recordExit(_ name: Slot, _ end: LauncherExitResult, at now: MonotonicTime)
        -> [Action]
    {
        guard var entry = kept[name] else { return [] }
        entry.run.isLate = false
        let wasUnhealthy = entry.endsUnhealthy
        entry.lastEnd = wasUnhealthy.map { .unhealthy($0) } ?? end
        entry.endsUnhealthy = nil
        entry.watches = [:]
        entry.changedAt = now
        if entry.isForgotten {
            kept[name] = nil
            return [.remove(name)]
        }
        switch entry.phase {
        case .ending(_, let since, _) where wasUnhealthy != nil && entry.isWanted:
            entry.failures = now - since >= Limits.restartPauseMaximum ? 1 : entry.failures + 1
            entry.phase = .idle(due: entry.countExitAndScheduleRetry(after: .unhealthy(""), at: now))
        case .ending where end != .expired:
            entry.phase = .idle(due: entry.startsImmediately ? now : nil)
            entry.run.reset()
        case .running(_, let since) where now - since >= Limits.restartPauseMaximum:
            entry.failures = 1
            entry.phase = .idle(due: entry.countExitAndScheduleRetry(after: end, at: now))
        case .running, .idle, .ending:
            entry.failures += 1
            entry.phase = .idle(due: entry.countExitAndScheduleRetry(after: end, at: now))
        }
        let isOver = entry.isExtraInstance && entry.phase == .idle(due: nil)
        kept[name] = isOver ? nil : entry
        return isOver ? [.remove(name)] : []
    }

    mutating func makeHealthCheckDue(of slot: Slot, at now: MonotonicTime) {
        kept[slot]?.watches[.health]?.resetBackoff(at: now)
    }

    /// Records a check's result. A result for an earlier process is ignored.
    package mutating func recordCheckResult(
        _ name: Slot, process: Int32, of question: CheckKind = .health,
        _ answer: HealthTracker.HealthCheckResult,
        at now: MonotonicTime
    ) -> [Action] {
        guard var entry = kept[name], case .running(process, let since) = entry.phase,
            entry.watches[question]?.isChecking == true
        else { return [] }
        defer { kept[name] = entry }
        let isOver = entry.watches[question]?.finishCheck(answer, at: now) == true
        // Report readiness after every relevant check, not only on changes, because the instance's sidecar may have been replaced.
        let isAsked =
            entry.spec.readiness != nil
            && (question.isReadiness || entry.readiness == nil && question == .health)
        let updates = isAsked ? [Action.tell(name, process: process, isReady: entry.isReady)] : []
        if case .healthOf(let program) = question, isOver, let check = entry.watches[question]?.check,
            check.restarts
        {
            entry.watches[question] = HealthTracker(check, at: now)
            return updates + [.end(name, process: process, program: program)]
        }
        guard question == .health, isOver, entry.health?.check.restarts == true,
            entry.spec.restart != .never
        else { return updates }
        entry.endsUnhealthy = entry.health?.health.reason
        entry.phase = .ending(process: process, since: since, killAt: now + entry.spec.stopTimeout)
        entry.changedAt = now
        return [.signal(name, process: process, isLast: false)]
    }

    // MARK: Timers

    /// Returns the actions that are due. Each start action must be followed by `recordStart` or `recordExit` before the next call.
    package mutating func dueActions(at now: MonotonicTime) -> [Action] {
        var orders: [Action] = stopJobRunsPastDeadline(at: now)
        for name in kept.keys.sorted() {
            switch kept[name]?.phase {
            case .idle(let due?)? where due <= now && isStartAllowed(for: name): orders.append(.start(name))
            case .ending(let process, let since, let killAt?)? where killAt <= now:
                kept[name]?.phase = .ending(process: process, since: since, killAt: nil)
                orders.append(.signal(name, process: process, isLast: true))
            case .running(let process, _)?:
                for (question, _) in kept[name]?.spec.configuredChecks ?? [] {
                    orders += startOrTimeOutDueCheck(of: name, process: process, kind: question, at: now)
                }
            default: continue
            }
        }
        return orders
    }

    private mutating func startOrTimeOutDueCheck(
        of name: Slot, process: Int32, kind question: CheckKind, at now: MonotonicTime
    ) -> [Action] {
        guard let watch = kept[name]?.watches[question], watch.next <= now else { return [] }
        if watch.isChecking {
            let why = "timed out after \(watch.check.timeout.milliseconds) ms"
            return [.abandonCheck(name, of: question)]
                + recordCheckResult(name, process: process, of: question, .ill(why), at: now)
        }
        kept[name]?.watches[question]?.beginCheck(at: now)
        return [.check(name, process: process, of: question)]
    }

    /// When `dueActions` must next be called.
    package var nextDeadline: MonotonicTime? {
        kept.values.reduce(kept.values.compactMap(\.deadline).min()) { next, entry in
            switch entry.phase {
            case .idle(let due): isStartAllowed(for: entry.slot) ? .earlier(next, due) : next
            case .ending(_, _, let killAt): .earlier(next, killAt)
            case .running: .earlier(next, entry.watches.values.map(\.next).min())
            }
        }
    }

    private func isStartAllowed(for slot: Slot) -> Bool { !isClosing && !held.contains(slot) }
}

extension InstanceSupervisor.SupervisedInstance {
    var isRunning: Bool { if case .running = phase { true } else { false } }

    /// Returns the instance's state, for display.
    package func statusReport(at now: MonotonicTime) -> ManagedWorkload {
        var duration = now - changedAt
        let state: ManagedWorkload.State
        switch phase {
        case .running: state = .running
        case .ending: state = .ending
        case .idle(let due?):
            state = .waiting
            duration = due - now
        case .idle(nil): state = isWanted ? .ended : .stopped
        }
        var workload = ManagedWorkload(
            workload: spec.workload, source: spec.source, state: state, process: phase.process ?? 0,
            duration: duration, restarts: starts > 0 ? starts - 1 : 0, lastEnd: lastEnd?.text ?? "")
        workload.health = overallHealth
        workload.exitCode = lastEnd?.exitCode
        if case .running = phase { workload.isUnready = !isReady }
        workload.number = slot.number
        workload.isPlaced = placement.scope == .domain
        return workload
    }
}
