// Collects what the deployed workloads, this host's other instances and the policy allow between this pool and others.

import HostClient
import HostSupport
import Identity
import Inspection
import Orders
import SidecarProtocol
import Workloads

struct PoolPermissions {
    let usage: PoolUsage
    private let allowRules: [PolicyRule]

    init(_ paths: MeshPaths) {
        let specs: [WorkloadName: WorkloadSpec] = DeploymentOrderDiskReader.specs(in: paths)
        let deployed: Set<String> = Set(specs.keys.map(\.description))
        let launched: [Instance] = ((try? Instance.allRunning(in: paths)) ?? []).filter {
            !deployed.contains($0.workload)
        }
        usage = PoolUsage(
            specs.values.filter(\.namesPools).compactMap(\.decodedConfiguration)
                + AdminClient.send(launched.map { ($0.socket, .get("/config")) }).compactMap {
                    (try? $0.get())?.json.flatMap { WorkloadConfiguration(told: $0) }
                })
        let policies: [SignedPolicy] = (try? StoredPolicyReader.allPolicies(paths)) ?? []
        allowRules =
            PolicyDocument.mergeConcurrentPolicies(policies)?.allRules.filter {
                $0.action == .allow && $0.namesPools
            } ?? []
    }

    /// Returns one line for each permission that names `pool`.
    func lines(for pool: PoolName) -> [String] {
        usage.entries.filter { $0.pool == pool }
            .map { "\($0.workload) \($0.isCall ? "calls" : "accepts") \($0.peer)" }.sorted()
            + allowRules.filter { ($0.from.patterns + $0.to.patterns).contains { $0.pool == pool } }
            .map { "the policy's rule \($0.name) allows calls" }
    }
}
