// When the agent's jobs run: each once at a time, again after a minute, and sooner after a failure or if the job is cheap.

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
    ///   - interval: the shortest time between two starts.
    ///   - pause: how long the job may pause a service, which then runs ten times as long before the next one.
    /// - Returns: whether the job is to be started now.
    package mutating func begin(
        _ key: Key, retry: MonotonicTime.Duration,
        interval: MonotonicTime.Duration = VolumeController.renewalInterval,
        pause: MonotonicTime.Duration = .seconds(0),
        at now: MonotonicTime
    ) -> Bool {
        entries = entries.filter { $0.value.isRunning || $0.value.due > now }
        guard entries[key] == nil else { return false }
        entries[key] = Entry(
            isRunning: true, due: now + interval, retry: retry, begin: now,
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
        let duration: MonotonicTime.Duration = now - entry.begin
        // A job that is repeated within the minute takes at most a twentieth of the time.
        let rested: MonotonicTime = entry.begin + min(duration * 20, VolumeController.renewalInterval)
        entry.due = max(
            hasSucceeded ? max(entry.due, rested) : now + entry.retry, now + min(duration, entry.pause) * 10)
        entries[key] = entry
    }
}
