import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

/// Detects hosts and sidecars on earlier releases, which ignore the policy's request rules or can't parse some of them.
enum RequestRuleCompatibility {
    static let fix: String = "run mesh upgrade, or remove the rules with requests"

    /// Returns a message that names the hosts and local sidecars that would ignore or can't parse the HTTP request rules in
    /// `rules`. Returns nil if there are none.
    static func messageNamingIncompatibleHosts(
        for rules: [PolicyRule], paths: MeshPaths, instances: [Instance]? = nil
    )
        throws(CommandError) -> String?
    {
        guard rules.contains(where: { $0.kind == .requests }) else { return nil }
        let isWide: Bool = rules.contains { $0.requests?.contains(where: \.needsExtendedHTTPSyntax) == true }
        let needsOrigins: Bool = isWide || hasOutsideRequestAndProxyFlowRules(rules)
        let feature: HTTPRuleCapability = needsOrigins ? .origins : .policyRules
        let local: [Instance] = if let instances { instances } else { try Instance.allRunning(in: paths) }
        let names: [String] = Set(
            try feature.hostsLackingFeature(paths) + feature.sidecarsLackingFeature(local)
        ).sorted()
        let lack: String =
            isWide
            ? "can't read a policy with wildcard segments or extension methods"
            : "ignore the policy's request rules"
                + (needsOrigins ? " for outside/clients at the gateway and at sites" : "")
        return names.isEmpty ? nil : "earlier releases \(lack): \(names.joined(separator: ", "))"
    }

    /// Returns whether the policy has two kinds of allow rule: one for HTTP requests from clients outside the mesh, and one for
    /// flows from the gateway or the server of the HTTPS sites. In a build of commit fbf1f80b, such a flow rule overrides the
    /// request rules.
    private static func hasOutsideRequestAndProxyFlowRules(_ rules: [PolicyRule]) -> Bool {
        func hasAllowRule(_ kind: PolicyRule.Kind, from caller: WorkloadName) -> Bool {
            rules.contains { rule in
                rule.action == .allow && rule.kind == kind
                    && rule.from.patterns.contains { $0.matches(caller) }
            }
        }
        return hasAllowRule(.requests, from: .outsideClients)
            && (hasAllowRule(.flows, from: .gateway) || hasAllowRule(.flows, from: .sites))
    }
}
