// Implements `mesh volume accept VOLUME --on HOST`. When several hosts each store their own version of a volume
// (`SplitHomeVolume`), this command chooses HOST's data.
//
// The services' deployment orders get a higher `epoch`, which marks HOST's data as the newest. Each of the other hosts then keeps
// its version under another name, as any host does when a volume moves away from it.

import AgentLogic
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

package enum VolumeSplitResolution {
    private static let timeoutMilliseconds: Int = 60_000

    package static func resolve(_ split: SplitHomeVolume, inFavorOf host: String, _ hosts: DomainHosts)
        throws
    {
        let group: VolumeGroup = try groupOfServicesSharingVolumes(split, hosts)
        try validateChosenHost(group, of: split, on: host, hosts)
        try group.setHomeHost(host, hosts)
        // The chosen host may refuse to start services on its volumes, because of a copy that came from one of the hosts whose
        // data the user has just rejected. Wait to see whether that happens.
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + timeoutMilliseconds
        try hosts.runner.wait(deadline: deadline) { () throws(CommandError) in
            let details: HostStatus.Details? = try hosts.fetchDomainVolumeView().status(of: host)?.details
            return try BlockedVolumeDiagnosis(among: group.volumes, home: host, hosts) != nil
                || details?.volumeRecord(of: split.volume)?.epoch ?? 0 > group.epoch
                || group.members.allSatisfy(\.isStopped)
        }
        if try BlockedVolumeDiagnosis(among: group.volumes, home: host, hosts) != nil {
            try VolumeRecovery.acceptCurrentDirectories(of: group, scope: .held, on: host, hosts.runner.paths)
        }
    }

    /// Returns the services that use the conflicting volume, and all services that share volumes with those, directly or
    /// indirectly. Services are included whichever host stores their data.
    package static func groupOfServicesSharingVolumes(_ split: SplitHomeVolume, _ hosts: DomainHosts)
        throws(CommandError)
        -> VolumeGroup
    {
        var rest: [VolumeGroup] = try hosts.volumeGroups()
        var members: [VolumeGroup.Member] = []
        var volumes: Set<String> = [split.volume]
        while let index = rest.firstIndex(where: { !volumes.isDisjoint(with: $0.volumes) }) {
            volumes.formUnion(rest[index].volumes)
            members += rest.remove(at: index).members
        }
        return VolumeGroup(members: members)
    }

    private static func validateChosenHost(
        _ group: VolumeGroup, of split: SplitHomeVolume, on host: String, _ hosts: DomainHosts
    ) throws(CommandError) {
        let view: VolumePlacementView = try hosts.fetchDomainVolumeView()
        guard split.hosts.contains(host), view.isAlive(host), let status = view.status(of: host) else {
            throw CommandError(
                "\(host) is not a home host of \(split.volume), or is not responding; nothing was changed",
                fix: "specify a reachable host among \(split.hosts.joined(separator: ", "))")
        }
        for spec in group.members.map(\.spec) where spec.placement.home != host {
            guard hosts.mayDeployWorkload(spec.workload),
                SharedHomeHostGroup([spec]).meetsAllPlacementConstraints(status),
                !spec.mounts.contains(where: \.pinsWorkloadToHost)
            else {
                throw CommandError(
                    "\(spec.workload) may not move to \(host); nothing was changed",
                    fix: "let it run on both hosts in its file, apply that, and repeat this command")
            }
        }
        func hostHasVolume(_ status: HostStatus, _ volume: String) -> Bool {
            status.details.lineages?[volume]?.isMade ?? (status.details.volumeRecord(of: volume) != nil)
        }
        for volume in group.dataVolumes where !hostHasVolume(status, volume) {
            guard
                let other = view.hosts.first(where: { hostHasVolume($0.hostStatus, volume) })?.hostStatus.host
            else {
                continue
            }
            throw CommandError(
                "\(volume) is on \(other), and not on \(host); nothing was changed",
                fix: "stop its services, run mesh volume backup \(volume) FILE on \(other), and"
                    + " mesh volume restore \(volume) FILE on \(host)")
        }
    }
}
