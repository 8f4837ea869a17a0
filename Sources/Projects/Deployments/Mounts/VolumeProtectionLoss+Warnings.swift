import AgentLogic
import HostClient
import Identity
import Planning
import Workloads

extension VolumeProtectionLoss {
    /// Returns a warning for each volume that would have less protection (copies or backups) under these specs than under the
    /// current deployment orders.
    package static func warnings(forChangedSpecs changed: [WorkloadSpec], _ paths: MeshPaths) -> [String] {
        let namespaces = Set(changed.map(\.workload.namespace))
        let current: [WorkloadSpec] = DeploymentOrderDiskReader.specs(in: paths).values.filter {
            namespaces.contains($0.workload.namespace)
        }
        // Return early if nothing is protected, because grouping the volumes of a large project is slow.
        guard current.contains(where: \.placement.data.isProtected) else { return [] }
        return losses(from: current, to: changed).map(\.warning)
    }
}
