// Callers of a project's services that its file doesn't start: services of other projects in the same network, and `mesh run`.

import Applications
import HostClient
import HostSupport
import Identity
import Planning
import Primitives
import Workloads

package struct SharedNetworks {
    /// The workloads of the plan, with their links.
    private(set) var workloads: [ComposeWorkload]
    /// Specs of other projects that are linked with some of them.
    package private(set) var others: [WorkloadSpec] = []
    /// For `mesh plan`: the callers from other projects.
    package private(set) var report = ""

    init(_ plan: ComposePlan, in paths: MeshPaths) throws(CommandError) {
        workloads = plan.workloads
        let specs = StoredOrders.specs(in: paths)
        let own = Dictionary(grouping: workloads.flatMap(\.networks), by: \.network)
        others = specs.values.filter { spec in
            spec.workload.namespace != plan.namespace
                && spec.networks.contains { theirs in
                    own[theirs.network]?.contains(where: theirs.meets) == true
                }
        }.sorted { $0.workload < $1.workload }
        let links = NetworkLinks(others)
        let dormant = plan.dormantServices
        var table = Table(["WORKLOAD", "CALLER FROM ANOTHER PROJECT", "NETWORK", ""])
        var hasCallers = false
        for index in workloads.indices {
            var configuration = workloads[index].configuration
            let networks = workloads[index].networks
            SharedNetworks.admitRuns(to: &configuration, networks, dormant)
            let known = others.isEmpty ? [] : specs[configuration.workload]?.typed?.accepts ?? []
            let callers: [(WorkloadName, String)]
            do { callers = try links.link(&configuration, in: networks) } catch { throw error.error(paths) }
            for (caller, network) in callers {
                let isNew = !known.contains { $0.from.matches(caller) }
                table.add([
                    configuration.workload.description, caller.description, network, isNew ? "new" : "",
                ])
                hasCallers = true
            }
            workloads[index].configuration = configuration
        }
        if hasCallers { report = table.text }
    }

    /// `mesh run` starts services of any profile. A service that accepts nobody would not even be found by its own runs.
    private static func admitRuns(
        to configuration: inout WorkloadConfiguration, _ networks: [NetworkMembership],
        _ dormant: [String: [WorkloadName]]
    ) {
        guard networks.contains(where: \.accepts) else { return }
        // Room stays for the gateway and a port relay.
        for caller in networks.flatMap({ dormant[$0.network] ?? [] })
        where configuration.accepts.count + 2 < Limits.configurationListMaximum {
            configuration.acceptAllPorts(from: caller)
        }
        if configuration.accepts.isEmpty { configuration.acceptAllPorts(from: configuration.workload) }
    }
}
