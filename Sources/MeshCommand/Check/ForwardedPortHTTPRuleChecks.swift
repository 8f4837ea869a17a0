import HostClient
import HostSupport
import Identity
import Orders
import SidecarProtocol
import Workloads

/// Checks that a workload's HTTP request rules for clients outside the mesh (`outside/clients`) are enforced when another
/// workload forwards a published port to it. Enforcement needs both workloads' sidecars to be recent enough to know where a
/// connection came from.
enum ForwardedPortHTTPRuleChecks {
    static func findUnenforcedRules(_ instances: [Instance], _ paths: MeshPaths) throws(CommandError)
        -> [CheckFinding]
    {
        let running: [Instance] = instances.filter { (try? $0.status.get()) != nil }
        let ordered: [WorkloadConfiguration] = DeploymentOrderDiskReader.specs(in: paths).values.compactMap(
            \.decodedConfiguration)
        let known: [WorkloadConfiguration] = running.compactMap(\.configuration) + ordered
        var problems: Set<String> = []
        for forwarder in known {
            for (name, port) in forwarder.forwardedPorts
            where known.first(where: { $0.workload == name })?.restrictsOutsideClients(at: port) == true {
                let involved: [Instance] = running.filter {
                    [forwarder.workload, name].contains($0.configuration?.workload)
                }
                // Check all hosts as well as the running sidecars, because either workload may start on a host with an older
                // release at any time.
                let hosts: [String] = try HTTPRuleCapability.origins.hostsLackingFeature(paths)
                let older: [String] = Set(hosts + HTTPRuleCapability.origins.sidecarsLackingFeature(involved))
                    .sorted()
                guard !older.isEmpty else { continue }
                problems.insert(
                    "\(forwarder.workload) forwards outside clients to \(name), but earlier releases skip the rules for "
                        + "outside/clients on that way: \(older.joined(separator: ", "))")
            }
        }
        return problems.sorted().map { .error("request rules", $0, fix: "run mesh upgrade") }
    }
}
