import HostClient
import HostSupport
import Identity
import SidecarProtocol
import Workloads

/// A capability that hosts and sidecars need in order to enforce the policy's HTTP request rules.
enum HTTPRuleCapability {
    case policyRules
    /// The ability to tell where a flow originally came from. That is needed to restrict clients from outside the mesh that
    /// arrive through a published port or an HTTPS site. This case also stands for the extended rule syntax (wildcard segments
    /// and extension methods), which came with the same release.
    case origins

    /// Returns a label such as `host a` for each other host that lacks this capability.
    func hostsLackingFeature(_ paths: MeshPaths) throws(CommandError) -> [String] {
        try KnownHosts.readSavedHosts(paths).values
            .filter { !$0.isOwn && !(self == .origins ? $0.readsWideSyntax : $0.enforcesRequestRules) }
            .map { "host \($0.name)" }
    }

    /// Returns a label such as `the sidecar of shop/db` for each running sidecar that lacks this capability.
    func sidecarsLackingFeature(_ instances: [Instance]) -> [String] {
        let key: String = self == .origins ? "knows_origins" : "enforces_request_rules"
        return instances.filter { (try? $0.status.get()) != nil && $0.report[key].bool != true }
            .map { "the sidecar of \($0.workload)" }
    }
}
