// Advances the lineages (version histories) of the volumes that a home host sends. The marker on the volume's directory is
// written first, then the volume's lineage record, and only then is the data offered to the other host.

import HostClient
import HostSupport
import Placement
import Workloads

struct OutgoingLineageUpdater {
    private let volumes: [String]
    private let paths: MeshPaths
    private let records: VolumeLineageStore
    /// The version of the content that is being sent, by volume. The version is created when the content is first offered.
    private var points: [String: VolumeVersion] = [:]

    init(of volumes: [String], _ paths: MeshPaths) {
        self.volumes = volumes
        self.paths = paths
        records = VolumeLineageStore(paths: paths)
    }

    /// Records that the volumes' content is being offered to `host`.
    ///
    /// - Parameter marks: whether to update the marker (an extended attribute) on each volume's directory. False for PostgreSQL's
    ///   log, whose batches are too frequent to update the marker each time.
    /// - Returns: the lineages (version histories) to send.
    mutating func recordContentOffered(to host: String, updatesMarker marks: Bool = true) throws -> [String:
        VolumeLineage]
    {
        var offered: [String: VolumeLineage] = [:]
        for volume in volumes {
            let known: VolumeVersion? = points[volume]
            offered[volume] = try records.withLock(volume) { () throws -> VolumeLineage in
                guard var record = records.record(of: volume), record.hold == nil,
                    var lineage = record.lineage
                else {
                    throw CommandError(
                        "cannot copy the volume \(volume): it was replaced in the meantime",
                        fix: "see mesh ps")
                }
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

    /// Records that `host` has received the content. Errors are ignored, because a version that was offered but not confirmed
    /// stays in the volume's history for a few more offers.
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
