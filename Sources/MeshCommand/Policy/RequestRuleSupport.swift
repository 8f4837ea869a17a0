import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

/// Earlier releases skip the policy's request rules, or can't read some of them.
enum RequestRuleSupport {
    static let fix: String = "run mesh upgrade, or remove the rules with requests"

    /// Names the hosts and local sidecars that would ignore these rules; nil if there are none.
    static func problem(with rules: [PolicyRule], _ paths: MeshPaths, instances: [Instance]? = nil)
        throws(CommandError) -> String?
    {
        guard rules.contains(where: { $0.kind == .requests }) else { return nil }
        let isWide: Bool = rules.contains { $0.requests?.contains(where: \.needsWideSyntax) == true }
        let hosts: [String] = try KnownHosts.read(paths).values.filter {
            !(isWide ? $0.readsWideSyntax : $0.enforcesRequestRules) && !$0.isOwn
        }
        .map {
            "host \($0.name)"
        }
        let local: [Instance] = if let instances { instances } else { try Instance.all(in: paths) }
        let sidecars: [String] = local.filter {
            (try? $0.status.get()) != nil
                && $0.report[isWide ? "knows_origins" : "enforces_request_rules"].bool != true
        }.map { "the sidecar of \($0.workload)" }
        let names: [String] = Set(hosts + sidecars).sorted()
        let lack: String =
            isWide
            ? "can't read a policy with wildcard segments or extension methods"
            : "ignore the policy's request rules"
        return names.isEmpty ? nil : "earlier releases \(lack): \(names.joined(separator: ", "))"
    }
}
