import AgentLogic
import HostClient
import Identity
import Planning
import Workloads

extension VolumeProtectionLoss {
    /// Returns a warning for each volume that would be less protected by copies or backups if the `changed` specs replaced the
    /// deployed ones.
    package static func warnings(forChangedSpecs changed: [WorkloadSpec], _ paths: MeshPaths) -> [String] {
        let namespaces = Set(changed.map(\.workload.namespace))
        let current: [WorkloadSpec] = DeploymentOrderDiskReader.specs(in: paths).values.filter {
            namespaces.contains($0.workload.namespace)
        }
        // Return early if no deployed workload has copies, backups or automatic failover. The comparison has to group the
        // volumes, which is slow in a large project.
        guard current.contains(where: \.placement.data.isProtected) else { return [] }
        return losses(from: current, to: changed).map(\.warning)
    }
}
