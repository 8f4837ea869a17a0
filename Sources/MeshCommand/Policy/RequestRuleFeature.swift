import HostClient
import HostSupport
import Identity
import SidecarProtocol
import Workloads

/// An ability of hosts and sidecars that request rules depend on.
enum RequestRuleFeature {
    case policyRules
    /// The origin of a flow and the wide syntax of rules, which were released together.
    case origins

    /// Names the other hosts that lack the feature.
    func hostsWithout(_ paths: MeshPaths) throws(CommandError) -> [String] {
        try KnownHosts.read(paths).values
            .filter { !$0.isOwn && !(self == .origins ? $0.readsWideSyntax : $0.enforcesRequestRules) }
            .map { "host \($0.name)" }
    }

    /// Names the running sidecars that lack the feature.
    func sidecarsWithout(_ instances: [Instance]) -> [String] {
        let key: String = self == .origins ? "knows_origins" : "enforces_request_rules"
        return instances.filter { (try? $0.status.get()) != nil && $0.report[key].bool != true }
            .map { "the sidecar of \($0.workload)" }
    }
}
