// Synchronizes this host's jobs with the domain's `JobRunLedger`, and stores the ledger on disk.

import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

struct DomainJobRunStore {
    var ledger: JobRunLedger
    /// The time at which scheduled runs began to wait for the other hosts' statuses.
    fileprivate(set) var waitsSince: MonotonicTime?
    private let file: String

    init(_ paths: MeshPaths, _ scope: DeploymentOrderScope) {
        // The file isn't called `runs`, because `mesh run` uses the directory STATE/runs.
        file = paths.state + "/job-runs"
        let bytes: [UInt8]? =
            scope == .domain
            ? FileBytes.read(file, limit: Limits.runnerFrameBytesMaximum, followsLink: false) : nil
        ledger = JobRunLedger(
            bytes.flatMap { try? [Slot: JobRunRecord](runs: CBOR(canonical: $0).asArray ?? []) } ?? [:])
    }

    /// Writes the ledger of job runs to disk. Errors are ignored: even if the disk is full, the other hosts still receive the run
    /// records.
    fileprivate func save(isDurable: Bool) {
        try? FileBytes.replace(file, with: ledger.records.item.encoded(), isDurable: isDurable)
    }
}

extension PlacementContext {
    /// Stores the ID of the job run that the deployment of `name` now asks for in the domain's record of job runs. `run` is nil
    /// if no runs are recorded for the workload, for example because it was removed or isn't a job.
    func setCurrentJobRunInLedger(_ run: UInt64?, of name: WorkloadName) {
        guard scope == .domain else { return }
        runs.ledger.setRunIDAndDropOtherRuns(run, of: name)
        if run != nil { for status in placer.otherHostStatuses { runs.ledger.mergeRecords(from: status) } }
    }

    /// Writes changed run records to disk and into the host status.
    fileprivate func publishJobRunRecords() {
        let shown: [Slot: JobRunRecord] = facts.details.runs
        guard runs.ledger.records != shown else { return }
        runs.save(
            isDurable: runs.ledger.records.contains { $0.value.host == host && shown[$0.key] != $0.value })
        facts.details.runs = runs.ledger.records
        isOutdated = true
    }

    /// Returns whether the instance has the currently deployed version of its workload. An instance of another version doesn't
    /// count as a run of the job.
    fileprivate func hasCurrentDeployedVersion(_ entry: InstanceSupervisor.SupervisedInstance) -> Bool {
        entry.placement.scope == .domain && works[entry.slot.workload]?.version == entry.placement.version
    }
}

extension Runner {
    /// Records the states of this host's jobs in the domain's ledger of job runs, and skips jobs that have already run. Call this
    /// before the supervisor starts anything.
    func syncJobRunsWithLedger(at now: MonotonicTime) {
        guard let placing else { return }
        let wall = WallTime.current()
        for entry in supervisor.kept.values
        where entry.spec.restart != .always && placing.hasCurrentDeployedVersion(entry) {
            if let state = entry.runState, !entry.run.wasEndedByShutdown {
                placing.runs.ledger.recordState(
                    state, failures: entry.run.failures, of: entry.slot, on: placing.host, at: wall)
            }
            guard !entry.spec.schedule.isSet, let record = placing.runs.ledger[entry.slot],
                let end = supervisor.applyJobRunRecord(
                    record, in: entry.slot, age: record.time.duration(until: wall), at: now)
            else { continue }
            log("not starting \(entry.slot): it already ran on \(record.host)")
            if !end.isClean { monitor.reportFailedRun(end, of: entry, at: now) }
        }
        placing.publishJobRunRecords()
    }

    /// For a job that must run at most once, saves and publishes that the run has begun. Call this before the program starts.
    func recordJobRunStart(of entry: InstanceSupervisor.SupervisedInstance) {
        guard let placing, placing.hasCurrentDeployedVersion(entry), entry.spec.runsAtMostOnce,
            !entry.isExtraInstance
        else {
            return
        }
        placing.runs.ledger.recordState(.begun, of: entry.slot, on: placing.host, at: WallTime.current())
        placing.publishJobRunRecords()
    }

    /// Marks a job's run as open (not yet begun) again, if its program never started or the runner interrupted the run, for
    /// example for a deployment order. A stop at the deadline or during a shutdown doesn't count. Call this before the supervisor
    /// records the exit.
    func reopenJobRunIfInterrupted(exitResult end: LauncherExitResult, of slot: Slot) {
        guard let placing, let entry = supervisor.kept[slot], entry.placement.scope == .domain,
            entry.spec.restart != .always
        else { return }
        // Mark a run that the host's shutdown has ended. A server that is stopped by the shutdown exits with 0, and would
        // otherwise look like a completed job.
        if !entry.spec.job.isDeclared, entry.isRunning, end.isClean, SystemShutdownDetector.isInProgress {
            supervisor.kept[slot]?.run.wasEndedByShutdown = true
        }
        let isInterrupted: Bool = entry.phase.isEnding && end != .expired && !shutdown.isActive
        guard isInterrupted || !end.isProgramResult && end != .unseen, let record = placing.runs.ledger[slot],
            record.state == .begun, record.host == placing.host
        else { return }
        placing.runs.ledger.recordState(.open, of: slot, on: placing.host, at: WallTime.current())
        placing.publishJobRunRecords()
    }

    // MARK: Schedules

    /// Skips the scheduled runs that another host has handled.
    ///
    /// - Returns: the workloads whose scheduled runs must wait until the other hosts' statuses have arrived.
    func syncSchedulesReturningWaitingJobs(at wall: WallTime) -> Set<WorkloadName> {
        guard let placing else { return [] }
        let entries: [InstanceSupervisor.SupervisedInstance] = supervisor.kept.values.filter {
            $0.spec.schedule.isSet && $0.placement.scope == .domain && !$0.isExtraInstance
                && $0.spec.placement.count != .eachHost
        }
        for (name, own) in Dictionary(grouping: entries, by: \.slot.workload) {
            let times: [WallTime] = own.compactMap { placing.runs.ledger[$0.slot]?.time }
            if times.count == own.count, let time = times.min() {
                timetable.skipScheduledRuns(of: name, until: time, at: wall, TimeZones.utcOffsetSeconds)
            }
        }
        let now = MonotonicTime.current()
        placing.placer.resetLivenessTimersAfterSuspend(at: now)
        let isBehind: Bool =
            !entries.isEmpty
            && !(placing.hasSyncedDomainState(at: now) && placing.placer.hasHadTimeToSyncStatuses(at: now))
        placing.runs.waitsSince = isBehind ? placing.runs.waitsSince ?? now : nil
        // Limit the wait for the other hosts' statuses, so that a host that stays isolated still runs its scheduled jobs.
        guard let since = placing.runs.waitsSince, now - since < Limits.scheduleWaitMaximum else { return [] }
        return Set(entries.map(\.slot.workload))
    }

    func recordScheduledRun(of name: WorkloadName, at wall: WallTime) {
        guard let placing else { return }
        for entry in supervisor.instances(of: name)
        where entry.placement.scope == .domain && entry.isWanted && !entry.isExtraInstance {
            placing.runs.ledger.recordState(.open, time: wall, of: entry.slot, on: placing.host, at: wall)
        }
        placing.publishJobRunRecords()
    }
}

extension Limits {
    static let scheduleWaitMaximum = MonotonicTime.Duration.seconds(25)
}
