// Schedules a host's DHT searches, which also announce the host. While hosts are missing or searches fail, searches start soon
// and then back off. Otherwise they normally run just often enough to keep the announcement from expiring.

import Primitives

package struct DHTSearchSchedule: Sendable {
    /// The time of the next search; nil while a search is in progress.
    package private(set) var next: MonotonicTime?
    private var isMissing = false
    private var pause = DHTSearchSchedule.pauseMinimum

    package init(at now: MonotonicTime) { next = now }

    /// Records that a search has started.
    package mutating func markSearchInProgress() { next = nil }

    /// Records the end of a search, and schedules the next one.
    ///
    /// - Parameter hasFailed: whether the search failed, for example because no DHT node answered.
    package mutating func recordSearchFinished(hasFailed: Bool, at now: MonotonicTime) {
        guard isMissing || hasFailed else {
            next = now + DHTSearchSchedule.announcementDuration
            return
        }
        next = now + pause
        pause = min(pause * 2, DHTSearchSchedule.announcementDuration)
    }

    /// Records whether hosts are missing, and schedules an early search if that has just become true.
    ///
    /// - Parameter isMissing: whether a wanted connection to a known host is missing, or no host is known yet.
    package mutating func recordWhetherHostsAreMissing(_ isMissing: Bool, at now: MonotonicTime) {
        guard isMissing != self.isMissing else { return }
        self.isMissing = isMissing
        // Search after a short pause rather than immediately, because the missing host may reconnect by itself within moments.
        if isMissing { scheduleSearchSoon(at: now) }
    }

    /// Resets the backoff and schedules a search soon, after a change such as new addresses of this host.
    package mutating func scheduleSearchSoon(at now: MonotonicTime) {
        pause = DHTSearchSchedule.pauseMinimum
        if let next { self.next = min(next, now + pause) }
    }

    package static let pauseMinimum = MonotonicTime.Duration.seconds(5)
    /// The interval between announcements, well within the half hour for which DHT nodes store them.
    package static let announcementDuration = MonotonicTime.Duration.seconds(15 * 60)
}
