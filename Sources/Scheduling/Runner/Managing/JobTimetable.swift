// Tracks when each scheduled workload starts next. Does no I/O: the time and the time zone are arguments.

import Identity
import Primitives
import Workloads

package struct JobTimetable: Sendable {
    private struct Entry: Sendable {
        var schedule: Schedule
        /// The time up to which the schedule has been handled: every run that was due by then was started or skipped.
        var last: WallTime
        var next: WallTime?
    }

    private var entries: [WorkloadName: Entry] = [:]
    /// The largest backward clock jump that the timetable tolerates. After a larger jump, scheduled times may run a second time.
    private static let timeout = MonotonicTime.Duration.seconds(3_600)

    package init() {}

    /// Sets or clears a workload's schedule.
    ///
    /// - Parameter last: the time up to which a previous runner followed the schedule.
    /// - Returns: whether a new or different schedule was set.
    @discardableResult
    package mutating func setSchedule(
        _ schedule: Schedule, of name: WorkloadName, last: WallTime? = nil, at now: WallTime,
        _ offset: Schedule.ZoneOffset
    ) -> Bool {
        guard schedule.isSet else {
            entries[name] = nil
            return false
        }
        guard entries[name]?.schedule != schedule else { return false }
        let last = last.map { $0 > now + JobTimetable.timeout ? now : $0 } ?? now
        entries[name] = Entry(
            schedule: schedule, last: last, next: schedule.nextStartTime(after: last, zoneOffset: offset))
        return true
    }

    package func nextStartTime(of name: WorkloadName) -> WallTime? { entries[name]?.next }

    /// The earliest upcoming start time of all workloads.
    package var next: WallTime? { entries.values.compactMap(\.next).min() }

    /// Skips a workload's scheduled times up to `time`, because another host has handled them.
    package mutating func skipScheduledRuns(
        of name: WorkloadName, until time: WallTime, at now: WallTime, _ offset: Schedule.ZoneOffset
    ) {
        guard let entry = entries[name], entry.last < time, time <= now + JobTimetable.timeout else { return }
        entries[name]?.last = time
        entries[name]?.next = entry.schedule.nextStartTime(after: time, zoneOffset: offset)
    }

    /// Returns the workloads whose scheduled start has become due since the last call.
    ///
    /// - Parameter waiting: workloads to leave out of this call. They remain due, so a later call can return them.
    package mutating func takeDueWorkloads(
        at now: WallTime, excluding waiting: Set<WorkloadName> = [], _ offset: Schedule.ZoneOffset
    ) -> [WorkloadName] {
        var due: [WorkloadName] = []
        for (name, entry) in entries where !waiting.contains(name) {
            let isBack = entry.last > now + JobTimetable.timeout
            guard isBack || entry.next.map({ $0 <= now }) == true else { continue }
            if !isBack, entry.schedule.isDue(since: entry.last, at: now, offset) { due.append(name) }
            entries[name]?.last = now
            entries[name]?.next = entry.schedule.nextStartTime(after: now, zoneOffset: offset)
        }
        return due.sorted()
    }
}

// MARK: - Starting scheduled runs

extension InstanceSupervisor {
    /// The maximum number of extra instances of one workload: scheduled runs that overlap, and old versions that are being replaced.
    private static let extrasMaximum: UInt32 = 16

    /// Returns an unused instance number for an extra instance, such as an overlapping run, or nil if none is free. The number is
    /// above all those that the scheduler assigns.
    func freeSlotForOverlappingInstance(for name: WorkloadName) -> Slot? {
        let first = UInt32(Limits.instancesMaximum)
        return (first..<first + InstanceSupervisor.extrasMaximum).map { Slot(name, $0) }.first {
            kept[$0] == nil
        }
    }

    /// Starts a workload's run at its scheduled time, according to its overlap policy.
    ///
    /// - Returns: the actions to perform, and whether the run was skipped because the workload is still running.
    package mutating func startScheduledRun(
        for name: WorkloadName, at now: MonotonicTime
    ) -> (orders: [Action], isLeftOut: Bool) {
        var orders: [Action] = []
        var isLeftOut = false
        for var entry in instances(of: name) where entry.isWanted && !entry.isExtraInstance {
            switch (entry.phase, entry.spec.schedule.overlap) {
            case (.idle, _):
                entry.failures = 0
                entry.run.reset()
                entry.phase = .idle(due: now)
            case (.running(let process, let since), .replace):
                entry.runsAgain = true
                entry.changedAt = now
                entry.phase = .ending(process: process, since: since, killAt: now + entry.spec.stopTimeout)
                orders.append(.signal(entry.slot, process: process, isLast: false))
            case (.ending, .replace): entry.runsAgain = true
            case (_, .allow):
                guard let slot = freeSlotForOverlappingInstance(for: name) else {
                    isLeftOut = true
                    continue
                }
                kept[slot] = SupervisedInstance(
                    slot: slot, spec: entry.spec, placement: entry.placement, isWanted: true,
                    phase: .idle(due: now),
                    changedAt: now)
            case (_, .forbid): isLeftOut = true
            }
            kept[entry.slot] = entry
        }
        return (orders, isLeftOut)
    }
}

extension InstanceSupervisor.SupervisedInstance {
    /// Whether the instance runs in addition to the instances assigned to this host. An extra instance is an old version that is
    /// being replaced, or an overlapping scheduled run. Once it has exited with no restart to follow, the instance is removed.
    package var isExtraInstance: Bool { UInt64(slot.number) >= Limits.instancesMaximum }

    var startsImmediately: Bool { isWanted && (!spec.schedule.isSet || runsAgain) }
}
