// A point-in-time view of volumes of one namespace, for a program that reads them slowly.

import HostSupport
import Workloads

package final class VolumeSnapshotView {
    /// The directory that contains each volume under its name.
    package private(set) var directory: String
    /// The paths to pass to tar, one per volume, relative to `directory`. If no snapshot was taken and a volume is a symbolic
    /// link, its path ends in `/.` so that tar follows the link.
    package private(set) var members: [String]
    package private(set) var pauseMilliseconds = 0
    /// The reason why the snapshot failed, or nil if it didn't. After a failure, `directory` has the live files, which may change
    /// while being read.
    package private(set) var doubt: String?
    private var store: SnapshotStore?

    package init(of volumes: [ManagedVolume], _ paths: MeshPaths) {
        directory = FilePath.directory(of: volumes[0].directory)
        members = volumes.map { $0.isLinked ? $0.name + "/." : $0.name }
        let titles = volumes.map(\.qualifiedName)
        guard !VolumeWriterProcesses(of: titles, in: paths).launches.isEmpty else { return }
        do {
            let own = try SnapshotStore(.backup, of: titles, in: paths)
            store = own
            // Remove any snapshot files that an earlier backup left behind when it was killed.
            own.deleteStoreDirectory()
            guard let snapshot = try VolumeSnapshot(of: titles, in: own, tries: 10, paths) else {
                throw VolumeSnapshot.tooBusy
            }
            directory = try SnapshotUnpacker.unpack(own.directory)
            pauseMilliseconds = snapshot.pauseMilliseconds
            members = volumes.map(\.name)
        } catch { doubt = CommandError(error).what }
    }

    deinit { store?.deleteStoreDirectory() }
}
