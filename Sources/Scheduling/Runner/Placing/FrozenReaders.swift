// A workload with an untied volume may run on another host than that volume's home. It reads frozen files there
// (`GeneratedVolume`), goes to the data at its next start, and its directory never counts as the volume.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class FrozenReaders {
    /// Instances that read frozen files here, with the volume that those stand for.
    private var volumes: [Slot: String] = [:]

    /// Marks the directories that such workloads read here. The status leaves those out, and the agent sets them aside.
    func markDirectories(_ supervisor: InstanceSupervisor, _ placing: Placing) {
        volumes = volumes.filter { supervisor.kept[$0.key] != nil }
        for entry in supervisor.kept.values where entry.isWanted && entry.placement.scope == .domain {
            for (volume, homes) in placing.homes(ofUntied: entry.spec)
            where !homes.contains(placing.host) && placing.facts.details.record(of: volume) == nil {
                volumes[entry.slot] = volume
                guard placing.facts.volumes.remove(volume) != nil else { continue }
                try? makeOwnDirectory(placing.paths.volumeRecordsDirectory)
                try? FileBytes.replace(placing.paths.frozenMark(of: volume), with: [])
            }
        }
    }

    /// Removes the readers whose real volume has moved to this host, and calls `body` for each.
    func removeOutdated(_ placing: Placing, _ body: (Slot, _ volume: String) -> Void) {
        for (slot, volume) in volumes where placing.facts.details.record(of: volume) != nil {
            volumes[slot] = nil
            body(slot, volume)
        }
    }
}
