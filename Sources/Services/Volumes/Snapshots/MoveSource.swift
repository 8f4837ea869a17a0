// The snapshots of one move. Data has to be able to leave a full disk, and a service that is too busy for a pause.
//
// Theory of operation
//
//   A move begins with ordinary snapshots. Once one fails, it keeps only an index, outside of the volumes' disk, and sends from
//   the volumes themselves. While the service runs, that gives drafts: the other host keeps their new files for the last pass,
//   and its copy stays as it is.

import Workloads

package final class MoveSource {
    private var live: SnapshotStore?

    package init() {}

    deinit { live?.remove() }

    /// - Parameter all: the group's volumes, including those that don't exist yet.
    func snapshot(of volumes: [String], among all: [String], tries: Int, _ paths: MeshPaths) throws
        -> Snapshot?
    {
        if live == nil, let own = try? SnapshotStore(.own, of: all, in: paths) {
            if let snapshot = try? Snapshot(of: volumes, in: own, tries: tries, paths) { return snapshot }
            // The move's receipt goes there.
            try? own.make()
        }
        let store = try live ?? SnapshotStore(.live, of: all, in: paths)
        live = store
        return try Snapshot(of: volumes, in: store, tries: tries, paths)
    }
}
