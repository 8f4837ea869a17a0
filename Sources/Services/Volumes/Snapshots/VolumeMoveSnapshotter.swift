// Takes the snapshots with which volumes move to another host, even if the disk is full or the service is too busy to pause.
//
// Theory of operation
//
// A move begins with ordinary snapshots. After a snapshot fails, each later snapshot consists only of an index, stored in the
// runtime directory, and the blocks are sent directly from the volumes. While the service runs, such snapshots are inconsistent
// drafts. The receiving host retains a draft's new files for the move's last pass, but leaves its copy of the volumes unchanged.

import Workloads

package final class VolumeMoveSnapshotter {
    private var live: SnapshotStore?

    package init() {}

    deinit { live?.deleteStoreDirectory() }

    /// Takes the next snapshot of the volumes that are being moved to another host.
    ///
    /// - Parameter all: all volumes of the services that move together, including volumes that don't exist yet.
    func takeNextSnapshot(
        of volumes: [String], allVolumesOfGroup all: [String], tries: Int, _ paths: MeshPaths
    ) throws
        -> VolumeSnapshot?
    {
        if live == nil, let own = try? SnapshotStore(.own, of: all, in: paths) {
            if let snapshot = try? VolumeSnapshot(of: volumes, in: own, tries: tries, paths) {
                return snapshot
            }
            // The failed snapshot may have deleted the store's directory, so recreate it. The move later writes a file there to
            // record that the other host has received all data.
            try? own.createDirectories()
        }
        let store = try live ?? SnapshotStore(.live, of: all, in: paths)
        live = store
        return try VolumeSnapshot(of: volumes, in: store, tries: tries, paths)
    }
}
