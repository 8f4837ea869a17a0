// Workloads that are started by a schedule.

import CLinuxShims
import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

extension Runner {
    /// Tracks a spec's schedule from now, or from where the previous runner stopped.
    func addScheduleToTimetable(of spec: WorkloadSpec, lastChecked last: WallTime? = nil) {
        let schedule = spec.applyingProgramTimeZone(to: spec.schedule)
        let now = WallTime.current()
        let isNew = timetable.setSchedule(
            schedule, of: spec.workload, last: last, at: now, TimeZones.utcOffsetSeconds)
        // Store the start time of a new schedule, so that the next runner can catch up on missed runs.
        guard isNew, last == nil else { return }
        for entry in supervisor.instances(of: spec.workload) {
            files.forInstance(entry.slot.number).saveLastScheduleCheckTime(now, of: spec.workload)
        }
    }

    /// Starts the scheduled workloads that are due.
    func startDueScheduledRuns() {
        let now = WallTime.current()
        guard timetable.next != nil else { return }
        let waiting: Set<WorkloadName> = syncSchedulesReturningWaitingJobs(at: now)
        for name in timetable.takeDueWorkloads(at: now, excluding: waiting, TimeZones.utcOffsetSeconds) {
            recordScheduledRun(of: name, at: now)
            for entry in supervisor.instances(of: name) {
                files.forInstance(entry.slot.number).saveLastScheduleCheckTime(now, of: name)
            }
            let (orders, isLeftOut) = supervisor.startScheduledRun(for: name, at: MonotonicTime.current())
            if isLeftOut { log("skipping a scheduled run of \(name): still running") }
            performSupervisorActions(orders)
        }
    }

    /// Returns when the schedules must next be checked. The wait is at most a minute, because the wall clock may be set meanwhile.
    func nextScheduleCheck(at now: MonotonicTime) -> MonotonicTime? {
        let heard = [own, placing].compactMap { $0 }.filter {
            $0.hasSyncedDomainState(at: now) && !shutdown.isActive
        }
        // A scheduled run may be waiting for the other hosts' statuses. Such a run is already due, so the computed delay would be
        // zero. Check it every 250 ms instead.
        let least: MonotonicTime.Duration = .milliseconds(placing?.runs.waitsSince == nil ? 0 : 250)
        return ([timetable.next] + heard.map(\.updates.nextUpdateTime)).compactMap { $0 }.min()
            .map { now + min(max(WallTime.current().duration(until: $0), least), .seconds(60)) }
    }

    func instanceStatusReports() -> [ManagedWorkload] {
        supervisor.kept.values.sorted { $0.slot < $1.slot }.map { entry in
            var report = entry.statusReport(at: MonotonicTime.current())
            if report.state != .stopped { report.nextRun = timetable.nextStartTime(of: report.workload) }
            report.scale = autoscalingDescription(of: report)
            return report
        }
    }

    /// Returns a workload's autoscaled instance count and the reason for it, for display. Empty except for instance 0 of an
    /// autoscaled workload.
    private func autoscalingDescription(of entry: ManagedWorkload) -> String {
        guard entry.number == 0 else { return "" }
        return (entry.isPlaced ? placing : own)?.placer.scalingDescription(of: entry.workload) ?? ""
    }
}

extension ManagedInstanceFiles {
    /// Stores the time up to which the workload's schedule was followed.
    func saveLastScheduleCheckTime(_ time: WallTime, of name: WorkloadName) {
        TimestampFile.write(time, to: directory(name) + "/time")
    }

    func lastScheduleCheckTime(of name: WorkloadName) -> WallTime? {
        TimestampFile.read(from: directory(name) + "/time")
    }
}

extension WorkloadSpec {
    /// Returns the schedule `times` with its time zone set to the `TZ` variable that the program inherits from `mesh apply`,
    /// unless the schedule already names a zone.
    func applyingProgramTimeZone(to times: Schedule) -> Schedule {
        guard times.isSet, times.zone == nil else { return times }
        var times = times
        let zone = inheritedEnvironment.last { $0.hasPrefix("TZ=") }.map { String($0.dropFirst(3)) }
        times.zone = zone.flatMap { try? ConfigurationGrammar.validateTimeZoneName($0) }
        return times
    }
}

/// Reads and writes a file that holds one timestamp, in milliseconds since 1970.
enum TimestampFile {
    static func write(_ time: WallTime, to path: String) {
        try? FileBytes.replace(path, with: Array("\(time.milliseconds)".utf8))
    }

    static func read(from path: String) -> WallTime? {
        FileBytes.read(path, limit: 32, followsLink: false)
            .flatMap { Int64(String(decoding: $0, as: UTF8.self)) }.map { WallTime(milliseconds: $0) }
    }
}
