// Pins a service to its current host if an earlier release deployed it. Such a deployment lets the service start on any host,
// even if the service writes to a bind mount or an image's volume.
//
// A manager host signs the deployment again, naming the current host as the one that stores the service's data. Earlier releases
// obey the new deployment too, and nothing restarts. The next `mesh apply` converts the mounts to data volumes.

import AgentLogic
import Applications
import HostClient
import HostSupport
import Identity
import Images
import Placement
import Workloads

package enum LegacyServiceHostPinning {
    /// Returns `spec` pinned to the host that has its data. Returns `spec` unchanged if it needs no pinning, or if no single such
    /// host is known.
    ///
    /// - Parameter declared: returns the paths of an image's `VOLUME` instructions.
    static func specPinnedToCurrentHost(
        _ spec: WorkloadSpec, hosts: [HostStatusAndLiveness],
        context surroundings: MountRoleAssigner.HostAndDeploymentFacts,
        imageVolumePaths declared: (String) -> [String]?
    ) -> WorkloadSpec {
        // Skip a deployment from which an earlier release has stripped `spec.mounts`. Such a deployment still lists the volumes
        // of the stripped mounts, and the runner normally refuses to run it.
        guard spec.mounts.isEmpty, !IdentityPattern.meshOwn.matches(spec.workload),
            let configuration = spec.decodedConfiguration,
            spec.volumes.allSatisfy(configuration.namedVolumes().contains),
            let home = currentHost(of: spec, on: hosts)
        else { return spec }
        var service = MountRoleAssigner.Service(spec: spec, configuration: configuration)
        for image in configuration.images { service.declared[image.name] = declared(image.name) }
        var next: WorkloadSpec = spec
        next.mounts = ((try? MountRoleAssigner([service], surroundings))?.mounts[0] ?? []).filter {
            $0.pinsWorkloadToHost && !$0.isReadOnly
        }
        guard !next.mounts.isEmpty else { return spec }
        for index in next.mounts.indices { next.mounts[index].origin?.host = home }
        next.placement.home = home
        next.placement.isExclusive = true
        return next
    }

    private static func currentHost(of spec: WorkloadSpec, on hosts: [HostStatusAndLiveness]) -> String? {
        guard spec.placement.home.isEmpty else { return spec.placement.home }
        var found: [HostStatusAndLiveness] = hosts.filter {
            $0.isAlive && $0.hostStatus.assignments.keys.contains { $0.workload == spec.workload }
        }
        // If no live host runs the workload, look for a host that still lists one of its instances. A stopped instance remains
        // listed on its last host.
        if found.isEmpty {
            found = hosts.filter {
                $0.hostStatus.details.instances?.contains { $0.slot.workload == spec.workload } == true
            }
        }
        return found.count == 1 ? found[0].hostStatus.host : nil
    }

    /// Returns a function that pins a workload to its current host. The hosts' status reports are read once, here, and every call
    /// of the function reuses them.
    static func makeSpecToHostPinner(for domain: DomainHosts) throws -> (WorkloadSpec) -> WorkloadSpec {
        let hosts: [HostStatusAndLiveness] = try domain.allHosts()
        let paths: MeshPaths = domain.runner.paths
        var surroundings = MountRoleAssigner.HostAndDeploymentFacts(
            hosts.filter(\.isAlive).map(\.hostStatus), paths)
        surroundings.movesAll = false
        return { spec in
            specPinnedToCurrentHost(spec, hosts: hosts, context: surroundings) {
                ImageStore(paths: paths).volumeTargets(ofImage: $0, spec.images)
            }
        }
    }

    /// Returns the notes that `mesh upgrade` prints: one line for each service that is about to be pinned to its current host.
    package static func upgradeNotesForPinnedServices(_ paths: MeshPaths) -> [String] {
        guard let domain = DomainHosts.connectIfDomainStateReceived(paths),
            let pin = try? makeSpecToHostPinner(for: domain)
        else {
            return []
        }
        return DeploymentOrderDiskReader.specs(in: paths).values.filter(\.mounts.isEmpty).map(pin).compactMap
        { spec in
            spec.mounts.first.map {
                "note: \(spec.workload) stays on \(spec.placement.home) with \($0.displayName); apply its file again once all hosts are upgraded"
            }
        }.sorted()
    }
}
