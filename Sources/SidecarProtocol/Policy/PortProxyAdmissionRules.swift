// The rules that decide which clients from outside the mesh may connect to published ports. The sidecar's port proxy evaluates
// the rules on its own thread, for each new connection and again whenever the rules change.

import Identity
import Primitives
import Workloads

package struct PortProxyAdmissionRules: Hashable, Sendable {
    /// A published port from the config's `publish` list. `decision` is the current result of the admission checks that don't
    /// depend on the client.
    package struct Entry: Hashable, Sendable {
        package var publication: PortPublication
        package var decision: Decision
        /// The workload and port to which the published port forwards its clients. Nil if this sidecar's own workload serves them.
        package var way: PortForwardingTarget?

        package init(publication: PortPublication, decision: Decision, way: PortForwardingTarget? = nil) {
            self.publication = publication
            self.decision = decision
            self.way = way
        }
    }

    package var entries: [Entry]
    /// The workload's own address; nil before its first certificate.
    package var own: IPAddress?
    /// The workload's own IPv6 address, if it has IPv6.
    package var ownV6: IPAddress?

    package init(entries: [Entry] = [], own: IPAddress? = nil, ownV6: IPAddress? = nil) {
        self.entries = entries
        self.own = own
        self.ownV6 = ownV6
    }

    /// If this workload is a port relay (the helper that opens published ports in earlier releases), returns the workload and
    /// port to which clients of its `port` are forwarded. Ignores `publish` entries that name their callee.
    package func forwardingTarget(of port: ServicePort) -> PortForwardingTarget? {
        entries.indices.first { entries[$0].way?.port == port && entries[$0].publication.callee == nil }
            .flatMap { entries[$0].way }
    }

    /// Decides whether a client may use a `publish` entry that forwards to a callee. Searches `entries` for `line` instead of
    /// taking an index, because the list may have changed.
    package func clientAdmissionDecision(_ line: PortPublication, client: IPAddress) -> Decision {
        let index = entries.firstIndex {
            $0.publication.sharesSocket(with: line) && $0.publication.callee == line.callee
                && $0.publication.target == line.target
        }
        return index.map { clientAdmissionDecision(entryIndex: $0, client: client) } ?? .unpublished
    }

    /// Decides whether a client may connect through the `publish` entry at `index`.
    package func clientAdmissionDecision(entryIndex index: Int, client: IPAddress) -> Decision {
        let (decision, networks) = (entries[index].decision, entries[index].publication.from)
        guard decision.isAllowed, !networks.isEmpty else { return decision }
        guard networks.contains(where: { $0.contains(client) }) else {
            return .deny("not in from of publish[\(index)] \(entries[index].publication.spelling)")
        }
        return decision
    }
}

extension Decision {
    /// The denial for clients of a port that a configuration reload has unpublished.
    package static let unpublished = Decision.deny("published no more")
}

/// The port proxy's report on an outside client.
package struct OutsideClientEventReport: Hashable, Sendable {
    package enum Event: Hashable, Sendable {
        case opened
        case closed(CloseReason)
        case refused(CloseReason)
    }

    package var event: Event
    package var client: Endpoint
    /// The workload's port.
    package var port: ServicePort
    package var rule: String
    /// Bytes sent to the client, and received from it.
    package var sent: UInt64
    package var received: UInt64
    package var milliseconds: UInt64
    /// The workload that serves `port`, if the `publish` entry names it. Normally nil means that the port belongs to the workload
    /// whose sidecar makes this report.
    package var callee: PeerName?

    package init(
        _ event: Event, client: Endpoint, port: ServicePort, rule: String, sent: UInt64 = 0,
        received: UInt64 = 0, milliseconds: UInt64 = 0, callee: PeerName? = nil
    ) {
        self.callee = callee
        self.event = event
        self.client = client
        self.port = port
        self.rule = rule
        self.sent = sent
        self.received = received
        self.milliseconds = milliseconds
    }
}

extension PolicyQuery {
    /// Returns the policy query for a flow inside the mesh. Some callers forward outside clients: a gateway, the sites server and
    /// the callee's port relay. A flow from such a caller is also checked as if it came from outside clients.
    package static func forInMeshFlow(
        from: PolicySubject, to: PolicySubject, port: ServicePort, isInspected: Bool? = nil
    ) -> PolicyQuery {
        var question = PolicyQuery(from: from, to: to, port: port)
        question.isInspected = isInspected
        guard from.workload.local?.isSystemWorkload == true, let callee = to.workload.local else {
            return question
        }
        let outside: PolicySubject = .outside
        if from.workload == .sites {
            // The flow comes from the server of the HTTPS sites, so apply only the deny rules for clients outside the mesh. A
            // rule that allows such clients at a workload's published ports doesn't give access to the workload's sites.
            var clients = PolicyQuery(from: outside, to: to, port: port)
            clients.mayAllow = false
            question.beside = [clients]
            return question
        }
        let portRelay = callee.portRelay
        let others =
            from.workload == .gateway
            ? [outside, PolicySubject(portRelay)] : from.workload == portRelay ? [outside] : []
        question.beside = others.map { PolicyQuery(from: $0, to: to, port: port) }
        return question
    }

    /// Returns the policy query for outside clients that connect through a `publish` entry. Returns nil if the entry has only
    /// local clients, which don't count as outside clients. The query covers the workload to which the port forwards. It also
    /// covers the workload that publishes the port, unless that is the gateway.
    package static func forOutsideClients(
        at publication: PortPublication, of configuration: WorkloadConfiguration,
        ownSubject own: PolicySubject
    ) -> PolicyQuery? {
        guard !configuration.isLocalOnlyPublishedPort(publication) else { return nil }
        let outside: PolicySubject = .outside
        let port = ServicePort(publication.target, publication.port.protocol)
        var entry = PolicyQuery(from: outside, to: own, port: port)
        entry.isInspected = port.protocol == .tcp && configuration.httpPort(forProgramPort: port.port) != nil
        guard let way = configuration.targetWorkloadAndPort(ofPublishedPort: publication) else {
            return entry
        }
        var question = PolicyQuery(
            from: outside, to: PolicySubject(way.callee), port: ServicePort(way.target, port.protocol))
        // In earlier releases, a helper workload (the port relay) opened a workload's published ports. The gateway does that now,
        // so rules that name the helper also apply to the gateway.
        let portRelay = PolicyQuery(from: outside, to: PolicySubject(way.callee.portRelay), port: port)
        question.beside = [own.workload == .gateway ? portRelay : entry]
        return question
    }
}

extension Authorizer {
    /// Decides whether outside clients may connect through a `publish` entry. In policy rules, these clients are named
    /// `outside/clients`. The policy is checked for the workload to which the port forwards. It is also checked for the workload
    /// that publishes the port, unless that is the gateway.
    package func outsideClientDecision(for publication: PortPublication, entryIndex index: Int, at now: Now)
        -> Decision
    {
        guard let standing else { return .deny("no certificate of one's own yet", .expiry) }
        guard now.wall < standing.notAfter else { return .deny("own certificate has ended", .expiry) }
        let relayed =
            publication.callee == nil
            ? configuration.targetWorkloadAndPort(ofPublishedPort: publication) : nil
        let callee = relayed.map { " for \($0.callee):\($0.target)" } ?? ""
        let named = Decision.allow("publish[\(index)] \(publication.spelling)\(callee)")
        guard
            let question = PolicyQuery.forOutsideClients(
                at: publication, of: configuration, ownSubject: standing.subject)
        else {
            return named
        }
        return restrictByPolicy(question, configDecision: named, at: now)
    }

    /// Returns a denial if the policy forbids forwarding a client from outside the mesh to the instance that reported `port`, or
    /// else nil. To enforce the policy's HTTP request rules for such clients, the instance must inspect requests and know where
    /// each comes from.
    package func policyDenialOfOutsideClient(
        forwardedBy line: PortPublication, to port: PortAccessDecisions.Port, at now: Now
    ) -> Decision? {
        guard policy != nil, port.http == nil || !port.knowsOrigins, let standing,
            var question = PolicyQuery.forOutsideClients(
                at: line, of: configuration, ownSubject: standing.subject)
        else { return nil }
        question.isInspected = false
        let decision: Decision = restrictByPolicy(question, configDecision: .allow(""), at: now)
        guard !decision.isAllowed else { return nil }
        return port.http == nil || decision.reason != .policy ? decision : .deny(RefusalAdvice.unknownOrigin)
    }
}

extension PolicySubject {
    /// The subject that represents all clients outside the mesh in policy rules.
    package static let outside: PolicySubject = PolicySubject(WorkloadName.outsideClients)
}
