// Finds the host and the service to which the user's edits in a bind-mounted directory must be sent.

import AgentLogic
import HostClient
import HostSupport
import Identity
import SystemIO
import Workloads

package struct BindMountEditTarget {
    private let volume: String
    /// The host that stores the volume. Empty on a standalone host, or if no host is known to store the volume.
    package let home: String
    private let workload: WorkloadName
    /// The service's mount of this volume. Nil if no service mounts the volume, such as after `mesh down`, or between a restore
    /// and the first apply.
    package let mount: Mount?

    package init(_ volume: String, _ paths: MeshPaths) throws {
        self.volume = volume
        for spec in try VolumeGroup.localAndDomainVolumeGroups(in: paths).flatMap(\.members).map(\.spec) {
            guard
                let found = spec.mounts.first(where: {
                    $0.role == .data && $0.origin != nil && $0.path != nil
                        && spec.qualifiedName(ofVolume: $0.volume) == volume
                })
            else { continue }
            (home, workload, mount) = (spec.placement.home, spec.workload, found)
            return
        }
        let parts: [String] = volume.split(separator: "/").map(String.init)
        let copies: VolumeDataRanking? = try DomainHosts.connectIfDomainStateReceived(paths)?
            .fetchDomainVolumeView().rankedCopies(
                of: [volume], homeHost: "")
        let owner: String? = copies?.all.first { $0.held == nil }?.host
        guard parts.count == 2, parts[1].hasPrefix("bind-"),
            let name = try? WorkloadName(namespace: parts[0], name: "service"),
            owner != nil || FileStatus(ManagedVolume(volume, in: paths).directory) != nil
        else {
            throw CommandError("no service has a writable bind \"\(volume)\"", fix: "see mesh volume list")
        }
        (home, workload, mount) = (owner ?? "", name, nil)
    }

    package func relocatedBindMount(forDirectory directory: String) -> BindMountWithDataElsewhere {
        BindMountWithDataElsewhere(volume: volume, directory: directory, home: home, workload: workload)
    }
}
