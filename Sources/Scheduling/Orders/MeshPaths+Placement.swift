// Where orders lie, and the operator's key that signs those for all hosts of a domain.

import Workloads

extension MeshPaths {
    package var placementKeyFile: String { policyKeyDirectory + "/placement.key" }
    package var placementCertificateFile: String { policyKeyDirectory + "/placement.cert" }
    /// A file for each order, named after its key.
    package func ordersDirectory(_ scope: OrderScope) -> String { "\(state)/orders/\(scope.rawValue)" }
    package func orderFile(_ key: String, _ scope: OrderScope) -> String {
        "\(ordersDirectory(scope))/\(String(key.map { $0 == "/" ? "+" : $0 }))"
    }
    /// When each named volume was last in use here.
    package var volumeUsesFile: String { state + "/volume-uses" }
}
