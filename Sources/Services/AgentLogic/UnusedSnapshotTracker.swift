import Primitives

/// Decides when a snapshot that belongs to no volume group may be removed.
///
/// When a group's home host changes, the deployment orders of its services arrive one at a time, so the group appears split for a
/// moment. The removal is delayed because the previous home host still needs the snapshot to find out which volumes have later
/// writes.
package struct UnusedSnapshotTracker {
    private static let gracePeriod: MonotonicTime.Duration = .seconds(10)

    private var unusedSince: [String: MonotonicTime] = [:]

    package init() {}

    /// Returns the snapshots that have been unused for the whole grace period.
    ///
    /// - Parameter unused: all snapshots that no group uses now.
    package mutating func removableSnapshots(currentlyUnused unused: [String], at now: MonotonicTime)
        -> [String]
    {
        unusedSince = Dictionary(unused.map { ($0, unusedSince[$0] ?? now) }, uniquingKeysWith: min)
        return unused.filter { now - (unusedSince[$0] ?? now) >= Self.gracePeriod }
    }
}
