// Detects that a user's directory is outdated, because its data has moved elsewhere and has changed there. The detection doesn't
// depend on the volume name or mount role under which the directory is mounted now.

import Identity
import Orders
import Placement
import Workloads

/// The evidence that a directory was once used as a volume.
package struct PastVolumeUseEvidence: Hashable, Sendable {
    package let directory: String
    package let marker: VolumeIdentityMarker?
    /// The name of the volume that has moved out of this directory, according to this host's records. `marker` alone can't
    /// identify the volume, because a restore changes the volume's ID.
    package let formerVolume: String?

    package init(directory: String, marker: VolumeIdentityMarker?, formerVolume: String?) {
        self.directory = directory
        self.marker = marker
        self.formerVolume = formerVolume
    }
}

package struct OutdatedBindSourceDirectory {
    package let directory: String
    /// The volume's name, as `NAMESPACE/NAME`.
    package let volume: String
    /// The host with the current data.
    package let host: String
    private let view: VolumePlacementView

    /// Returns nil unless the data has since been used on a later home (the host that stores a volume). A copy that the user has
    /// made of a directory that is still in use doesn't count as outdated.
    package init?(_ marks: [PastVolumeUseEvidence], _ view: VolumePlacementView) {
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

/// A bind mount whose service doesn't use the user's directory on this host. Either the data has moved away, or the directory
/// belongs to another checkout of the project.
package struct BindMountWithDataElsewhere: Hashable, Sendable {
    /// The changes that the user has made to the directory since the data moved.
    package struct LocalEdits: Hashable, Sendable {
        /// The edited files, relative to the directory.
        package var files: [String] = []
        /// The files that the service has changed too.
        package var conflicts: [String] = []
        /// Files whose edits were delivered earlier, but which have since gone back to an older version on the volume's home
        /// host. These files are blocked from delivery.
        package var reverted: [String] = []
        /// The files that the user hasn't edited, but that are different or missing on the volume's home host. These aren't
        /// included in `files`.
        package var differing: [String] = []
        /// The files that, on the volume's home host, are part of a database.
        package var databases: [String] = []
        /// The files that a running service has open for writing, or has mapped.
        package var openFiles: [String] = []
        /// Whether this host has no earlier record of the directory to compare with. In that case, `files` lists the files that
        /// differ from the service's copies.
        package var isFirst: Bool = false
        /// Why the home host can't accept the edits; empty if it can.
        package var obstacle: String = ""
        /// Whether the user has removed so many files that the removals count as a cleanup of the unused directory, rather than
        /// as edits.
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
    /// A workload that mounts the volume, and that this host's operator key covers.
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
