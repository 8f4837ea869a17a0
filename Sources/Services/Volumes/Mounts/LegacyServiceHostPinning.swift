// Pins a service to its current host if an earlier release wrote its deployment order. Such an order lets the service start on
// any host, even if the service writes to a bind mount or an image's volume.
//
// A manager's agent signs the order again, with the current host as the service's home host. Earlier releases obey the new order
// too, and nothing restarts. The next `mesh apply` converts the mounts to data volumes.

import AgentLogic
import Applications
import HostClient
import HostSupport
import Identity
import Images
import Placement
import Workloads

package enum LegacyServiceHostPinning {
    /// Returns `spec` pinned to its host, or unchanged if it needs no pinning or no single host is known to have its data.
    ///
    /// - Parameter declared: returns the paths of an image's `VOLUME` instructions.
    static func specPinnedToCurrentHost(
        _ spec: WorkloadSpec, hosts: [HostStatusAndLiveness],
        context surroundings: MountRoleAssigner.HostAndDeploymentFacts,
        imageVolumePaths declared: (String) -> [String]?
    ) -> WorkloadSpec {
        // Skip a deployment order from which an earlier release has stripped the mount roles (`spec.mounts`). Such an order still
        // names the volumes of those mounts, and the runner rejects it.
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
        // If no host was found, search the instance lists in the host statuses, because a stopped instance remains listed on its
        // last host.
        if found.isEmpty {
            found = hosts.filter {
                $0.hostStatus.details.instances?.contains { $0.slot.workload == spec.workload } == true
            }
        }
        return found.count == 1 ? found[0].hostStatus.host : nil
    }

    /// Returns a function that pins a spec to its current host. The domain's state is read only once, and the function reuses it
    /// for all deployment orders.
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
