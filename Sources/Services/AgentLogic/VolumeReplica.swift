// The content of a volume on one host: either the volume's directory on that host, or a copy of the volume.

import Placement

package struct VolumeReplica: Hashable, Sendable {
    package let host: String
    /// The data's lineage; nil if an earlier release wrote it.
    package let lineage: VolumeLineage?
    /// The copy's record; nil if this is the volume's directory.
    package let copy: VolumeRecord?
    /// Whether the directory was adopted or restored, and hasn't been in use since.
    package let isChosen: Bool
    /// Whether another host wrote the data while that host was the volume's home.
    let isOfOtherHome: Bool

    package var isCopy: Bool { copy != nil }
    var isFilledCopy: Bool { (copy?.bytes ?? 0) > 0 }

    /// Returns whether this directory has been used in a later epoch than `other`, and so has replaced that lineage.
    func supersedes(_ other: VolumeLineage) -> Bool {
        !isChosen && (lineage?.point.epoch ?? 0) > other.point.epoch
    }

    /// Returns all copies and directories of a volume, except the directory on the host `own`. The copies come first, newest first.
    package static func replicas(of volume: String, on hosts: [HostStatus], excludingDirectoryOn own: String)
        -> [VolumeReplica]
    {
        let copies: [VolumeReplica] = hosts.flatMap { status in
            status.details.volumeCopies(containingAnyOf: [volume]).map {
                VolumeReplica(
                    host: status.host, lineage: $0.lineages[volume], copy: $0, isChosen: false,
                    isOfOtherHome: $0.source != own)
            }
        }
        let directories: [VolumeReplica] = hosts.compactMap { status in
            let record: VolumeIdentityRecord? = status.details.lineages?[volume]
            // A previous home host whose disk was mounted late may still report the volume as missing. The volume record is
            // stored on that disk, so having a record shows that the disk is there.
            let hasDisk: Bool = status.details.volumeRecord(of: volume) != nil
            guard status.host != own, status.volumes.contains(volume),
                record.map({ $0.isMade && ($0.hold?.reason != .missing || hasDisk) }) ?? hasDisk
            else { return nil }
            return VolumeReplica(
                host: status.host, lineage: record?.lineage, copy: nil, isChosen: record?.chosenOver != nil,
                isOfOtherHome: record?.chosenOver == nil)
        }
        func recencySortKey(_ instance: VolumeReplica) -> (UInt64, UInt64, String) {
            (instance.copy?.epoch ?? 0, instance.copy?.time ?? 0, instance.host)
        }
        return copies.sorted { recencySortKey($0) > recencySortKey($1) } + directories
    }
}
