// Tracks instances that read a frozen snapshot of a volume's files (`GeneratedVolume`) instead of the volume.
//
// A workload that isn't pinned to a volume may run on a host other than the volume's home host, where it reads the frozen files.
// If the real volume arrives, the workload uses it from its next start. A directory of frozen files is never treated as the
// volume.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class VolumeSnapshotReaderTracker {
    /// The instances that read frozen files on this host, each with the volume that those files substitute for.
    private var volumes: [Slot: String] = [:]

    /// Marks the directories that hold frozen files instead of a real volume. The host status omits them, and the host agent sets
    /// them aside.
    func markSnapshotDirectories(_ supervisor: InstanceSupervisor, _ placing: PlacementContext) {
        volumes = volumes.filter { supervisor.kept[$0.key] != nil }
        for entry in supervisor.kept.values where entry.isWanted && entry.placement.scope == .domain {
            for (volume, homes) in placing.homeHostsOfUnpinnedVolumes(of: entry.spec)
            where !homes.contains(placing.host) && placing.facts.details.volumeRecord(of: volume) == nil {
                volumes[entry.slot] = volume
                guard placing.facts.volumes.remove(volume) != nil else { continue }
                try? makePrivateDirectory(placing.paths.volumeRecordsDirectory)
                try? FileBytes.replace(placing.paths.generatedVolumeMarkerFile(of: volume), with: [])
            }
        }
    }

    /// Stops tracking the instances whose real volume has moved to this host, and calls `body` for each.
    func removeReadersOfArrivedVolumes(_ placing: PlacementContext, _ body: (Slot, _ volume: String) -> Void)
    {
        for (slot, volume) in volumes where placing.facts.details.volumeRecord(of: volume) != nil {
            volumes[slot] = nil
            body(slot, volume)
        }
    }
}
