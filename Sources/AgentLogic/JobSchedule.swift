// When the agent's jobs run: each once at a time, again after a minute, and sooner after a failure.

import Primitives

package struct JobSchedule<Key: Hashable> {
    private struct Entry {
        var isRunning: Bool
        var due: MonotonicTime
        let retry: MonotonicTime.Duration
        let begin: MonotonicTime
        let pause: MonotonicTime.Duration
    }

    private var entries: [Key: Entry] = [:]

    package init() {}

    /// - Parameters:
    ///   - retry: the wait after a failure.
    ///   - pause: how long the job may pause a service, which then runs ten times as long before the next one.
    /// - Returns: whether the job is to be started now.
    package mutating func begin(
        _ key: Key, retry: MonotonicTime.Duration, pause: MonotonicTime.Duration = .seconds(0),
        at now: MonotonicTime
    ) -> Bool {
        entries = entries.filter { $0.value.isRunning || $0.value.due > now }
        guard entries[key] == nil else { return false }
        entries[key] = Entry(
            isRunning: true, due: now + VolumeController.renewalInterval, retry: retry, begin: now,
            pause: pause)
        return true
    }

    /// When the next job that has run may begin again.
    package func next(after now: MonotonicTime) -> MonotonicTime? {
        entries.values.filter { !$0.isRunning && $0.due > now }.map(\.due).min()
    }

    package mutating func end(_ key: Key, hasSucceeded: Bool, at now: MonotonicTime) {
        guard var entry = entries[key] else { return }
        entry.isRunning = false
        entry.due = max(
            hasSucceeded ? entry.due : now + entry.retry, now + min(now - entry.begin, entry.pause) * 10)
        entries[key] = entry
    }
}
