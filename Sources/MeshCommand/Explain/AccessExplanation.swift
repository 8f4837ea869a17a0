// Explains whether a flow, or a message on a channel, would be allowed by both of its ends. Performs no I/O: it uses only what it
// is given, such as the ends' reports and this host's policy.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

/// A running instance at one end of a flow, with the inputs of its access decision.
struct FlowParticipant {
    var instance: String
    var end: AuthorizationPreview.SidecarInputs
}

struct AccessExplanation {
    enum Verdict: String { case allowed, denied, unknown }

    struct Finding {
        /// The side that decides: `caller`, `callee` or `request check` for a flow; `publisher` or `subscriber` for a channel.
        let side: String
        let workload: String
        let instance: String
        let decision: Decision
    }

    let caller: String
    let destination: ExplainDestination
    private(set) var findings: [Finding] = []
    /// The names of the workloads or instances whose rules are unknown.
    private(set) var unknown: [String] = []
    private var notes: [String] = []
    var request: ExplainRequestArgument?
    /// The callers or callees that run in containers that joined the domain without being hosts. Hosts can't read the rules of
    /// such containers.
    var guests: [GuestInstance] = []

    /// Explains a flow inside the mesh. An empty instance list means that the workload isn't running, or can't be queried from here.
    init(
        from caller: PeerName, _ callers: [FlowParticipant], to callee: PeerName,
        _ callees: [FlowParticipant], port: ServicePort, at now: Now
    ) {
        self.caller = caller.description
        destination = .workload(callee, port)
        // Evaluate every instance, because any instance may make or receive the call. Each is evaluated against only the first
        // instance of the other workload, although that workload's instances may differ, for example in their version.
        for own in callers {
            let decision = AuthorizationPreview.callerSidecarDecision(
                callerInputs: own.end, callee: callee, calleeInputs: callees.first?.end, port: port,
                at: now)
            findings.append(
                Finding(
                    side: "caller", workload: caller.description, instance: own.instance, decision: decision))
        }
        for own in callees {
            let decision = AuthorizationPreview.calleeSidecarDecision(
                calleeInputs: own.end, caller: caller, callerInputs: callers.first?.end, port: port,
                at: now)
            findings.append(
                Finding(
                    side: "callee", workload: callee.description, instance: own.instance, decision: decision))
        }
        if callers.isEmpty { unknown.append(caller.description) }
        if callees.isEmpty { unknown.append(callee.description) }
    }

    /// Starts an explanation for clients outside the mesh. Then call `addOutsideClientDecision` for each published port that
    /// forwards to the callee.
    init(from clients: WorkloadName, to callee: WorkloadName, port: ServicePort) {
        caller = clients.description
        destination = .workload(PeerName(callee), port)
    }

    mutating func addOutsideClientDecision(
        publishedPortIndex index: Int, of own: FlowParticipant, at now: Now
    ) {
        findings.append(
            Finding(
                side: "callee", workload: own.end.configuration.workload.description, instance: own.instance,
                decision: AuthorizationPreview.outsideClientDecision(
                    inputs: own.end, publishEntryIndex: index, at: now)))
    }

    /// Adds the access decision for an HTTPS site that leads to `callee`. The site's server must allow the clients at its
    /// published port, and must itself be allowed to call `callee`.
    mutating func addSiteAccessDecision(
        _ site: WebsiteConfiguration, portIndex index: Int, siteServer own: FlowParticipant,
        callee: WorkloadName,
        calleeInstance theirs: FlowParticipant?, port: ServicePort, at now: Now
    ) {
        let entry: Decision = AuthorizationPreview.outsideClientDecision(
            inputs: own.end, publishEntryIndex: index, at: now)
        let decision: Decision =
            entry.isAllowed
            ? AuthorizationPreview.callerSidecarDecision(
                callerInputs: own.end, callee: PeerName(callee), calleeInputs: theirs?.end, port: port,
                at: now)
            : entry
        if !findings.contains(where: { $0.instance == own.instance && $0.decision == decision }) {
            findings.append(
                Finding(
                    side: "callee", workload: "\(WorkloadName.sites)", instance: own.instance,
                    decision: decision))
        }
        if theirs == nil, unknown.isEmpty { unknown.append(callee.description) }
        notes.append(
            "the site \(site.names[0])\(site.path) forwards to this "
                + "port\(site.hasAccessControl ? ", for clients that its access rules allow" : "")"
        )
    }

    /// Explains a flow to a destination outside the mesh, which the caller alone decides.
    ///
    /// - Parameter scope: where the address is located, relative to this host.
    init(
        from caller: WorkloadName, _ callers: [FlowParticipant], outside host: String, port: ServicePort,
        at scope: AddressScope
    ) {
        self.caller = caller.description
        destination = .outside(host: host, port)
        for own in callers {
            let decision = AuthorizationPreview.egressDecision(
                for: own.end.configuration, host: host, port: port.port, addressScope: scope)
            findings.append(
                Finding(
                    side: "caller", workload: caller.description, instance: own.instance, decision: decision))
        }
        if callers.isEmpty { unknown.append(caller.description) }
    }

    /// Explains a message on a channel, from one workload's state store to another's.
    init(
        from publisher: WorkloadName, _ publishers: [FlowParticipant], channel: String,
        to subscriber: WorkloadName,
        _ subscribers: [FlowParticipant], at now: Now
    ) {
        caller = publisher.description
        destination = .channel(channel, subscriber)
        for (side, name, own, other, others) in [
            ("publisher", publisher, publishers, subscriber, subscribers),
            ("subscriber", subscriber, subscribers, publisher, publishers),
        ] {
            for end in own {
                let decision = AuthorizationPreview.pubSubChannelDecision(
                    channel: channel, ownInputs: end.end, isPublisher: side == "publisher", peer: other,
                    peerInputs: others.first?.end, at: now)
                findings.append(
                    Finding(
                        side: side, workload: name.description, instance: end.instance, decision: decision))
            }
            if own.isEmpty { unknown.append(name.description) }
        }
    }

    /// Adds each callee instance's decision on the HTTP request being explained. If there is no such request, adds notes on the
    /// rules that restrict the caller's requests.
    ///
    /// - Parameter peers: the identities under which the callee sees the caller.
    mutating func addHTTPRequestDecisions(
        of callees: [FlowParticipant], callerIdentities peers: [PolicySubject], isOutside: Bool = false,
        at port: ServicePort
    ) {
        for callee in callees
        where !findings.contains(where: { $0.instance == callee.instance && !$0.decision.isAllowed }) {
            let configuration: WorkloadConfiguration = callee.end.configuration
            for peer in peers {
                let served: ServicePort =
                    (peer.workload == .outsideClients && port.protocol == .tcp
                        ? configuration.httpPort(forProgramPort: port.port) : nil) ?? port
                let grant: HTTPRequestPermissions = AuthorizationPreview.allowedHTTPRequests(
                    calleeInputs: callee.end, from: peer, isMarkedOutside: isOutside, port: served,
                    at: Explain.now)
                if let request {
                    let decision: Decision =
                        configuration.isHTTP(served)
                        ? request.authorizationDecision(under: grant)
                        : .allow("default: the port is not declared as http")
                    guard
                        !findings.contains(where: {
                            $0.instance == callee.instance && $0.decision == decision
                        })
                    else { continue }
                    findings.append(
                        Finding(
                            side: "request check", workload: "\(configuration.workload)",
                            instance: callee.instance, decision: decision))
                } else if configuration.isHTTP(served) {
                    notes += grant.notes.filter { !notes.contains($0) }
                }
            }
        }
    }

    private var guestNotes: [String] {
        Set(guests.map(\.workload)).sorted().compactMap { name in
            guests.filter { $0.workload == name }.runsInGuestError(for: "for its rules, run mesh explain")
        }.map { "\($0.what); \($0.fix)" }
    }

    mutating func add(notes: [String]) { self.notes += notes }

    /// Denies the call at the instances whose configs allow it, as their sidecars do if the peer's pool isn't linked.
    mutating func denyForMissingLink() {
        findings = findings.map {
            Finding(
                side: $0.side, workload: $0.workload, instance: $0.instance,
                decision: $0.decision.isAllowed ? .deny(RefusalAdvice.poolNotLinked, .untrusted) : $0.decision
            )
        }
    }

    /// Adds running instances that didn't answer.
    mutating func addUnresponsiveInstances(_ silent: [String]) { unknown += silent }

    /// Adds a note on whether the policy allows the connection, judging by the workloads' names alone. Used when the caller or
    /// callee can't be queried.
    mutating func addNameBasedPolicyVerdictNote(
        _ policy: CompiledPolicy, from caller: PeerName, to callee: PeerName,
        _ port: ServicePort = ServicePort(6379, .tcp), channel: String? = nil
    ) {
        let question = PolicyQuery(
            from: PolicySubject(caller), to: PolicySubject(callee), port: port,
            channel: channel.map { .named(Array($0.utf8)) })
        let verdict = policy.verdict(question, at: WallAndSteadyTime(KeyFiles.nowInWholeSeconds()))
        guard let rule = verdict.rule else { return }
        let word = verdict.isAllowed ? "allows it by" : "denies it:"
        let audit = policy.document.mode == .audit ? " (audit mode: not enforced)" : ""
        notes.append("the policy, based on names only, \(word) \(rule)\(audit)")
    }

    /// Whether the connection is allowed overall. A workload denies it only if all its instances do, because one instance that
    /// allows it is enough. For example, a call that one instance of the callee refuses is retried on another.
    var verdict: Verdict {
        let ends = Dictionary(grouping: findings, by: \.side).values
        if ends.contains(where: { $0.allSatisfy { !$0.decision.isAllowed } }) { return .denied }
        return unknown.isEmpty && !findings.isEmpty ? .allowed : .unknown
    }

    /// The sides whose instances don't all reach the same decision.
    private var sidesWithMixedDecisions: [String] {
        ["caller", "callee", "publisher", "subscriber"].filter { side in
            Set(findings.filter { $0.side == side }.map(\.decision.isAllowed)).count > 1
        }
    }

    var exitCode: Int32 {
        switch verdict {
        case .allowed: 0
        case .denied: 3
        case .unknown: 1
        }
    }

    private var actionDescription: String {
        switch destination {
        case .workload(let name, let port): "\(request.map { "send \($0) to" } ?? "call") \(name) at \(port)"
        case .outside(let host, let port): "call \(host) outside the mesh, at \(port)"
        case .channel(let channel, let name): "publish \(channel) to \(name?.description ?? "anybody")"
        }
    }

    var text: String {
        var lines: [String]
        switch verdict {
        case .allowed: lines = ["allowed: \(caller) may \(actionDescription)"]
        case .denied: lines = ["denied: \(caller) may not \(actionDescription)"]
        case .unknown: lines = ["unknown: whether \(caller) may \(actionDescription)"]
        }
        for finding in findings {
            let decision = finding.decision
            let how = decision.isAllowed ? "allows it by" : "denies it (\(decision.reason.name)):"
            lines.append(
                "  the \(finding.side), \(finding.workload) (\(finding.instance.prefix(8))), \(how) "
                    + decision.rule)
        }
        for side in sidesWithMixedDecisions {
            let differ = "  (the \(side)'s instances differ: "
            lines.append(
                differ
                    + (side == "callee"
                        ? "calls go to one that allows them)"
                        : "only those that allow it \(permittedActionText(forSide: side)))")
            )
        }
        lines += guestNotes.map { "  \($0)" }
        for name in unknown
        where !guests.contains(where: { $0.workload.description == name })
            && PeerName(written: name)?.pool == nil
        {
            lines.append("  \(name) isn't running here, or you may not query it: its rules are unknown")
        }
        lines += notes.map { "  \($0)" }
        if case .outside(let host, _) = destination, verdict == .denied,
            NetworkAddressSyntax.isAddress(host)
        {
            lines.append(
                "  (an address is also allowed while a name listed in egress resolves to it)")
        }
        return lines.map { Table.sanitized($0) + "\n" }.joined()
    }

    private func permittedActionText(forSide side: String) -> String {
        ["publisher": "may publish", "subscriber": "receive it"][side] ?? "may call"
    }

    var json: JSON {
        let (to, port) =
            switch destination {
            case .workload(let name, let port): (name.description, port)
            case .outside(let host, let port): (host, port)
            case .channel(_, let name): (name?.description ?? "", ServicePort(6379, .tcp))
            }
        let ends = findings.map { finding in
            JSON.object([
                "end": .text(finding.side), "workload": .text(finding.workload),
                "instance": .text(finding.instance), "allowed": .bool(finding.decision.isAllowed),
                "rule": .text(finding.decision.rule),
                "reason": finding.decision.isAllowed ? .null : .text(finding.decision.reason.name),
            ])
        }
        var isOutside = false
        if case .outside = destination { isOutside = true }
        let json = JSON.object([
            "from": .text(caller), "to": .text(to), "port": .number(Int(port.port)),
            "protocol": .text(port.protocol.description), "outside": .bool(isOutside),
            "verdict": .text(verdict.rawValue), "ends": .list(ends),
            "unknown": .list(unknown.map(JSON.text)), "notes": .list((guestNotes + notes).map(JSON.text)),
        ])
        if let request { return json.addingMembers(["request": .text("\(request)")]) }
        guard case .channel(let name, _) = destination else { return json }
        return json.addingMembers(["channel": .text(name)])
    }
}
