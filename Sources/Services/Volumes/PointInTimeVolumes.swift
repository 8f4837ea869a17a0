// Volumes of one namespace as they were at one moment, for a program that reads them slowly.

import HostSupport
import Workloads

package final class PointInTimeVolumes {
    /// Holds each volume under its name.
    package private(set) var directory: String
    /// The volumes as tar is to name them in that directory, so that it follows those that are links.
    package private(set) var members: [String]
    package private(set) var pauseMilliseconds = 0
    /// Why the files are those in use, which may change while they are read; nil where nothing is wrong.
    package private(set) var doubt: String?
    private var store: SnapshotStore?

    package init(of volumes: [ManagedVolume], _ paths: MeshPaths) {
        directory = FilePath.directory(of: volumes[0].directory)
        members = volumes.map { $0.isLinked ? $0.name + "/." : $0.name }
        let titles = volumes.map(\.title)
        guard !VolumeWriters(of: titles, in: paths).launches.isEmpty else { return }
        do {
            let own = try SnapshotStore(.backup, of: titles, in: paths)
            store = own
            // Remove the leftovers of a killed backup.
            own.remove()
            guard let snapshot = try Snapshot(of: titles, in: own, tries: 10, paths) else {
                throw Snapshot.tooBusy
            }
            directory = try SnapshotUnpacking.unpack(own.directory)
            pauseMilliseconds = snapshot.pauseMilliseconds
            members = volumes.map(\.name)
        } catch { doubt = CommandError(error).what }
    }

    deinit { store?.remove() }
}
