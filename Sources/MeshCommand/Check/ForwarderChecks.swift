import HostClient
import HostSupport
import Identity
import Orders
import SidecarProtocol
import Workloads

/// The rules for `outside/clients` hold behind a forwarding `publish` only if both sidecars know the origin of a flow.
enum ForwarderChecks {
    static func findings(_ instances: [Instance], _ paths: MeshPaths) -> [Finding] {
        let running: [(configuration: WorkloadConfiguration, isOlder: Bool)] = instances.compactMap {
            instance in
            guard (try? instance.status.get()) != nil else { return nil }
            return instance.configuration.map { ($0, instance.report["knows_origins"].bool != true) }
        }
        let ordered: [WorkloadConfiguration] = StoredOrders.specs(in: paths).values.compactMap(\.typed)
        let known: [WorkloadConfiguration] = running.map(\.configuration) + ordered
        // An instance of either workload may start on such a host at any time.
        let hosts: [String] =
            ((try? KnownHosts.read(paths).values.filter { !$0.readsWideSyntax && !$0.isOwn }) ?? [])
            .map { "host \($0.name)" }
        var problems: Set<String> = []
        for forwarder in known {
            for (name, port) in forwarder.forwardedPorts
            where known.first(where: { $0.workload == name })?.restrictsOutsideClients(at: port) == true {
                let sidecars: [String] = running.filter {
                    $0.isOlder && [forwarder.workload, name].contains($0.configuration.workload)
                }.map { "the sidecar of \($0.configuration.workload)" }
                let older: [String] = Set(hosts + sidecars).sorted()
                guard !older.isEmpty else { continue }
                problems.insert(
                    "\(forwarder.workload) forwards outside clients to \(name), but earlier releases skip the rules for "
                        + "outside/clients on that way: \(older.joined(separator: ", "))")
            }
        }
        return problems.sorted().map { .bad("request rules", $0, fix: "run mesh upgrade") }
    }
}
