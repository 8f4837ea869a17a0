// Takes the snapshots for moving volumes, even if the disk is full or the service is too busy to pause.
//
// Theory of operation
//
//   A move begins with ordinary snapshots. After a snapshot fails, the move stores only an index, outside the volumes' disk,
//   and sends blocks directly from the volumes. While the service runs, these snapshots are inconsistent drafts: the other
//   host retains their new files for the last pass, but leaves its copy unchanged.

import Workloads

package final class MoveSnapshotSource {
    private var live: SnapshotStore?

    package init() {}

    deinit { live?.remove() }

    /// Takes the move's next snapshot.
    ///
    /// - Parameter all: all the group's volumes, including those that don't exist yet.
    func takeSnapshot(of volumes: [String], groupVolumes all: [String], tries: Int, _ paths: MeshPaths) throws
        -> Snapshot?
    {
        if live == nil, let own = try? SnapshotStore(.own, of: all, in: paths) {
            if let snapshot = try? Snapshot(of: volumes, in: own, tries: tries, paths) { return snapshot }
            // Recreate the store's directory, because the move's receipt is written there.
            try? own.createDirectories()
        }
        let store = try live ?? SnapshotStore(.live, of: all, in: paths)
        live = store
        return try Snapshot(of: volumes, in: store, tries: tries, paths)
    }
}
