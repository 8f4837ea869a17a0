// Detects that a user's bind-mounted directory is outdated, because its data has moved elsewhere and may have changed there. The
// result is the same whatever volume name the directory has now, and however its mount is classified.

import Identity
import Orders
import Placement
import Workloads

/// The evidence that a directory was once used as a volume.
package struct PastVolumeUseEvidence: Hashable, Sendable {
    package let directory: String
    package let marker: VolumeIdentityMarker?
    /// The name of the volume whose data has moved out of this directory, according to this host's records. The volume ID in
    /// `marker` isn't enough to identify the volume, because a restore changes that ID.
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
    /// The host that has the volume's current data.
    package let host: String
    private let view: VolumePlacementView

    /// Returns nil unless the directory's data has since moved elsewhere. If the user has merely copied a directory that is still
    /// in use, the copy doesn't count as outdated.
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

/// A bind mount for which the service uses data stored somewhere other than the user's directory on this host. Either the data
/// has moved away, or the directory belongs to another checkout of the project.
package struct BindMountWithDataElsewhere: Hashable, Sendable {
    /// The changes that the user has made to the local directory since the service's data moved out of it.
    package struct LocalEdits: Hashable, Sendable {
        /// The edited files, relative to the directory.
        package var files: [String] = []
        /// The files that both the user and the service have changed.
        package var conflicts: [String] = []
        /// Files whose edits were sent earlier to the host that stores the volume, but that have since gone back to an older
        /// version there. These files are sent again only if the user passes `--deliver`.
        package var reverted: [String] = []
        /// The files that the user hasn't edited, but that are different or missing on the host that stores the volume. These
        /// files aren't included in `files`.
        package var differing: [String] = []
        /// The files that are part of a database on the host that stores the volume.
        package var databases: [String] = []
        /// The files that a running service has open for writing, or has mapped or mounted.
        package var openFiles: [String] = []
        /// Whether this host has no earlier listing of the directory in which to look for edits. In that case, `files` lists the
        /// files that differ from the service's copies.
        package var isFirst: Bool = false
        /// Why the host that stores the volume can't accept the user's edits; empty if it can.
        package var obstacle: String = ""
        /// Whether the user has removed so many files that mesh assumes a cleanup of the unused directory. The removals then
        /// don't count as edits.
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
    /// The host that stores the volume; empty on a standalone host.
    package let home: String
    /// A workload that mounts the volume. To send edits to another host, this host must be authorized to operate that workload.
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
