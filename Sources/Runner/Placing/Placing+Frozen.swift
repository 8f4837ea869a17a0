// A workload with an untied volume may run on another host than that volume's home. It reads frozen files there
// (`GeneratedVolume`), goes to the data at its next start, and its directory never counts as the volume.

import Glibc
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

extension Placing {
    /// The homes of a spec's untied volumes, as other orders name them.
    private func homes(ofUntied spec: WorkloadSpec) -> [String: Set<String>] {
        let owners = works.values.filter {
            !$0.home.isEmpty && $0.workload.namespace == spec.workload.namespace
                && $0.workload != spec.workload
        }
        guard !owners.isEmpty else { return [:] }
        var homes: [String: Set<String>] = [:]
        for volume in spec.untiedVolumes {
            for owner in owners where owner.volumes.contains(volume) {
                homes[volume, default: []].insert(owner.home)
            }
        }
        return homes
    }

    /// Nil also where the workload might not be able to run beside its data, and so would run nowhere.
    func obstacle(ofUntied spec: WorkloadSpec) -> String? {
        guard spec.placement.home.isEmpty, spec.placement.conditions.isEmpty,
            spec.placement.count != .eachHost,
            spec.paths.isEmpty, case let homes = homes(ofUntied: spec),
            case let hosts = Set(homes.values.joined()),
            let home = hosts.first, hosts.count == 1, home != host
        else { return nil }
        return "\(homes.keys.sorted().joined(separator: ", ")) is on \(home)"
    }

    /// Marks the directories that such workloads read here. The status leaves those out, and the agent sets them aside.
    func markFrozenDirectories(_ supervisor: InstanceSupervisor) {
        frozenReaders = frozenReaders.filter { supervisor.kept[$0.key] != nil }
        for entry in supervisor.kept.values where entry.isWanted && entry.placement.scope == .domain {
            for (volume, homes) in homes(ofUntied: entry.spec)
            where !homes.contains(host) && facts.details.record(of: volume) == nil {
                frozenReaders[entry.slot] = volume
                guard facts.volumes.remove(volume) != nil else { continue }
                try? makeOwnDirectory(paths.volumeRecordsDirectory)
                try? FileBytes.replace(paths.frozenMark(of: volume), with: [])
            }
        }
    }
}

extension Runner {
    /// A program keeps the directory that it has mounted, also once the real volume has moved to this host.
    func restartFrozenReaders(_ placing: Placing, at now: MonotonicTime) {
        for (slot, volume) in placing.frozenReaders where placing.facts.details.record(of: volume) != nil {
            placing.frozenReaders[slot] = nil
            guard let entry = supervisor.kept[slot], entry.isWanted, entry.isRunning else { continue }
            log("\(slot) is restarted, since \(volume) is here now")
            carryOut(supervisor.restart(slot, at: now))
        }
    }
}
