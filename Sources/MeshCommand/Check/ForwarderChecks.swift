import HostClient
import HostSupport
import Identity
import Orders
import Workloads

/// The rules for `outside/clients` hold behind a forwarding `publish` only if both sidecars know the origin of a flow.
enum ForwarderChecks {
    static func findings(_ instances: [Instance], _ paths: MeshPaths) -> [Finding] {
        let running: [(configuration: WorkloadConfiguration, isOlder: Bool)] = instances.compactMap {
            instance in
            guard (try? instance.status.get()) != nil else { return nil }
            return instance.configuration.map { ($0, instance.report["knows_origins"].bool != true) }
        }
        var problems: Set<String> = []
        for (forwarder, isOlder) in running {
            for (name, port) in forwarder.forwardedPorts {
                let local = running.filter { $0.configuration.workload == name }
                let callee: WorkloadConfiguration? =
                    local.first?.configuration ?? StoredOrders.spec(of: name, in: paths)?.typed
                guard callee?.restrictsOutsideClients(at: port) == true,
                    isOlder || local.contains(where: \.isOlder)
                else { continue }
                problems.insert(
                    "\(forwarder.workload) forwards outside clients to \(name) without the rules for outside/clients, because the "
                        + "sidecar of \(isOlder ? forwarder.workload : name) is of an earlier release")
            }
        }
        return problems.sorted().map { .bad("request rules", $0, fix: "run mesh upgrade") }
    }
}
