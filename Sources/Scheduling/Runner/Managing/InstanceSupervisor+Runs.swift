// Tracks the attempts of one run of a job: when the next attempt begins, and when the retries or the time are used up.

import Identity
import Placement
import Primitives
import Workloads

extension InstanceSupervisor {
    struct JobRun: Sendable {
        /// The number of failed attempts, on any host.
        var failures: UInt32 = 0
        /// The deadline of the whole run, and the deadline of the current attempt.
        var endsAt: MonotonicTime?
        var tryEndsAt: MonotonicTime?
        /// Whether the launcher is being stopped because its deadline has passed.
        var isLate = false
        /// Whether this host has yet to make an attempt to run the job. A requested restart also clears the flag. While true, the
        /// `JobRunRecord` that all hosts share decides whether an attempt starts.
        var followsDomain = true
        var wasEndedByShutdown = false

        mutating func reset() {
            self = JobRun(followsDomain: followsDomain, wasEndedByShutdown: wasEndedByShutdown)
        }
    }

    mutating func stopJobRunsPastDeadline(at now: MonotonicTime) -> [Action] {
        var orders: [Action] = []
        for var entry in kept.values.filter({ $0.deadline.map { $0 <= now } == true }).sorted(by: {
            $0.slot < $1.slot
        }) {
            entry.changedAt = now
            if case .running(let process, let since) = entry.phase {
                entry.run.isLate = true
                entry.phase = .ending(process: process, since: since, killAt: now + entry.spec.stopTimeout)
                orders.append(.signal(entry.slot, process: process, isLast: false))
            } else {
                entry.lastEnd = .expired
                entry.phase = .idle(due: nil)
                entry.run.reset()
                if entry.isExtraInstance { orders.append(.remove(entry.slot)) }
            }
            kept[entry.slot] = entry.isExtraInstance && entry.phase.process == nil ? nil : entry
        }
        return orders
    }

    /// Updates a job's instance that hasn't started on this host from `record`, which all hosts share for this run of the job.
    ///
    /// - Parameter age: the time since the run's first attempt.
    /// - Returns: the run's final result if this call copied that result from the record to the instance, and otherwise nil.
    mutating func applyJobRunRecord(
        _ record: JobRunRecord, in slot: Slot, age: MonotonicTime.Duration, at now: MonotonicTime
    ) -> LauncherExitResult? {
        guard var entry = kept[slot], entry.run.followsDomain, entry.isWanted,
            case .idle(let due) = entry.phase
        else { return nil }
        defer { kept[slot] = entry }
        guard let end = LauncherExitResult(record) else {
            entry.run.failures = record.failures
            if let deadline = entry.spec.job.deadline, entry.run.endsAt == nil {
                entry.run.endsAt =
                    now
                    + MonotonicTime.Duration(
                        nanoseconds: deadline.nanoseconds - min(age, deadline).nanoseconds)
            }
            if due == nil, case .lost? = entry.lastEnd {
                (entry.phase, entry.lastEnd) = (.idle(due: now), nil)
            }
            return nil
        }
        guard due != nil || entry.lastEnd != end else { return nil }
        entry.phase = .idle(due: nil)
        entry.lastEnd = end
        entry.changedAt = now
        return end
    }
}

extension InstanceSupervisor.SupervisedInstance {
    /// When the job's run is aborted unless it has finished; nil if no deadline applies.
    var deadline: MonotonicTime? {
        switch phase {
        case .running: .earlier(run.endsAt, run.tryEndsAt)
        case .idle(_?): run.endsAt
        case .idle(nil), .ending: nil
        }
    }

    mutating func setDeadlinesForNewAttempt(at now: MonotonicTime) {
        run.endsAt = run.endsAt ?? spec.job.deadline.map { now + $0 }
        run.wasEndedByShutdown = false
        run.tryEndsAt = spec.job.tryDeadline.map { now + $0 }
    }

    /// Returns whether the job's deadline and retry limit allow another attempt after this exit. The retry limit doesn't apply if
    /// the launcher couldn't start the program.
    func jobLimitsAllowRetry(after end: LauncherExitResult, at now: MonotonicTime) -> Bool {
        guard run.endsAt.map({ now < $0 }) ?? true else { return false }
        return !end.isProgramResult || spec.job.retries.map { run.failures < $0 } ?? true
    }

    /// Counts the exit against the retry limit, and returns when the next attempt begins, or nil if there is none.
    mutating func countExitAndScheduleRetry(after end: LauncherExitResult, at now: MonotonicTime)
        -> MonotonicTime?
    {
        let startsAgain: Bool =
            switch spec.restart {
            case .never: false
            case .always: !spec.schedule.isSet && jobLimitsAllowRetry(after: end, at: now)
            case .onFailure: !end.isClean && jobLimitsAllowRetry(after: end, at: now)
            }
        guard startsAgain else {
            run.reset()
            return nil
        }
        guard end.isProgramResult, spec.job.retries != nil else {
            return now + WorkloadSpec.RestartPolicy.restartDelay(afterFailures: UInt64(failures))
        }
        run.failures += 1
        // A job with a retry limit uses a longer backoff, because many jobs fail until another service is up.
        return now + WorkloadSpec.RestartPolicy.restartDelay(afterFailures: UInt64(run.failures) + 3)
    }

    /// The state of this job run to share with the other hosts in a `JobRunRecord`, or nil if there is nothing to share.
    var runState: JobRunRecord.State? {
        guard !run.followsDomain || lastEnd == .expired, !isExtraInstance, !spec.schedule.isSet else {
            return nil
        }
        guard phase == .idle(due: nil), isWanted, let lastEnd else {
            return spec.job.isDeclared && !spec.runsAtMostOnce && starts > 0 ? .open : nil
        }
        if case .exited(0, _) = lastEnd { return .exited(code: 0) }
        // A failure counts as the final result only if the workload is declared as a job. A long-running server that crashed or
        // was signalled from outside may start again on another host.
        guard spec.job.isDeclared, lastEnd.isProgramResult, spec.restart == .never || !lastEnd.isClean else {
            return nil
        }
        return switch lastEnd {
        case .exited(let code, _): .exited(code: code)
        case .killed(let signal): .killed(signal: signal)
        case .expired: .expired
        default: .killed(signal: 9)
        }
    }
}

extension LauncherExitResult {
    /// Creates the exit result from the record of a job's run. Returns nil if the record's state is `open`, which means that the
    /// run may still be started.
    fileprivate init?(_ record: JobRunRecord) {
        switch record.state {
        case .open: return nil
        case .begun: self = .lost(host: record.host)
        case .exited(let code): self = .exited(code: code, said: "")
        case .killed(let signal): self = .killed(signal: signal)
        case .expired: self = .expired
        }
    }
}
