// Lets callers that a project's compose file doesn't start connect to the project's services. These callers are the services of
// other projects in a shared network, and the instances that `mesh run` starts.

import Applications
import HostClient
import HostSupport
import Identity
import Planning
import Primitives
import Workloads

package struct CrossProjectNetworkAccess {
    /// The plan's workloads, with the rules for cross-project connections added.
    private(set) var workloads: [ComposeWorkload]
    /// The specs of other projects' workloads that share a network with this project.
    package private(set) var others: [WorkloadSpec] = []
    /// The table of callers from other projects, which `mesh plan` prints.
    package private(set) var report = ""

    init(_ plan: ComposePlan, in paths: MeshPaths) throws(CommandError) {
        workloads = plan.workloads
        let specs = DeploymentOrderDiskReader.specs(in: paths)
        let own = Dictionary(grouping: workloads.flatMap(\.networks), by: \.network)
        others = specs.values.filter { spec in
            spec.workload.namespace != plan.namespace
                && spec.networks.contains { theirs in
                    own[theirs.network]?.contains(where: theirs.sharesNetwork) == true
                }
        }.sorted { $0.workload < $1.workload }
        let links = SharedNetworkLinker(others)
        let dormant = plan.disabledServicesByNetwork
        var table = Table(["WORKLOAD", "CALLER FROM ANOTHER PROJECT", "NETWORK", ""])
        var hasCallers = false
        for index in workloads.indices {
            var configuration = workloads[index].configuration
            let networks = workloads[index].networks
            CrossProjectNetworkAccess.acceptCallsFromMeshRun(
                in: &configuration, networks: networks, disabledServices: dormant)
            let known =
                others.isEmpty ? [] : specs[configuration.workload]?.decodedConfiguration?.accepts ?? []
            let callers: [(WorkloadName, String)]
            do { callers = try links.addSharedNetworkAccessRules(&configuration, in: networks) } catch {
                throw error.commandError(paths)
            }
            for (caller, network) in callers {
                let isNew = !known.contains { $0.from.matches(caller) }
                table.addRow([
                    configuration.workload.description, caller.description, network, isNew ? "new" : "",
                ])
                hasCallers = true
            }
            workloads[index].configuration = configuration
        }
        if hasCallers { report = table.text }
    }

    /// Makes a service accept connections from the services in disabled compose profiles, which `mesh run` can start. A service
    /// with no other callers lists itself as a caller. Otherwise an instance of that service that `mesh run` starts couldn't find
    /// it.
    private static func acceptCallsFromMeshRun(
        in configuration: inout WorkloadConfiguration, networks: [ComposeNetworkMembership],
        disabledServices dormant: [String: [WorkloadName]]
    ) {
        guard networks.contains(where: \.accepts) else { return }
        // The `accepts` list has a size limit. Leave room for the two callers that can forward clients from published ports: the
        // gateway sidecar, and the port relay that hosts of earlier releases use.
        for caller in networks.flatMap({ dormant[$0.network] ?? [] })
        where configuration.accepts.count + 2 < Limits.configurationListMaximum {
            configuration.acceptAllPorts(from: caller)
        }
        if configuration.accepts.isEmpty { configuration.acceptAllPorts(from: configuration.workload) }
    }
}
