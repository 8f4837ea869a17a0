// The content of a volume on one host: either the volume's directory on that host, or a copy of the volume.

import Placement

package struct VolumeReplica: Hashable, Sendable {
    package let host: String
    /// The data's version history; nil if an earlier release wrote the data.
    package let lineage: VolumeLineage?
    /// The details that the host reports about its copy of the volume; nil if this value describes the volume's own directory.
    package let copy: VolumeRecord?
    /// Whether this directory was explicitly chosen as the volume's data, for example by a restore, and hasn't been used since.
    package let isChosen: Bool
    /// Whether another host wrote the data, at a time when that host stored the volume itself rather than a copy.
    let isOfOtherHome: Bool

    package var isCopy: Bool { copy != nil }
    var isFilledCopy: Bool { (copy?.bytes ?? 0) > 0 }

    /// Returns whether this directory's data replaces the version history `other`. That is so if the directory has been used with
    /// a higher epoch, a counter that increases each time the volume moves to another host.
    func supersedes(_ other: VolumeLineage) -> Bool {
        !isChosen && (lineage?.point.epoch ?? 0) > other.point.epoch
    }

    /// Returns the volume's data on all `hosts`: snapshot copies first, newest first, and then the volume's own directories.
    /// Omits the directory on the host `own`.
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
            // A host that used to store the volume may still report it as missing if its disk was mounted late. The host's
            // `VolumeRecord` is stored on that same disk, so a reported record shows that the disk is there.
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
