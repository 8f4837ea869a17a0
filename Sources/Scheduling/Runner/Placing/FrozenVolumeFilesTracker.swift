// Tracks instances that read frozen files instead of a volume. Frozen files are a snapshot of the volume that is embedded in a
// deployment order (see `GeneratedVolumeNaming`).
//
// A workload that isn't pinned to a volume may run away from the volume's home host, and then reads the frozen files. If the real
// volume moves to the workload's host, the workload uses the volume from its next start. A directory of frozen files is never
// treated as the volume.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class FrozenVolumeFilesTracker {
    /// Maps an instance on this host to the name of a volume, if the instance reads an embedded snapshot (frozen files) instead
    /// of that volume.
    private var volumes: [Slot: String] = [:]

    /// Marks the directories that hold a volume's embedded snapshot (frozen files) instead of the real volume. This host doesn't
    /// report a marked directory to other hosts, and the host's agent keeps the directory under another name.
    func markFrozenFileDirectories(supervisor: InstanceSupervisor, context placing: PlacementContext) {
        volumes = volumes.filter { supervisor.kept[$0.key] != nil }
        for entry in supervisor.kept.values where entry.isWanted && entry.placement.scope == .domain {
            for (volume, homes) in placing.homeHostsOfUnpinnedVolumes(of: entry.spec)
            where !homes.contains(placing.host) && placing.facts.details.volumeRecord(of: volume) == nil {
                volumes[entry.slot] = volume
                guard placing.facts.volumes.remove(volume) != nil else { continue }
                try? makePrivateDirectory(placing.paths.volumeRecordsDirectory)
                try? FileBytes.replace(placing.paths.frozenGeneratedVolumeMarkerFile(of: volume), with: [])
            }
        }
    }

    /// Finds the instances that read a volume's embedded snapshot although the real volume has moved to this host. Stops tracking
    /// those instances, and calls `body` for each.
    func untrackInstancesWithLocalVolume(
        in placing: PlacementContext, _ body: (Slot, _ volume: String) -> Void
    ) {
        for (slot, volume) in volumes where placing.facts.details.volumeRecord(of: volume) != nil {
            volumes[slot] = nil
            body(slot, volume)
        }
    }
}
