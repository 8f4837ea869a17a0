// Orders of earlier releases for services that write to a bind or to an image's volume, and that would start on any host.
//
// The agent of a manager signs such an order again with the host that runs it as its home, which those releases obey too, and which
// restarts nothing. The next `mesh apply` makes the mounts data.

import AgentLogic
import Applications
import HostClient
import HostSupport
import Identity
import Images
import Placement
import Workloads

package enum PinnedOrders {
    /// The spec as it is where nothing needs a pin, or no single host is known to have its data. Pure.
    ///
    /// - Parameter declared: the targets of an image's `VOLUME`s.
    static func pinned(
        _ spec: WorkloadSpec, on hosts: [ViewedHost], _ surroundings: MountRoles.Surroundings,
        declared: (String) -> [String]?
    ) -> WorkloadSpec {
        // An order that has lost its roles to an earlier release still names their volumes, and the runner refuses it.
        guard spec.mounts.isEmpty, !IdentityPattern.meshOwn.matches(spec.workload),
            let configuration = spec.typed,
            spec.volumes.allSatisfy(configuration.namedVolumes().contains),
            let home = home(of: spec, on: hosts)
        else { return spec }
        var service = MountRoles.Service(spec: spec, configuration: configuration)
        for image in configuration.images { service.declared[image.name] = declared(image.name) }
        var next: WorkloadSpec = spec
        next.mounts = ((try? MountRoles([service], surroundings))?.mounts[0] ?? []).filter {
            $0.isFixed && !$0.isReadOnly
        }
        guard !next.mounts.isEmpty else { return spec }
        for index in next.mounts.indices { next.mounts[index].origin?.host = home }
        next.placement.home = home
        next.placement.isExclusive = true
        return next
    }

    private static func home(of spec: WorkloadSpec, on hosts: [ViewedHost]) -> String? {
        guard spec.placement.home.isEmpty else { return spec.placement.home }
        var found: [ViewedHost] = hosts.filter {
            $0.isAlive && $0.hostStatus.assignments.keys.contains { $0.workload == spec.workload }
        }
        // A stopped instance stays in the list of its last host.
        if found.isEmpty {
            found = hosts.filter {
                $0.hostStatus.details.instances?.contains { $0.slot.workload == spec.workload } == true
            }
        }
        return found.count == 1 ? found[0].hostStatus.host : nil
    }

    /// Reads the domain once, for all its orders.
    static func pinning(_ domain: DomainHosts) throws -> (WorkloadSpec) -> WorkloadSpec {
        let hosts: [ViewedHost] = try domain.all()
        let paths: MeshPaths = domain.runner.paths
        var surroundings = MountRoles.Surroundings(hosts.filter(\.isAlive).map(\.hostStatus), paths)
        surroundings.movesAll = false
        return { spec in
            pinned(spec, on: hosts, surroundings) {
                ImageStore(paths: paths).declaredTargets(of: $0, spec.images)
            }
        }
    }

    /// For `mesh upgrade`: a line for each service that is about to be pinned.
    package static func notes(_ paths: MeshPaths) -> [String] {
        guard let domain = DomainHosts.ofVolumes(paths), let pin = try? pinning(domain) else { return [] }
        return StoredOrders.specs(in: paths).values.filter(\.mounts.isEmpty).map(pin).compactMap { spec in
            spec.mounts.first.map {
                "note: \(spec.workload) stays on \(spec.placement.home) with \($0.wording); apply its file again once all hosts are upgraded"
            }
        }.sorted()
    }
}
