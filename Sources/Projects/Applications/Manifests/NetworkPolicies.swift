// Translates NetworkPolicies into `accepts`, `calls` and `egress`: which callers may reach a workload, and where it may connect.
//
// Theory of operation
//
//   A workload that no policy selects for a direction accepts every caller, or may call outside addresses and the workloads
//   in the files that declare ports. As in Kubernetes, a selected workload may do only what one of its policies allows, and
//   both the caller's and the callee's policies must allow a flow.
//   Labels are evaluated once, here, over all objects in the files. The resulting configurations refer to workloads by
//   name, and certificates prove these names.
//
//   A policy's ports are the program's own. Service ports that map to them, which callers may dial, are allowed too.

import Identity
import Primitives
import Workloads

/// A workload's name, labels and ports, against which network policies are evaluated.
struct NetworkPolicyWorkload {
    var name: WorkloadName
    var labels: [String: String]
    var ports: [PodReader.ContainerPort]
    /// Maps each Service port that has a different target to the program's own port.
    var targets: [ServicePort: UInt16] = [:]

    /// The ports that callers may dial, as far as the manifests declare them.
    var dialablePorts: Set<ServicePort> { Set(ports.map(\.port)).union(targets.keys) }

    func targetPort(_ port: ServicePort) -> ServicePort {
        targets[port].map { ServicePort($0, port.protocol) } ?? port
    }
}

struct NetworkPolicies {
    enum Peer {
        /// A selection of Pods. A nil `namespaces` means the policy's own namespace, and a nil `pods` means all Pods.
        case pods(namespaces: LabelSelector?, pods: LabelSelector?)
        case addresses([IPNetwork])
    }

    struct PolicyPort {
        var `protocol`: FlowProtocol
        /// The port range, or nil if the entry covers all ports or refers to a port by name.
        var range: ClosedRange<UInt16>?
        var name: String?

        func covers(_ port: ServicePort, of member: NetworkPolicyWorkload) -> Bool {
            guard port.protocol == `protocol` else { return false }
            if let name { return member.ports.contains { $0.name == name && $0.port == port } }
            return range?.contains(port.port) ?? true
        }
    }

    struct Rule {
        /// The allowed peers. Empty means all peers.
        var peers: [Peer]
        /// The allowed ports. Empty means all ports.
        var ports: [PolicyPort]
    }

    struct Policy {
        var namespace: String
        var subject: LabelSelector
        /// The ingress rules, or nil if the policy doesn't restrict incoming connections. The same applies to `egress`.
        var ingress: [Rule]?
        var egress: [Rule]?

        func selects(_ member: NetworkPolicyWorkload) -> Bool {
            namespace == member.name.namespace && subject.matches(member.labels)
        }
    }

    /// A set of port numbers that callers dial, where nil means all ports.
    typealias PortNumbers = Set<UInt16>?

    private(set) var policies: [Policy] = []
    /// The diagnostics about IPv6 address blocks in egress rules. Such blocks have no effect.
    private(set) var findings: [ComposeFinding] = []
    private let labels: (String) -> [String: String]

    init(_ objects: ManifestObjects) throws(FileLineDiagnostic) {
        labels = objects.labels(ofNamespace:)
        for object in objects.objects(ofKind: .networkPolicy) {
            let policy: Policy = try NetworkPolicies.parsePolicy(object)
            policies.append(policy)
            if policy.egress != nil { findings += NetworkPolicies.ipv6Findings(in: object) }
        }
    }

    // MARK: Callers

    /// Returns the callers that `member` accepts, and the ports that it serves. The ports are `[.any]` if no policy limits them.
    func inboundRules(
        for member: NetworkPolicyWorkload, allWorkloads others: [NetworkPolicyWorkload]
    ) -> (accepts: [WorkloadConfiguration.InboundAccessRule], serves: [ServicePort]) {
        let rules = policies.filter { $0.selects(member) }.compactMap { policy in
            policy.ingress.map { (policy, $0) }
        }
        let anybody = IdentityPattern(namespace: .any, name: .any)
        guard !rules.isEmpty else { return ([.init(from: anybody, ports: [])], [.any]) }
        var found: [(from: IdentityPattern, ports: PortNumbers)] = []
        var served: Set<ServicePort>? = []
        for (policy, rule) in rules.flatMap({ policy, rules in rules.map { (policy, $0) } }) {
            let open = NetworkPolicies.callerFacingPorts(of: member, allowedBy: rule.ports)
            guard open?.isEmpty != true else { continue }
            served = open.flatMap { open in served?.union(open) }
            for from in allowedCallers(rule, policy, others) {
                let numbers = open.map { Set($0.map(\.port)) }
                if let index = found.firstIndex(where: { $0.from == from }) {
                    found[index].ports = found[index].ports.flatMap { old in numbers.map(old.union) }
                } else {
                    found.append((from, numbers))
                }
            }
        }
        return (
            found.map { .init(from: $0.from, ports: $0.ports?.sorted() ?? []) },
            // If the network policies allow no port yet, still list the workload's declared ports as served. No caller is
            // accepted on them until a policy allows it.
            served.map { ($0.isEmpty ? member.dialablePorts : $0).sorted() } ?? [.any]
        )
    }

    private func allowedCallers(_ rule: Rule, _ policy: Policy, _ others: [NetworkPolicyWorkload])
        -> [IdentityPattern]
    {
        if rule.peers.isEmpty { return [IdentityPattern(namespace: .any, name: .any)] }
        var found: [IdentityPattern] = []
        for case .pods(let namespaces, let pods) in rule.peers {
            let isEveryPod = pods?.matchesAll ?? true
            if isEveryPod, namespaces?.matchesAll == true {
                found.append(IdentityPattern(namespace: .any, name: .any))
            } else if isEveryPod, namespaces == nil {
                found.append(IdentityPattern(namespace: .exactly(policy.namespace), name: .any))
            } else {
                found += others.filter { isSelected($0, by: namespaces, pods, policy) }.map {
                    IdentityPattern(namespace: .exactly($0.name.namespace), name: .exactly($0.name.name))
                }
            }
        }
        return found
    }

    private func isSelected(
        _ member: NetworkPolicyWorkload, by namespaces: LabelSelector?, _ pods: LabelSelector?,
        _ policy: Policy
    ) -> Bool {
        let isThere =
            namespaces.map { $0.matches(labels(member.name.namespace)) }
            ?? (member.name.namespace == policy.namespace)
        return isThere && pods?.matches(member.labels) ?? true
    }

    // MARK: Callees

    /// Returns the workloads and ports that `member` may call, and its egress rules for destinations outside the mesh.
    func outboundRules(
        for member: NetworkPolicyWorkload, allWorkloads others: [NetworkPolicyWorkload]
    ) -> (calls: [WorkloadConfiguration.OutboundAccessRule], egress: [WorkloadConfiguration.Egress]) {
        let callees = others.filter { !$0.dialablePorts.isEmpty }
        let rules = policies.filter { $0.selects(member) }.compactMap { policy in
            policy.egress.map { (policy, $0) }
        }
        guard !rules.isEmpty else {
            return (
                callees.map { .init(target: $0.name, port: nil) },
                NetworkPolicies.egressRules(["public", "lan"], [])
            )
        }
        var numbers: [WorkloadName: PortNumbers] = [:]
        var ways: [WorkloadConfiguration.Egress] = []
        for (policy, rule) in rules.flatMap({ policy, rules in rules.map { (policy, $0) } }) {
            for callee in callees where ruleAllowsCallee(callee, rule: rule, policy: policy) {
                let open = NetworkPolicies.callerFacingPorts(of: callee, allowedBy: rule.ports).map {
                    Set($0.map(\.port))
                }
                guard let old = numbers[callee.name] else {
                    numbers[callee.name] = .some(open)
                    continue
                }
                numbers[callee.name] = .some(old.flatMap { old in open.map(old.union) })
            }
            if rule.peers.isEmpty { ways += NetworkPolicies.egressRules(["public", "lan"], rule.ports) }
            for case .addresses(let networks) in rule.peers {
                ways += NetworkPolicies.egressRules(networks.map(\.description), rule.ports)
            }
        }
        let calls = callees.flatMap { callee -> [WorkloadConfiguration.OutboundAccessRule] in
            guard let open = numbers[callee.name] else { return [] }
            guard let open else { return [.init(target: callee.name, port: nil)] }
            return open.sorted().map { .init(target: callee.name, port: $0) }
        }
        var seen: Set<WorkloadConfiguration.Egress> = []
        return (calls, ways.filter { seen.insert($0).inserted })
    }

    private func ruleAllowsCallee(_ callee: NetworkPolicyWorkload, rule: Rule, policy: Policy) -> Bool {
        rule.peers.isEmpty
            || rule.peers.contains { peer in
                if case .pods(let namespaces, let pods) = peer {
                    isSelected(callee, by: namespaces, pods, policy)
                } else {
                    false
                }
            }
    }

    /// Builds the `egress` rules for `locations` and `ports`. Skips named ports, and destinations that an `egress` rule can't express.
    private static func egressRules(_ locations: [String], _ ports: [PolicyPort])
        -> [WorkloadConfiguration.Egress]
    {
        let ranges = ports.isEmpty ? [nil] : ports.filter { $0.name == nil }.map(\.range)
        return locations.flatMap { location in
            ranges.compactMap { range in
                try? WorkloadConfiguration.Egress(
                    parsing: range.map { "\(location):\($0.portRangeText)" } ?? location)
            }
        }
    }

    // MARK: Clients outside the mesh

    /// Returns the client networks that a published port accepts: nil for all clients, and empty for none.
    func allowedClients(of member: NetworkPolicyWorkload, at port: ServicePort) -> [IPNetwork]? {
        let rules = policies.filter { $0.selects(member) }.compactMap(\.ingress)
        guard !rules.isEmpty else { return nil }
        var networks: [IPNetwork] = []
        for rule in rules.joined()
        where rule.ports.isEmpty || rule.ports.contains(where: { $0.covers(port, of: member) }) {
            if rule.peers.isEmpty { return nil }
            for case .addresses(let more) in rule.peers { networks += more }
        }
        return networks
    }

    // MARK: Ports

    /// Translates the program's ports that a rule allows into the ports that callers dial, such as Service ports. Returns nil if
    /// the rule allows all ports.
    static func callerFacingPorts(of member: NetworkPolicyWorkload, allowedBy open: [PolicyPort]) -> Set<
        ServicePort
    >? {
        guard !open.isEmpty else { return nil }
        var found = member.dialablePorts
        // Include undeclared ports, because the program may listen on them anyway. Skip very large ranges, and any number that is
        // declared for another protocol.
        for port in open {
            guard let range = port.range, range.count <= Limits.composePortsMaximum else { continue }
            for number in range where !member.dialablePorts.contains(where: { $0.port == number }) {
                found.insert(ServicePort(number, port.protocol))
            }
        }
        return found.filter { dialled in open.contains { $0.covers(member.targetPort(dialled), of: member) } }
    }
}
