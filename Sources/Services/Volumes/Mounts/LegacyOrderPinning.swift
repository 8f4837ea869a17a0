// Pins services with orders from earlier releases to their current host. Such orders let a service start anywhere, even if it
// writes to a bind mount or an image's volume.
//
// A manager's agent re-signs the order with the current host as its home. Earlier releases obey the new order too, and nothing
// restarts. The next `mesh apply` converts the mounts to data volumes.

import AgentLogic
import Applications
import HostClient
import HostSupport
import Identity
import Images
import Placement
import Workloads

package enum LegacyOrderPinning {
    /// Returns `spec` pinned to its host, or unchanged if it needs no pinning or no single host is known to have its data.
    ///
    /// - Parameter declared: returns the paths of an image's `VOLUME` instructions.
    static func specPinnedToHost(
        _ spec: WorkloadSpec, on hosts: [HostStatusAndLiveness], _ surroundings: MountRoles.HostContext,
        imageVolumePaths declared: (String) -> [String]?
    ) -> WorkloadSpec {
        // Skip an order whose mount roles an earlier release has stripped. Such an order still names the mounts' volumes, and the
        // runner rejects it.
        guard spec.mounts.isEmpty, !IdentityPattern.meshOwn.matches(spec.workload),
            let configuration = spec.decodedConfiguration,
            spec.volumes.allSatisfy(configuration.namedVolumes().contains),
            let home = currentHost(of: spec, on: hosts)
        else { return spec }
        var service = MountRoles.Service(spec: spec, configuration: configuration)
        for image in configuration.images { service.declared[image.name] = declared(image.name) }
        var next: WorkloadSpec = spec
        next.mounts = ((try? MountRoles([service], surroundings))?.mounts[0] ?? []).filter {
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
        // Fall back on the instance lists, because a stopped instance remains listed on its last host.
        if found.isEmpty {
            found = hosts.filter {
                $0.hostStatus.details.instances?.contains { $0.slot.workload == spec.workload } == true
            }
        }
        return found.count == 1 ? found[0].hostStatus.host : nil
    }

    /// Returns a function that pins a spec. Reads the domain's state only once, for use with all its orders.
    static func makePinningFunction(_ domain: DomainHosts) throws -> (WorkloadSpec) -> WorkloadSpec {
        let hosts: [HostStatusAndLiveness] = try domain.allHosts()
        let paths: MeshPaths = domain.runner.paths
        var surroundings = MountRoles.HostContext(hosts.filter(\.isAlive).map(\.hostStatus), paths)
        surroundings.movesAll = false
        return { spec in
            specPinnedToHost(spec, on: hosts, surroundings) {
                ImageStore(paths: paths).volumeTargets(ofImage: $0, spec.images)
            }
        }
    }

    /// For `mesh upgrade`: a line for each service that is about to be pinned.
    package static func upgradeNotes(_ paths: MeshPaths) -> [String] {
        guard let domain = DomainHosts.connectIfSynced(paths), let pin = try? makePinningFunction(domain)
        else {
            return []
        }
        return StoredOrders.specs(in: paths).values.filter(\.mounts.isEmpty).map(pin).compactMap { spec in
            spec.mounts.first.map {
                "note: \(spec.workload) stays on \(spec.placement.home) with \($0.displayName); apply its file again once all hosts are upgraded"
            }
        }.sorted()
    }
}
