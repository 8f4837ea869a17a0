// Queries about the workloads that are deployed to the domain, regardless of which host runs them.

import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import Workloads

extension DomainHosts {
    package func placedWorkloads() throws(CommandError) -> DeployedWorkloadList {
        guard case .placed(let list) = try sendToRunner(.placed) else { return DeployedWorkloadList() }
        return list
    }

    /// Returns whether this host may deploy the workload: its operator key covers the name, or the scope is local.
    package func mayDeployWorkload(_ name: WorkloadName) -> Bool {
        key?.certificate.contents.names.contains { $0.matches(name) } ?? (scope == .host)
    }

}
