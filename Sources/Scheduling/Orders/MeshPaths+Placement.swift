// The paths of the stored decisions to run or stop workloads (deployment orders). Also the path of the operator key, which signs
// the orders that apply to all hosts of a domain.

import Workloads

extension MeshPaths {
    package var placementKeyFile: String { policyKeyDirectory + "/placement.key" }
    package var placementCertificateFile: String { policyKeyDirectory + "/placement.cert" }
    /// Returns the directory that holds the deployment orders of `scope`. Each order has a file that is named after the order's key.
    package func deploymentOrdersDirectory(_ scope: DeploymentOrderScope) -> String {
        "\(state)/orders/\(scope.rawValue)"
    }
    package func deploymentOrderFile(_ key: String, _ scope: DeploymentOrderScope) -> String {
        "\(deploymentOrdersDirectory(scope))/\(String(key.map { $0 == "/" ? "+" : $0 }))"
    }
    /// The file that records when each named volume was last in use on this host.
    package var volumeUsesFile: String { state + "/volume-uses" }
}
