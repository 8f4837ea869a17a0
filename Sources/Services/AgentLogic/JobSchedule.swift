// Schedules the agent's jobs. Two jobs with the same key never overlap. A job repeats after its interval, usually about a minute,
// or after its retry delay if it failed.

import Primitives

package struct JobSchedule<Key: Hashable> {
    private struct Entry {
        var isRunning: Bool
        var due: MonotonicTime
        let retry: MonotonicTime.Duration
        let startedAt: MonotonicTime
        let pause: MonotonicTime.Duration
        let isContinuous: Bool
    }

    private var entries: [Key: Entry] = [:]

    package init() {}

    /// Marks a job as running if it is due.
    ///
    /// - Parameters:
    ///   - retry: the delay after a failure.
    ///   - interval: the shortest time between two starts, after a success. Zero for a job that should run all the time; `retry`
    ///     then separates its starts.
    ///   - pause: how long the job may pause a service. The job isn't repeated until ten times the pause has passed, or ten times
    ///     the job's duration if that is shorter.
    /// - Returns: whether the job should be started now.
    package mutating func markRunningIfDue(
        _ key: Key, retryDelay retry: MonotonicTime.Duration,
        interval: MonotonicTime.Duration = VolumeController.renewalInterval,
        servicePause pause: MonotonicTime.Duration = .seconds(0),
        at now: MonotonicTime
    ) -> Bool {
        entries = entries.filter { $0.value.isRunning || $0.value.due > now }
        guard entries[key] == nil else { return false }
        entries[key] = Entry(
            isRunning: true, due: now + interval, retry: retry, startedAt: now,
            pause: pause, isContinuous: interval == .seconds(0))
        return true
    }

    /// The earliest time at which a finished job may run again.
    package func nextDueTime(after now: MonotonicTime) -> MonotonicTime? {
        entries.values.filter { !$0.isRunning && $0.due > now }.map(\.due).min()
    }

    package mutating func recordCompletion(_ key: Key, hasSucceeded: Bool, at now: MonotonicTime) {
        guard var entry = entries[key] else { return }
        entry.isRunning = false
        let duration: MonotonicTime.Duration = now - entry.startedAt
        // Delay the next run, so that a job with a short interval is running at most 5% of the time. The delay is counted from
        // the job's last start, and is at most `renewalInterval`.
        let earliestRepeat: MonotonicTime =
            entry.startedAt
            + (entry.isContinuous ? entry.retry : min(duration * 20, VolumeController.renewalInterval))
        entry.due = max(
            hasSucceeded ? max(entry.due, earliestRepeat) : now + entry.retry,
            now + min(duration, entry.pause) * 10)
        entries[key] = entry
    }
}
