// The rules for outside clients: a value that the sidecar's port proxy decides by on a thread of its own, for each
// connection and again whenever it changes.

import Identity
import Primitives
import Workloads

package struct PortProxyRules: Hashable, Sendable {
    /// A line of `publish`, with the current decision that applies to all clients.
    package struct Entry: Hashable, Sendable {
        package var publication: Publication
        package var decision: Decision
        /// Where the port leads, if not to this workload.
        package var way: PortTarget?

        package init(publication: Publication, decision: Decision, way: PortTarget? = nil) {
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

    /// Where clients go on from a port of this workload, if they are for another one.
    package func way(of port: ServicePort) -> PortTarget? {
        entries.lazy.filter { $0.publication.callee == nil }.compactMap(\.way).first { $0.port == port }
    }

    /// Whether a client may use a line that leads to a callee, now that the lines may have changed.
    package func decision(_ line: Publication, client: IPAddress) -> Decision {
        let index = entries.firstIndex {
            $0.publication.hasSocket(of: line) && $0.publication.callee == line.callee
                && $0.publication.target == line.target
        }
        return index.map { decision($0, client: client) } ?? .unpublished
    }

    /// Whether a client may come in by the line that a socket was opened for.
    package func decision(_ index: Int, client: IPAddress) -> Decision {
        let entry = entries[index]
        guard entry.decision.isAllowed, !entry.publication.from.isEmpty else { return entry.decision }
        guard entry.publication.from.contains(where: { $0.contains(client) }) else {
            return .deny("not in from of publish[\(index)] \(entry.publication.spelling)")
        }
        return entry.decision
    }
}

extension Decision {
    /// The decision for clients of a port that a reload has taken away.
    package static let unpublished = Decision.deny("published no more")
}

/// The port proxy's report on an outside client.
package struct PortProxyReport: Hashable, Sendable {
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
    /// The workload whose port it is; nil for this one.
    package var callee: WorkloadName?

    package init(
        _ event: Event, client: Endpoint, port: ServicePort, rule: String, sent: UInt64 = 0,
        received: UInt64 = 0, milliseconds: UInt64 = 0, callee: WorkloadName? = nil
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

extension PolicyQuestion {
    /// The question about a flow inside the mesh. A flow from a gateway, from the server of sites, or from the callee's own port proxy, comes from outside,
    /// too.
    package static func flow(
        from: PolicySubject, to: PolicySubject, _ port: ServicePort, isInspected: Bool? = nil
    ) -> PolicyQuestion {
        var question = PolicyQuestion(from: from, to: to, port: port)
        question.isInspected = isInspected
        guard from.workload.isOfMesh else { return question }
        let outside: PolicySubject = .outside
        if from.workload == .sites {
            // A rule that lets outside clients at a workload's published ports has never opened its sites.
            var clients = PolicyQuestion(from: outside, to: to, port: port)
            clients.mayAllow = false
            question.beside = [clients]
            return question
        }
        let portRelay = to.workload.portRelay
        let others =
            from.workload == .gateway
            ? [outside, PolicySubject(portRelay)] : from.workload == portRelay ? [outside] : []
        question.beside = others.map { PolicyQuestion(from: $0, to: to, port: port) }
        return question
    }

    /// The question about clients from outside, at a line of `publish`: whom they are for, and which workload lets them in.
    package static func entry(
        _ publication: Publication, of configuration: WorkloadConfiguration, _ own: PolicySubject
    ) -> PolicyQuestion? {
        guard !configuration.hasOwnClients(at: publication) else { return nil }
        let outside: PolicySubject = .outside
        let port = ServicePort(publication.target, publication.port.protocol)
        var entry = PolicyQuestion(from: outside, to: own, port: port)
        entry.isInspected = port.protocol == .tcp && configuration.httpPort(leadingTo: port.port) != nil
        guard let way = configuration.way(of: publication) else { return entry }
        var question = PolicyQuestion(
            from: outside, to: PolicySubject(way.callee), port: ServicePort(way.target, port.protocol))
        // Rules that name a port proxy hold for the gateway that has taken its place.
        let portRelay = PolicyQuestion(from: outside, to: PolicySubject(way.callee.portRelay), port: port)
        question.beside = [own.workload == .gateway ? portRelay : entry]
        return question
    }
}

extension Authorizer {
    /// Whether clients from outside may come in by a line of `publish`. A policy knows them as `outside/clients`, and is
    /// asked about the workload that they are for, and about the one that lets them in.
    package func mayEnter(_ publication: Publication, _ index: Int, at now: Now) -> Decision {
        guard let standing else { return .deny("no certificate of one's own yet", .expiry) }
        guard now.wall < standing.notAfter else { return .deny("own certificate has ended", .expiry) }
        let relayed = publication.callee == nil ? configuration.way(of: publication) : nil
        let callee = relayed.map { " for \($0.callee):\($0.target)" } ?? ""
        let named = Decision.allow("publish[\(index)] \(publication.spelling)\(callee)")
        guard let question = PolicyQuestion.entry(publication, of: configuration, standing.subject) else {
            return named
        }
        return decide(question, onTopOf: named, at: now)
    }

    /// The policy's refusal, if any, to forward an outside client to an instance that has stated this about its port. The
    /// policy's request rules for outside clients hold only if that instance inspects requests, and knows their origin.
    package func refusal(toForward line: Publication, to port: Verdicts.Port, at now: Now) -> Decision? {
        guard policy != nil, port.http == nil || !port.knowsOrigins, let standing,
            var question = PolicyQuestion.entry(line, of: configuration, standing.subject)
        else { return nil }
        question.isInspected = false
        let decision: Decision = decide(question, onTopOf: .allow(""), at: now)
        guard !decision.isAllowed else { return nil }
        return port.http == nil || decision.reason != .policy ? decision : .deny(Remedy.unknownOrigin)
    }
}

extension PolicySubject {
    /// Everybody outside the mesh, as the rules of a policy name them.
    package static let outside: PolicySubject = PolicySubject(.outsideClients)
}
