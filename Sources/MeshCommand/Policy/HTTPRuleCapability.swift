import HostClient
import HostSupport
import Identity
import SidecarProtocol
import Workloads

/// A capability that hosts and sidecars need in order to enforce the policy's HTTP request rules.
enum HTTPRuleCapability {
    case policyRules
    /// Support for a flow's origin, which is needed to restrict outside clients that arrive through the gateway or a site. Also
    /// covers the extended rule syntax (wildcard segments and extension methods), which came with the same release.
    case origins

    /// Names the other hosts that lack the feature.
    func hostsLackingFeature(_ paths: MeshPaths) throws(CommandError) -> [String] {
        try KnownHosts.readSavedHosts(paths).values
            .filter { !$0.isOwn && !(self == .origins ? $0.readsWideSyntax : $0.enforcesRequestRules) }
            .map { "host \($0.name)" }
    }

    /// Names the running sidecars that lack the feature.
    func sidecarsLackingFeature(_ instances: [Instance]) -> [String] {
        let key: String = self == .origins ? "knows_origins" : "enforces_request_rules"
        return instances.filter { (try? $0.status.get()) != nil && $0.report[key].bool != true }
            .map { "the sidecar of \($0.workload)" }
    }
}
