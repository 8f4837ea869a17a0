// Recognizes a user's directory that is outdated because its data has moved and changed elsewhere, regardless of the name or role
// under which it is mounted now.

import Identity
import Orders
import Placement
import Workloads

/// The evidence that a directory was once used as a volume.
package struct FormerVolumeEvidence: Hashable, Sendable {
    package let directory: String
    package let marker: VolumeIdentityMarker?
    /// The volume that has moved out of this directory, according to this host's records. The marker alone isn't enough, because
    /// a restore changes the volume's ID.
    package let formerVolume: String?

    package init(directory: String, marker: VolumeIdentityMarker?, formerVolume: String?) {
        self.directory = directory
        self.marker = marker
        self.formerVolume = formerVolume
    }
}

package struct OutdatedBindDirectory {
    package let directory: String
    /// The volume's name, as `NAMESPACE/NAME`.
    package let volume: String
    /// The host with the current data.
    package let host: String
    private let view: DomainVolumeView

    /// Returns nil unless a later home host has used the data. A user's copy of a directory that is still in use isn't considered
    /// stale.
    package init?(_ marks: [FormerVolumeEvidence], _ view: DomainVolumeView) {
        var found: [(epoch: UInt64, host: String, volume: String, directory: String)] = []
        for status in marks.isEmpty ? [] : view.hosts.map(\.hostStatus) + view.list.formerStatuses {
            for (volume, record) in status.details.lineages ?? [:] where status.volumes.contains(volume) {
                guard let lineage = record.lineage else { continue }
                for mark in marks {
                    let isDescendant: Bool =
                        mark.marker.map { $0.id == lineage.id && $0.point.epoch < lineage.point.epoch }
                        ?? false
                    guard isDescendant || mark.formerVolume == volume && record.location.isEmpty else {
                        continue
                    }
                    found.append((lineage.point.epoch, status.host, volume, mark.directory))
                }
            }
        }
        guard let newest = found.max(by: <) else { return nil }
        (host, volume, directory, self.view) = (newest.host, newest.volume, newest.directory, view)
    }

    package var problem: (what: String, fix: String) {
        let move: String = "mesh volume move \(volume) \(view.list.host)"
        let hasOrder: Bool = view.list.works.contains { $0.volumes.contains(volume) }
        return (
            "\(directory) is outdated: the current data is in the volume \(volume) on \(host); "
                + "nothing was changed",
            (hasOrder
                ? "undo the change, and bring the data back first: \(move)"
                : "start the project as it was last applied, and bring the data back first: \(move)")
                + "; to use the outdated files anyway, copy them with cp -r"
        )
    }
}

/// A bind mount whose data isn't in the user's directory on this host, because the data has moved away or the directory is in
/// another checkout.
package struct RelocatedBindMount: Hashable, Sendable {
    /// The changes that the user has made to the directory since the data moved.
    package struct Edits: Hashable, Sendable {
        /// The edited files, relative to the directory.
        package var files: [String] = []
        /// The files that the service has changed too.
        package var conflicts: [String] = []
        /// Files whose edits were delivered earlier, but of which the home host now has an older version again. These files are
        /// blocked.
        package var reverted: [String] = []
        /// The unedited files of which the home host has another version, or none. These aren't included in `files`.
        package var differing: [String] = []
        /// The files that belong to a database on the volume's home host.
        package var databases: [String] = []
        /// The files that a running service has open for writing, or has mapped.
        package var openFiles: [String] = []
        /// Whether this host has no record of the directory. `files` then lists the files that differ from the service's.
        package var isFirst: Bool = false
        /// Why the home host can't accept the edits; empty if it can.
        package var obstacle: String = ""
        /// Whether so many files were removed that this is treated as a cleanup of the unused directory.
        package var isCleared: Bool = false
        /// Whether the directory has more than `filesMaximum` files, so that its edits are unknown.
        package var isTooLarge: Bool = false

        /// The maximum number of files in a directory that is scanned for edits.
        package static let filesMaximum: Int = 100_000

        package init() {}
    }

    /// The volume's name, as `NAMESPACE/NAME`.
    package let volume: String
    package let directory: String
    /// The volume's home host; empty on a standalone host.
    package let home: String
    /// A workload that mounts the volume, for which this host has an operator's key.
    package let workload: WorkloadName

    package init(volume: String, directory: String, home: String, workload: WorkloadName) {
        self.volume = volume
        self.directory = directory
        self.home = home
        self.workload = workload
    }

    /// The service and its host for messages, such as `shop/db on b`.
    package var service: String { workload.description + (home.isEmpty ? "" : " on \(home)") }

    /// Lists the full paths of the first three `files` for a message, followed by the number of others.
    package func abbreviatedPathList(of files: [String]) -> String {
        files.prefix(3).map { $0.isEmpty ? directory : "\(directory)/\($0)" }.joined(separator: ", ")
            + (files.count > 3 ? " and \(files.count - 3) more" : "")
    }
}
