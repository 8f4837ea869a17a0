// A volume whose services disagree about which host stores it (their home host). The services therefore write to different data
// under one volume name.
//
// Earlier releases could cause this, and two managers that run `mesh apply` at the same moment still can. The services on both
// hosts keep running, and only a user can decide which data to keep.

import Identity
import Orders
import Workloads

package struct SplitHomeVolume: Equatable, Sendable {
    /// The volume's name, as `NAMESPACE/NAME`.
    package let volume: String
    /// The services that mount the volume, grouped by the host that stores their data.
    package let users: [String: [WorkloadName]]

    package var hosts: [String] { users.keys.sorted() }

    package static func conflicts(in works: [DeployedWorkloadList.PlacedWorkload]) -> [SplitHomeVolume] {
        var users: [String: [String: [WorkloadName]]] = [:]
        for work in works.sorted(by: { $0.workload < $1.workload }) where !work.homeHost.isEmpty {
            for volume in Set(work.volumes) {
                users[volume, default: [:]][work.homeHost, default: []].append(work.workload)
            }
        }
        // Ignore generated volumes, because mesh writes the same content into them on each host.
        return users.filter { volume, homes in
            homes.count > 1
                && !GeneratedVolumeNaming.isGeneratedName(String(volume.drop { $0 != "/" }.dropFirst()))
        }
        .map { SplitHomeVolume(volume: $0.key, users: $0.value) }.sorted { $0.volume < $1.volume }
    }
}

extension VolumePlacementView {
    /// Returns whether this host may create `volume`. `epoch` comes from the deployment, and increases each time the volume moves
    /// to another host. Returns false if a deployment with the same or a higher epoch stores the volume on another host, because
    /// two volumes would then have the same name.
    package func mayCreateVolume(_ volume: String, atEpoch epoch: UInt64) -> Bool {
        !list.works.contains { work in
            !["", list.host].contains(work.homeHost) && work.placement.data.epoch >= epoch
                && work.volumes.contains(volume)
        }
    }
}

extension SplitHomeVolume {
    package var problem: (what: String, fix: String) {
        let halves: [String] = hosts.map { host in
            "on \(host) for \((users[host] ?? []).map(\.description).joined(separator: ", "))"
        }
        return (
            "the volume \(volume) has several home hosts, each with its own data: "
                + halves.joined(separator: "; "),
            "choose the data to keep (the rest is set aside): mesh volume accept \(volume) --on HOST"
        )
    }
}
