// When the agent's jobs run: each once at a time, again after a minute, and sooner after a failure.

import Primitives

package struct JobSchedule<Key: Hashable> {
    private struct Entry {
        var isRunning: Bool
        var due: MonotonicTime
        let retry: MonotonicTime.Duration
    }

    private var entries: [Key: Entry] = [:]

    package init() {}

    /// - Parameter retry: the wait after a failure.
    /// - Returns: whether the job is to be started now.
    package mutating func begin(_ key: Key, retry: MonotonicTime.Duration, at now: MonotonicTime) -> Bool {
        entries = entries.filter { $0.value.isRunning || $0.value.due > now }
        guard entries[key] == nil else { return false }
        entries[key] = Entry(isRunning: true, due: now + VolumeController.renewalInterval, retry: retry)
        return true
    }

    package mutating func end(_ key: Key, hasSucceeded: Bool, at now: MonotonicTime) {
        entries[key]?.isRunning = false
        if !hasSucceeded, let retry = entries[key]?.retry { entries[key]?.due = now + retry }
    }
}
