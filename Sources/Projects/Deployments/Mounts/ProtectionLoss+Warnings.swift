import AgentLogic
import HostClient
import Identity
import Planning
import Workloads

extension ProtectionLoss {
    /// A line for each volume that these specs would leave with less protection than the current orders give it.
    package static func warnings(for changed: [WorkloadSpec], _ paths: MeshPaths) -> [String] {
        let namespaces = Set(changed.map(\.workload.namespace))
        let current: [WorkloadSpec] = StoredOrders.specs(in: paths).values.filter {
            namespaces.contains($0.workload.namespace)
        }
        // Forming the groups of a large project takes time.
        guard current.contains(where: \.placement.data.isProtected) else { return [] }
        return all(from: current, to: changed).map(\.warning)
    }
}
