import Applications
import Identity
import Primitives
import SeededInput
import SidecarProtocol
import Workloads

/// Pods and NetworkPolicies made up from a seed, with what a cluster would permit among them.
///
/// The verdicts here are computed from the made-up values by the words of Kubernetes' reference, and share nothing with
/// the reader but the text of the manifest.
struct PolicyCase {
    struct Port: Hashable {
        var number: Int
        var isUDP = false
        var name: String
    }

    struct Pod {
        var namespace: String
        var name: String
        var labels: [String: String]
        var ports: [Port]
    }

    /// `In`, `NotIn`, `Exists` or `DoesNotExist`; a plain label is `In` with one value.
    struct Condition {
        var key: String
        var way: String
        var values: [String]
    }

    enum Peer {
        /// Nil for a selector that isn't there.
        case pods(namespaces: [Condition]?, pods: [Condition]?)
        case block
    }

    struct OpenPort {
        var isUDP: Bool
        var first: Int?
        var last: Int?
        var name: String?
    }

    struct Rule {
        var peers: [Peer]
        var ports: [OpenPort]
    }

    struct Policy {
        var namespace: String
        var subject: [Condition]
        var ingress: [Rule]?
        var egress: [Rule]?
    }

    static let namespaces = ["x", "y", "z"]
    var pods: [Pod] = []
    var policies: [Policy] = []
    /// Of a Service for each Pod, which leads here to the Pod's first port.
    static let servicePort = 8080

    // MARK: Making up

    init(seed: UInt64) {
        var numbers = SeededNumbers(state: seed)
        for namespace in PolicyCase.namespaces {
            for name in ["a", "b", "c"] {
                var labels = ["pod": name]
                if numbers.below(2) == 0 { labels["tier"] = ["front", "back"][numbers.below(2)] }
                pods.append(
                    Pod(
                        namespace: namespace, name: name, labels: labels,
                        ports: [
                            Port(number: 80, name: "web"), Port(number: 81 + numbers.below(3), name: "admin"),
                            Port(number: 53, isUDP: true, name: "dns"),
                        ]))
            }
        }
        for _ in 0...numbers.below(4) {
            let kinds = numbers.below(3)
            policies.append(
                Policy(
                    namespace: PolicyCase.namespaces[numbers.below(3)],
                    subject: PolicyCase.podConditions(&numbers),
                    ingress: kinds == 1 ? nil : PolicyCase.rules(&numbers),
                    egress: kinds == 0 ? nil : PolicyCase.rules(&numbers)))
        }
    }

    private static func rules(_ numbers: inout SeededNumbers) -> [Rule] {
        (0..<numbers.below(4)).map { _ in
            Rule(
                peers: (0..<numbers.below(3)).map { _ in peer(&numbers) },
                ports: (0..<numbers.below(3)).map { _ in port(&numbers) })
        }
    }

    private static func peer(_ numbers: inout SeededNumbers) -> Peer {
        switch numbers.below(6) {
        case 0: .block
        case 1: .pods(namespaces: namespaceConditions(&numbers), pods: nil)
        case 2, 3: .pods(namespaces: namespaceConditions(&numbers), pods: podConditions(&numbers))
        default: .pods(namespaces: nil, pods: podConditions(&numbers))
        }
    }

    private static func port(_ numbers: inout SeededNumbers) -> OpenPort {
        switch numbers.below(6) {
        case 0: OpenPort(isUDP: numbers.below(2) == 0)
        case 1: OpenPort(isUDP: false, name: ["web", "admin", "none"][numbers.below(3)])
        case 2: OpenPort(isUDP: true, first: 53)
        case 3: OpenPort(isUDP: false, first: 80, last: 80 + numbers.below(4))
        case 4: OpenPort(isUDP: false, first: 1, last: 65_535)
        default: OpenPort(isUDP: numbers.below(4) == 0, first: 80 + numbers.below(4))
        }
    }

    private static func podConditions(_ numbers: inout SeededNumbers) -> [Condition] {
        switch numbers.below(7) {
        case 0: []
        case 1: [Condition(key: "tier", way: "Exists", values: [])]
        case 2: [Condition(key: "tier", way: "DoesNotExist", values: [])]
        case 3: [Condition(key: "pod", way: "NotIn", values: ["a"])]
        case 4: [Condition(key: "tier", way: "NotIn", values: ["front"])]
        case 5:
            [
                Condition(key: "pod", way: "In", values: ["a", "c"]),
                Condition(key: "tier", way: "In", values: ["back"]),
            ]
        default: [Condition(key: "pod", way: "In", values: [["a", "b", "c"][numbers.below(3)]])]
        }
    }

    private static func namespaceConditions(_ numbers: inout SeededNumbers) -> [Condition] {
        switch numbers.below(4) {
        case 0: []
        case 1:
            [Condition(key: "kubernetes.io/metadata.name", way: "In", values: [namespaces[numbers.below(3)]])]
        case 2: [Condition(key: "ns", way: "NotIn", values: ["x"])]
        default: [Condition(key: "ns", way: "In", values: ["y", "z"])]
        }
    }

    // MARK: What a cluster says

    private static func holds(_ conditions: [Condition], _ labels: [String: String]) -> Bool {
        for condition in conditions {
            let value = labels[condition.key]
            switch condition.way {
            case "In": if value == nil || !condition.values.contains(value!) { return false }
            case "NotIn": if value != nil && condition.values.contains(value!) { return false }
            case "Exists": if value == nil { return false }
            default: if value != nil { return false }
            }
        }
        return true
    }

    private static func opens(_ rule: Rule, to other: Pod, _ port: Port, on callee: Pod, _ policy: Policy)
        -> Bool
    {
        let isPort =
            rule.ports.isEmpty
            || rule.ports.contains { open in
                if open.isUDP != port.isUDP { return false }
                if let name = open.name { return name == port.name && callee.ports.contains(port) }
                guard let first = open.first else { return true }
                return port.number >= first && port.number <= (open.last ?? first)
            }
        let isPeer =
            rule.peers.isEmpty
            || rule.peers.contains { peer in
                guard case .pods(let namespaces, let pods) = peer else { return false }
                if let namespaces {
                    let labels = ["ns": other.namespace, "kubernetes.io/metadata.name": other.namespace]
                    if !holds(namespaces, labels) { return false }
                } else if other.namespace != policy.namespace {
                    return false
                }
                return pods == nil || holds(pods!, other.labels)
            }
        return isPort && isPeer
    }

    func permits(_ caller: Pod, _ callee: Pod, _ port: Port) -> Bool {
        func own(_ pod: Pod) -> [Policy] {
            policies.filter { $0.namespace == pod.namespace && PolicyCase.holds($0.subject, pod.labels) }
        }
        let out = own(caller).filter { $0.egress != nil }
        let into = own(callee).filter { $0.ingress != nil }
        let mayGo =
            out.isEmpty
            || out.contains { policy in
                policy.egress!.contains { PolicyCase.opens($0, to: callee, port, on: callee, policy) }
            }
        let mayCome =
            into.isEmpty
            || into.contains { policy in
                policy.ingress!.contains { PolicyCase.opens($0, to: caller, port, on: callee, policy) }
            }
        return mayGo && mayCome
    }

    // MARK: As a manifest

    private static func text(_ conditions: [Condition]) -> String {
        let parts = conditions.map { condition in
            "{key: \(condition.key), operator: \(condition.way)"
                + (condition.values.isEmpty
                    ? "}" : ", values: [\(condition.values.joined(separator: ", "))]}")
        }
        let isPlain = conditions.count == 1 && conditions[0].way == "In" && conditions[0].values.count == 1
        if isPlain { return "{matchLabels: {\(conditions[0].key): \(conditions[0].values[0])}}" }
        return parts.isEmpty ? "{}" : "{matchExpressions: [\(parts.joined(separator: ", "))]}"
    }

    private static func text(_ rules: [Rule], _ peers: String) -> String {
        let texts = rules.map { rule -> String in
            let others = rule.peers.map { peer -> String in
                guard case .pods(let namespaces, let pods) = peer else {
                    return "{ipBlock: {cidr: 10.0.0.0/8}}"
                }
                let parts = [
                    namespaces.map { "namespaceSelector: \(text($0))" },
                    pods.map { "podSelector: \(text($0))" },
                ].compactMap(\.self)
                return "{\(parts.joined(separator: ", "))}"
            }
            let ports = rule.ports.map { port -> String in
                var parts = ["protocol: \(port.isUDP ? "UDP" : "TCP")"]
                if let name = port.name { parts.append("port: \(name)") }
                if let first = port.first { parts.append("port: \(first)") }
                if let last = port.last { parts.append("endPort: \(last)") }
                return "{\(parts.joined(separator: ", "))}"
            }
            var parts: [String] = []
            if !others.isEmpty { parts.append("\(peers): [\(others.joined(separator: ", "))]") }
            if !ports.isEmpty { parts.append("ports: [\(ports.joined(separator: ", "))]") }
            return "{\(parts.joined(separator: ", "))}"
        }
        return "[\(texts.joined(separator: ", "))]"
    }

    var manifest: String {
        var documents = PolicyCase.namespaces.map {
            "apiVersion: v1\nkind: Namespace\nmetadata: {name: \($0), labels: {ns: \($0)}}\n"
        }
        for pod in pods {
            let labels = pod.labels.sorted { $0.key < $1.key }.map { "\($0.key): \($0.value)" }.joined(
                separator: ", ")
            let ports = pod.ports.map {
                "{containerPort: \($0.number), protocol: \($0.isUDP ? "UDP" : "TCP"), name: \($0.name)}"
            }
            documents.append(
                """
                apiVersion: v1
                kind: Pod
                metadata: {name: \(pod.name), namespace: \(pod.namespace), labels: {\(labels)}}
                spec: {containers: [{name: c, image: i, ports: [\(ports.joined(separator: ", "))]}]}

                """)
            documents.append(
                """
                apiVersion: v1
                kind: Service
                metadata: {name: s-\(pod.name), namespace: \(pod.namespace)}
                spec: {selector: {pod: \(pod.name)}, ports: [{port: \(PolicyCase.servicePort), targetPort: web}]}

                """)
        }
        for (index, policy) in policies.enumerated() {
            var types: [String] = []
            var text = """
                apiVersion: networking.k8s.io/v1
                kind: NetworkPolicy
                metadata: {name: p\(index), namespace: \(policy.namespace)}
                spec:
                  podSelector: \(PolicyCase.text(policy.subject))

                """
            if let rules = policy.ingress {
                types.append("Ingress")
                text += "  ingress: \(PolicyCase.text(rules, "from"))\n"
            }
            if let rules = policy.egress {
                types.append("Egress")
                text += "  egress: \(PolicyCase.text(rules, "to"))\n"
            }
            documents.append(text + "  policyTypes: [\(types.joined(separator: ", "))]\n")
        }
        return documents.joined(separator: "---\n")
    }

    // MARK: What the workloads say

    /// Flows on which the two disagree, and how many are open and closed.
    func disagreements() throws -> (wrong: [String], open: Int, closed: Int) {
        let plan = try ManifestFixture.plan(manifest)
        var wrong = plan.findings.filter(\.isRefusal).map { "\($0)" }
        var open = 0
        var closed = 0
        for caller in pods {
            for callee in pods where caller.namespace != callee.namespace || caller.name != callee.name {
                var dialled = callee.ports.map { ($0, $0.number) }
                dialled.append((callee.ports[0], PolicyCase.servicePort))
                for (port, number) in dialled {
                    let wanted = permits(caller, callee, port)
                    if wanted { open += 1 } else { closed += 1 }
                    let flow = ServicePort(UInt16(number), port.isUDP ? .udp : .tcp)
                    let isOpen = PolicyCase.isOpen(plan, caller, callee, flow)
                    if isOpen != wanted {
                        wrong.append(
                            "\(caller.namespace)/\(caller.name) -> \(callee.namespace)/\(callee.name):\(flow) is \(isOpen)"
                        )
                    }
                }
            }
        }
        return (wrong, open, closed)
    }

    private static func isOpen(_ plan: ManifestPlan, _ caller: Pod, _ callee: Pod, _ port: ServicePort)
        -> Bool
    {
        func configuration(_ pod: Pod) -> WorkloadConfiguration? {
            plan.workloads.first {
                $0.configuration.workload.namespace == pod.namespace
                    && $0.configuration.workload.name == pod.name
            }?.configuration
        }
        guard let own = configuration(caller), var other = configuration(callee) else { return false }
        if other.servesDetectedPorts {
            // The program listens on all that it declares.
            other.serves =
                callee.ports.map { ServicePort(UInt16($0.number), $0.isUDP ? .udp : .tcp) }
                + other.listedServedPorts
        }
        let now = Now(monotonic: MonotonicTime(nanoseconds: 0), wall: WallTime(seconds: 0))
        let from = AuthorizationPreview.SidecarInputs(configuration: own, standing: nil)
        let to = AuthorizationPreview.SidecarInputs(configuration: other, standing: nil)
        return AuthorizationPreview.callerSidecarDecision(
            callerInputs: from, callee: PeerName(other.workload), calleeInputs: nil, port: port, at: now
        )
        .isAllowed
            && AuthorizationPreview.calleeSidecarDecision(
                calleeInputs: to, caller: PeerName(own.workload), callerInputs: nil, port: port, at: now
            )
            .isAllowed
    }
}
