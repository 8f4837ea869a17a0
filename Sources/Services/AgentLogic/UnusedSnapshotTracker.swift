import Primitives

/// Decides when to remove a snapshot that no group of services uses any more.
///
/// When a group's volumes move to another host, its services' deployments are updated one at a time, so the group appears split
/// for a moment. The removal is delayed because the previous host still needs the snapshot, to find out which volumes were
/// written after it was taken.
package struct UnusedSnapshotTracker {
    private static let gracePeriod: MonotonicTime.Duration = .seconds(10)

    private var unusedSince: [String: MonotonicTime] = [:]

    package init() {}

    /// Returns the snapshots that have been unused for at least `gracePeriod`.
    ///
    /// - Parameter unused: all snapshots that no group of services uses now.
    package mutating func removableSnapshots(currentlyUnused unused: [String], at now: MonotonicTime)
        -> [String]
    {
        unusedSince = Dictionary(unused.map { ($0, unusedSince[$0] ?? now) }, uniquingKeysWith: min)
        return unused.filter { now - (unusedSince[$0] ?? now) >= Self.gracePeriod }
    }
}
