// Checks that the ports and site addresses being applied don't conflict with the sites of deployed workloads. Runs before the
// applied workloads are deployed.

import Applications
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import Workloads

enum AddressConflictChecks {
    /// Throws if another workload's site already uses an applied port or site address. If this host can read the settings of both
    /// conflicting sites, `SiteServingPlan` handles the conflict instead.
    ///
    /// - Parameter removed: the workloads that the same command removes.
    static func requirePortsAndSitesFree(
        _ applied: [WorkloadToApply], removing removed: [WorkloadName], _ runner: RunnerClient
    )
        throws
    {
        let names = Set(applied.map(\.spec.workload) + removed)
        let works: [DeployedWorkloadList.PlacedWorkload] = try [
            DomainHosts(runner), DomainHosts(own: runner),
        ]
        .compactMap { $0 }
        .flatMap { try $0.placedWorkloads().works }
        let others: [DeployedWorkloadList.PlacedWorkload] = works.filter { !names.contains($0.workload) }
        for workload in applied {
            let name: WorkloadName = workload.spec.workload
            let own: DeployedWorkloadList.PlacedWorkload? = works.first { $0.workload == name }
            for line in workload.configuration.publish {
                guard
                    let site = others.first(where: {
                        $0.shouldRun && $0.placement.timeSitesFirstClaimed(port: line.port) != nil
                    }),
                    own?.shouldRun != true || !publishesPort(name, line.port, runner.paths)
                else { continue }
                throw CommandError(
                    "\(name): port \(line.port) serves the site \(site.placement.sites.first.map { $0.names[0] + " " } ?? "")of \(site.workload); nothing was changed",
                    fix: "use a site instead of the port, or publish another port", exitCode: 2)
            }
            for site in workload.spec.placement.sites where !site.deniesAllClients {
                for address in site.names {
                    let key: UInt64 = site.claimOnSiteAddress(name: address).key
                    guard
                        let owner = others.first(where: {
                            $0.placement.sites.isEmpty && $0.placement.claims[key] != nil
                        }),
                        own?.placement.claims[key] ?? .max >= owner.placement.claims[key] ?? 0
                    else { continue }
                    throw CommandError(
                        "\(name): the site \(address)\(site.path) is already used by \(owner.workload)",
                        fix: "choose another name or path", exitCode: 2)
                }
            }
        }
    }

    private static func publishesPort(_ name: WorkloadName, _ port: ServicePort, _ paths: MeshPaths) -> Bool {
        guard let spec = DeploymentOrderDiskReader.readWorkloadSpec(of: name, in: paths) else { return false }
        return (spec.published + (spec.configurationWithoutPeers?.publish ?? [])).contains { $0.port == port }
    }
}
