// The changes that a policy would cause, simulated with the workloads that run here and their live flows.

import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import SidecarProtocol
import Workloads

struct PolicyChangeSimulation {
    /// A possible connection that the new policy allows and the current one denies, or the reverse. The configurations of both
    /// workloads permit the connection, or it comes from an outside client to a published port.
    struct FlowVerdictChange {
        let from: PeerName
        let to: PeerName
        let port: ServicePort
        /// The next policy's verdict; the current policy's is the opposite.
        let isAllowed: Bool
        /// The rule that will decide; nil if there is none.
        let rule: String?
    }

    struct FlowToBeCut {
        let flow: FlowRecordJSON
        let rule: String
    }

    let current: SignedPolicy?
    let next: PolicyDocument
    private(set) var pairs: [FlowVerdictChange] = []
    private(set) var lost: [FlowToBeCut] = []
    private(set) var liveFlows = 0
    let subjects: KnownPolicySubjectIndex
    private let configurations: [WorkloadConfiguration]

    /// Computes the changes from the current policy to the one in a file.
    ///
    /// - Parameter replaces: whether `--replace` was given.
    init(
        to given: CompiledPolicyFile, _ paths: MeshPaths, replaces: Bool = false
    ) throws(CommandError) {
        let current = try StoredPolicyReader.currentPolicy(paths)
        var file = given
        _ = try file.carryOverCurrentPolicyEntries(paths: paths, onlyTokenRevocations: replaces)
        let domain = try StoredTrustState(paths)?.bundle.id ?? PolicyChangeSimulation.placeholderDomainID
        try self.init(
            from: current,
            to: file.document(
                of: domain, epoch: (current?.head.epoch ?? 0) + 1, at: KeyFiles.nowInWholeSeconds()), paths)
    }

    /// Computes the effect of the current policy, compared with having no policy.
    init(of current: SignedPolicy, _ paths: MeshPaths) throws(CommandError) {
        try self.init(from: nil, to: current.document, paths)
    }

    private init(
        from current: SignedPolicy?, to next: PolicyDocument, _ paths: MeshPaths
    ) throws(CommandError) {
        self.current = current
        self.next = next
        let instances = try Instance.allRunning(in: paths)
        subjects = KnownPolicySubjectIndex(instances)
        let ownPool: PoolName? = StoredPolicyReader.poolNameIfReadable(paths)
        configurations = AdminClient.send(instances.map { ($0.socket, .get("/config")) }).compactMap {
            answer in
            (try? answer.get())?.json.flatMap { WorkloadConfiguration(told: $0)?.resolved(inPool: ownPool) }
        }
        let before = current.map(CompiledPolicy.init)
        let after = compiled
        let now = WallAndSteadyTime(KeyFiles.nowInWholeSeconds())
        findChangedVerdicts(of: instances, before: before, after: after, at: now)
        findLiveFlowsThatWouldBeCut(of: instances, under: after, at: now)
    }

    /// The proposed policy, compiled for evaluation. The policy isn't signed yet, so the domain's id is used in place of the
    /// policy's hash.
    var compiled: CompiledPolicy {
        let head = PolicyEpochAndHash(epoch: next.epoch, hash: next.trustDomain.bytes)
        return CompiledPolicy(next, head: head ?? .initial(of: next.trustDomain))
    }

    /// Returns whether `workload` declares `port` as HTTP, so that its requests are inspected. Returns nil if the workload
    /// doesn't run here.
    func isDeclaredHTTP(_ port: ServicePort, of workload: PeerName) -> Bool? {
        configurations.first { workload == $0.workload }?.isHTTP(port)
    }

    private static var placeholderDomainID: TrustDomainID { TrustDomainID([UInt8](repeating: 0, count: 32))! }

    /// Returns whether the policy allows the flow, and the deciding rule. A missing policy, or one in audit mode, denies nothing.
    private static func evaluateFlow(
        _ policy: CompiledPolicy?, _ question: PolicyQuery, _ now: WallAndSteadyTime
    ) -> (Bool, rule: String?) {
        guard let policy else { return (true, nil) }
        let verdict = policy.verdict(question, at: now)
        return (verdict.isAllowed || policy.document.mode == .audit, verdict.rule)
    }

    private mutating func findChangedVerdicts(
        of instances: [Instance], before: CompiledPolicy?, after: CompiledPolicy, at now: WallAndSteadyTime
    ) {
        for question in queriesForFlowsAllowedByConfigs(among: configurations)
            + outsideClientQueries(of: configurations) + queriesWithOtherPools(of: instances)
        {
            let (wasAllowed, _) = PolicyChangeSimulation.evaluateFlow(before, question, now)
            let (isAllowed, rule) = PolicyChangeSimulation.evaluateFlow(after, question, now)
            guard wasAllowed != isAllowed else { continue }
            pairs.append(
                FlowVerdictChange(
                    from: question.from.workload, to: question.to.workload, port: question.port,
                    isAllowed: isAllowed, rule: rule))
        }
        pairs.sort { ($0.from, $0.to, $0.port) < ($1.from, $1.to, $1.port) }
    }

    /// Returns the policy queries for the connections that the configurations of both the caller and the callee permit. Each
    /// combination of caller, callee and port is considered once.
    private func queriesForFlowsAllowedByConfigs(among configurations: [WorkloadConfiguration])
        -> [PolicyQuery]
    {
        var seen: Set<String> = []
        var permitted: [PolicyQuery] = []
        for caller in configurations {
            for callee in configurations {
                for port in callee.serves
                where AuthorizationPreview.bothConfigurationsAllowFlow(from: caller, to: callee, port: port) {
                    guard seen.insert("\(caller.workload) \(callee.workload) \(port)").inserted else {
                        continue
                    }
                    for own in subjects.subjects(of: PeerName(caller.workload)) {
                        permitted += subjects.subjects(of: PeerName(callee.workload)).map {
                            PolicyQuery.forInMeshFlow(
                                from: own, to: $0, port: port, isInspected: callee.isHTTP(port))
                        }
                    }
                }
            }
        }
        return permitted
    }

    /// Returns the policy queries for the calls to and from other pools that the local configurations permit.
    ///
    /// The other pools' configurations aren't known. So the sidecars' reports supply the ports of a `calls` entry without a port,
    /// and the callers that match a pattern in `accepts`.
    private func queriesWithOtherPools(of instances: [Instance]) -> [PolicyQuery] {
        var queries: Set<PolicyQuery> = []
        for configuration in configurations where !configuration.namedPools.isEmpty {
            let reports: [JSON] = instances.filter { $0.workload == configuration.workload.description }.map(
                \.report)
            let connected: [PeerName] = reports.flatMap { $0["peers"].list }.compactMap(\.peerName)
            let callers: [PeerName] = (configuration.accepts.compactMap(\.from.exactName) + connected).filter(
                \.isForeign)
            let served: [ServicePort] =
                configuration.servesDetectedPorts
                ? reports.flatMap { $0["serves"].list }.compactMap {
                    try? ServicePort(parsing: $0.text ?? "")
                }
                : configuration.listedServedPorts
            for own in subjects.subjects(of: PeerName(configuration.workload)) {
                for call in configuration.calls where call.target.isForeign {
                    let reported: [ServicePort] = reports.flatMap { $0["calls"].list }
                        .filter { $0["target"].text == call.target.description }.flatMap {
                            $0["verdicts"].list
                        }
                        .compactMap { FlowRecordJSON(json: $0).port }.filter {
                            $0.port == call.port ?? $0.port
                        }
                    let listed: [ServicePort] = call.port.map { [ServicePort($0, .tcp)] } ?? []
                    for port in reported + listed {
                        queries.insert(
                            .forInMeshFlow(
                                from: own, to: PolicySubject(call.target), port: port, isInspected: nil))
                    }
                }
                for caller in callers {
                    for port in served
                    where configuration.accepts.contains(where: {
                        configuration.isCallerAllowed(caller, on: port, by: $0)
                    }) {
                        queries.insert(
                            .forInMeshFlow(
                                from: PolicySubject(caller), to: own, port: port,
                                isInspected: configuration.isHTTP(port)))
                    }
                }
            }
        }
        return Array(queries)
    }

    /// Returns the policy queries for outside clients at each distinct published port, except for local-only ports.
    private func outsideClientQueries(of configurations: [WorkloadConfiguration]) -> [PolicyQuery] {
        var seen: Set<String> = []
        return configurations.flatMap { configuration in
            configuration.publish.filter { seen.insert("\(configuration.workload) \($0.spelling)").inserted }
                .flatMap { publication in
                    subjects.subjects(of: PeerName(configuration.workload)).compactMap {
                        PolicyQuery.forOutsideClients(at: publication, of: configuration, ownSubject: $0)
                    }
                }
        }
    }

    private mutating func findLiveFlowsThatWouldBeCut(
        of instances: [Instance], under after: CompiledPolicy, at now: WallAndSteadyTime
    ) {
        var seen: Set<String> = []
        for (instance, flow) in FlowRecordJSON.openFlows(of: instances) {
            // Count each flow once by its id. A flow without an id, such as one directly from an outside client, is reported by
            // only one end.
            guard flow.id.isEmpty || seen.insert(flow.id).inserted,
                let question = policyQuery(for: flow, at: instance)
            else { continue }
            liveFlows += 1
            let verdict = after.verdict(question, at: now)
            if !verdict.isAllowed { lost.append(FlowToBeCut(flow: flow, rule: verdict.rule ?? "policy")) }
        }
    }

    /// Returns the policy query for a live flow, or nil if the flow leaves the mesh or its record has no port.
    private func policyQuery(for flow: FlowRecordJSON, at instance: Instance) -> PolicyQuery? {
        guard let to = subjects.subject(ofFlowEnd: flow.json["dst"]), let port = flow.port else { return nil }
        if let from = subjects.subject(ofFlowEnd: flow.json["src"]) {
            var question = PolicyQuery.forInMeshFlow(
                from: from, to: to, port: port, isInspected: isDeclaredHTTP(port, of: to.workload))
            if flow.carriesChannels { question.channel = .any }
            return question
        }
        let outside: PolicySubject = .outside
        var question = PolicyQuery(from: outside, to: to, port: port)
        question.isInspected = isDeclaredHTTP(port, of: to.workload)
        if let portRelay = try? WorkloadName(argument: instance.workload), to.workload != portRelay {
            question.beside = [PolicyQuery(from: outside, to: PolicySubject(portRelay), port: port)]
        }
        return question
    }
}

extension AuthorizationPreview {
    /// Returns whether both workloads' configurations allow a flow, ignoring certificates and policies.
    static func bothConfigurationsAllowFlow(
        from caller: WorkloadConfiguration, to callee: WorkloadConfiguration, port: ServicePort
    ) -> Bool {
        let now = Now(monotonic: MonotonicTime(nanoseconds: 0), wall: WallTime(seconds: 0))
        let own = SidecarInputs(configuration: caller, standing: nil)
        let other = SidecarInputs(configuration: callee, standing: nil)
        return AuthorizationPreview.callerSidecarDecision(
            callerInputs: own, callee: PeerName(callee.workload), calleeInputs: nil, port: port, at: now
        )
        .isAllowed
            && AuthorizationPreview.calleeSidecarDecision(
                calleeInputs: other, caller: PeerName(caller.workload), callerInputs: nil, port: port, at: now
            )
            .isAllowed
    }
}

extension FlowRecordJSON {
    /// Whether this connection carries pub/sub messages between two workloads' state stores. Such a connection is recognized by
    /// the rule that permits it: a `publishes` or `subscribes` rule.
    var carriesChannels: Bool {
        json["rule"].text.map { $0.hasPrefix("publishes[") || $0.hasPrefix("subscribes[") } ?? false
    }

    /// The flow's destination port, or nil if the record doesn't include it.
    var port: ServicePort? {
        guard let number = json["port"].integer.flatMap({ UInt16(exactly: $0) }),
            let flowProtocol = json["protocol"].text.flatMap(FlowProtocol.init(named:))
        else { return nil }
        return ServicePort(number, flowProtocol)
    }
}

// MARK: - Output

extension PolicyChangeSimulation {
    /// Whether the new policy changes the verdict on a possible connection, or denies a live flow on this host.
    var affectsLocalWorkloads: Bool { !pairs.isEmpty || !lost.isEmpty }

    var isAudit: Bool { next.mode == .audit }

    func makeOutput(json isJSON: Bool, exitCode: Int32 = 0) -> CommandOutput {
        CommandOutput(text: isJSON ? "\(json)\n" : text, exitCode: exitCode)
    }

    private var ruleChanges: (added: [String], removed: [String]) {
        func ruleTexts(_ document: PolicyDocument) -> [String] {
            document.allRules.map(PolicyText.ruleText)
        }
        let old = current.map { ruleTexts($0.document) } ?? []
        let new = ruleTexts(next)
        let olds = Set(old)
        let updates = Set(new)
        return (new.filter { !olds.contains($0) }, old.filter { !updates.contains($0) })
    }

    private var text: String {
        var lines: [String] = []
        if let old = current?.document, old.mode != next.mode || old.unmatched != next.unmatched {
            lines.append(
                "mode \(old.mode.name) -> \(next.mode.name), unmatched \(old.unmatched.name) ->"
                    + " \(next.unmatched.name)")
        }
        if next.discovery != current?.document.discovery ?? .configs {
            lines.append(
                next.discovery == .internet
                    ? "every host looks for the others on the internet, and publishes its address there"
                    : "only hosts that enable it in node.yaml still look for the others on the internet")
        }
        if !next.freshnessKeys.isEmpty, current?.document.freshnessKeys.isEmpty ?? true {
            lines.append("requires beacons: without mesh policy beacon every flow is cut after 30 s")
        }
        let (added, removed) = ruleChanges
        lines += removed.map { "- \($0)" } + added.map { "+ \($0)" }
        for pair in pairs {
            lines.append(
                "\(pair.isAllowed ? "allows" : "denies") \(pair.from) -> \(pair.to):\(pair.port)"
                    + (pair.rule.map { ", by \($0)" } ?? ""))
        }
        if next.requestRules != current?.document.requestRules ?? [] {
            lines.append("request rules change; only their effect on whole connections is listed")
        } else if pairs.isEmpty {
            lines.append("no pair of workloads running here is affected")
        }
        for lost in lost {
            lines.append(
                "\(isAudit ? "would cut" : "cuts") \(lost.flow.describeFlowEnd(jsonKey: "src")) -> \(lost.flow.describeFlowEnd(jsonKey: "dst"))"
                    + (lost.flow.id.isEmpty ? "" : ", flow \(lost.flow.id.prefix(12))") + ", by \(lost.rule)")
        }
        let how = isAudit ? "would be cut; audit mode cuts none" : "would be cut"
        lines.append("\(lost.count) of \(liveFlows) live flows here \(how)")
        return lines.map { Table.sanitized($0) + "\n" }.joined()
    }

    private var json: JSON {
        let (added, removed) = ruleChanges
        return .object([
            "mode": .text(next.mode.name), "unmatched": .text(next.unmatched.name),
            "rules_added": .list(added.map(JSON.text)), "rules_removed": .list(removed.map(JSON.text)),
            "pairs": .list(
                pairs.map {
                    .object([
                        "from": .text($0.from.description), "to": .text($0.to.description),
                        "port": .number(Int($0.port.port)),
                        "protocol": .text($0.port.protocol.description), "allowed": .bool($0.isAllowed),
                        "rule": $0.rule.map(JSON.text) ?? .null,
                    ])
                }),
            "flows_live": .number(liveFlows),
            "flows_lost": .list(
                lost.map {
                    .object([
                        "flow_id": .text($0.flow.id), "from": .text($0.flow.describeFlowEnd(jsonKey: "src")),
                        "to": .text($0.flow.describeFlowEnd(jsonKey: "dst")), "rule": .text($0.rule),
                    ])
                }),
        ])
    }
}
