// Schedules a host's DHT searches and announcements: soon if hosts are missing, then with growing pauses; otherwise only often
// enough to keep the announcement alive.

import Primitives

package struct SearchPlan: Sendable {
    /// When to ask next; nil while a search is under way.
    package private(set) var next: MonotonicTime?
    private var isMissing = false
    private var pause = SearchPlan.pauseMinimum

    package init(at now: MonotonicTime) { next = now }

    /// A search has begun.
    package mutating func begin() { next = nil }

    /// Records the end of a search.
    ///
    /// - Parameter hasFailed: no node of the table has answered.
    package mutating func end(hasFailed: Bool, at now: MonotonicTime) {
        guard isMissing || hasFailed else {
            next = now + SearchPlan.announcementDuration
            return
        }
        next = now + pause
        pause = min(pause * 2, SearchPlan.announcementDuration)
    }

    /// - Parameter isMissing: a host that was seen isn't connected, or none was ever seen.
    package mutating func note(isMissing: Bool, at now: MonotonicTime) {
        guard isMissing != self.isMissing else { return }
        self.isMissing = isMissing
        // The missing host may reconnect by itself within moments.
        if isMissing { hasten(at: now) }
    }

    /// Something has changed, such as this host's addresses.
    package mutating func hasten(at now: MonotonicTime) {
        pause = SearchPlan.pauseMinimum
        if let next { self.next = min(next, now + pause) }
    }

    package static let pauseMinimum = MonotonicTime.Duration.seconds(5)
    /// DHT nodes keep an announcement for half an hour.
    package static let announcementDuration = MonotonicTime.Duration.seconds(15 * 60)
}
