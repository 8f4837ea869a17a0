// Updates the version histories (lineages) of the volumes that this host sends to another host. The new version is normally first
// written to an extended attribute of the volume's directory, and then to the stored history. Only then is the data offered.

import HostClient
import HostSupport
import Placement
import Workloads

struct OutgoingLineageUpdater {
    private let volumes: [String]
    private let paths: MeshPaths
    private let records: VolumeLineageStore
    /// The version that is being sent, for each volume. A volume gets this version when its content is first offered to the other host.
    private var points: [String: VolumeVersion] = [:]

    init(of volumes: [String], _ paths: MeshPaths) {
        self.volumes = volumes
        self.paths = paths
        records = VolumeLineageStore(paths: paths)
    }

    /// Records that the volumes' content is being offered to `host`.
    ///
    /// - Parameters:
    ///   - marks: whether to also write the new version to an extended attribute of each volume's directory. False when sending
    ///     PostgreSQL's log, because its batches are too frequent for that.
    ///   - isCurrent: returns whether a volume's latest version already describes the content, so that no new version is needed.
    /// - Returns: the volumes' version histories, to send to `host`.
    mutating func recordContentOffered(
        to host: String, updatesMarker marks: Bool = true,
        isCurrent: (String, VolumeVersion) -> Bool = { _, _ in false }
    ) throws -> [String: VolumeLineage] {
        var offered: [String: VolumeLineage] = [:]
        for volume in volumes {
            let earlier: VolumeVersion? = points[volume]
            offered[volume] = try records.withLock(volume) { () throws -> VolumeLineage in
                guard var record = records.record(of: volume), record.hold == nil,
                    var lineage = record.lineage
                else {
                    throw CommandError(
                        "cannot copy the volume \(volume): it was replaced in the meantime",
                        fix: "see mesh ps")
                }
                let known: VolumeVersion? =
                    earlier ?? (isCurrent(volume, lineage.point) ? lineage.point : nil)
                if known == nil {
                    lineage.advanceVersion(nonce: .random(in: 0 ... .max))
                    if marks,
                        VolumeMarkerAttribute.write(
                            lineage.marker, at: ManagedVolume(volume, in: paths).directory)
                    {
                        record.marked = lineage.point
                    }
                }
                lineage.recordOfferedVersion(known ?? lineage.point, to: host)
                record.lineage = lineage
                try records.write(record, of: volume)
                lineage.point = known ?? lineage.point
                return lineage
            }
            points[volume] = offered[volume]?.point
        }
        return offered
    }

    /// Records that `host` has received the volumes' content. Errors are ignored. Even without this confirmation, a volume's
    /// history remembers the last few versions that were offered to `host`.
    func recordContentReceived(by host: String) {
        for (volume, point) in points {
            records.withLock(volume) {
                guard var record = records.record(of: volume) else { return }
                record.lineage?.recordConfirmedVersion(point, by: host)
                try? records.write(record, of: volume)
            }
        }
    }
}
