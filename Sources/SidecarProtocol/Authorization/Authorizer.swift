// Authorization of flows. Default deny: a flow needs a rule that allows it, at both ends.
//
// Both sidecars decide for themselves and never on the other's word: the caller's by `calls`, the
// callee's by `serves` and `accepts`. The domain's signed policy then takes away, and nothing gives what
// the configurations don't. Each end also needs its own certificate to be valid and its peer's to be, and
// a peer that has stated an equal policy head within the lease. While a newer policy is on its way from
// one to the other, each goes on by the newest that it has.

import Identity
import Primitives
import Workloads

/// The answer to one question, with the rule that decided it as records print it.
package struct Decision: Hashable, Sendable {
    package let isAllowed: Bool
    package let rule: String
    package let reason: CloseReason
    /// The rule by which a policy in audit mode would deny the flow.
    package var objection: String?

    package static func allow(_ rule: String) -> Decision {
        Decision(isAllowed: true, rule: rule, reason: .finished)
    }

    package static func deny(_ rule: String, _ reason: CloseReason = .policy) -> Decision {
        Decision(isAllowed: false, rule: rule, reason: reason)
    }
}

/// Decides a sidecar's flows by its configuration, certificate and policy. Every change raises the gate's epoch.
package struct Authorizer {
    package let gate: DecisionGate
    @Boxed package private(set) var configuration: WorkloadConfiguration
    private var rules: ConfiguredRules
    /// Where the program listens, for a configuration that doesn't say.
    package private(set) var found: [ServicePort] = []
    /// This sidecar's own end of validity and policy head; nil before its first certificate.
    package private(set) var standing: Standing?
    /// Nil before the first signed policy.
    package private(set) var policy: PolicyInForce?

    package struct Standing: Hashable {
        package var notAfter: WallTime
        /// The newest policy that our certificate names; no older one is used for decisions.
        package var head: PolicyHead
        @Boxed package var subject: PolicySubject
        /// The domain's id, which serves as the head before any policy.
        package var domain: TrustDomainID

        package init(notAfter: WallTime, head: PolicyHead, subject: PolicySubject, domain: TrustDomainID) {
            self.notAfter = notAfter
            self.head = head
            self.subject = subject
            self.domain = domain
        }
    }

    /// The other end of a flow, as its session proves it.
    package struct Peer: Hashable {
        @Boxed package var subject: PolicySubject
        /// The end of its certificate, the allowed skew included.
        package var notAfter: WallTime
        /// The head that it last stated, and when.
        package var head: PolicyHead?
        package var statedAt: MonotonicTime
        /// Whether the peer has ever stated a head equal to ours.
        package var hasAgreed: Bool
        /// A lease after the peer last stated an equal head; until then, a lease after the session began.
        package var leaseEnd: MonotonicTime

        package init(
            subject: PolicySubject, notAfter: WallTime, head: PolicyHead? = nil,
            statedAt: MonotonicTime = MonotonicTime(nanoseconds: 0), hasAgreed: Bool = false,
            leaseEnd: MonotonicTime
        ) {
            self.subject = subject
            self.notAfter = notAfter
            self.head = head
            self.statedAt = statedAt
            self.hasAgreed = hasAgreed
            self.leaseEnd = leaseEnd
        }

        package var workload: WorkloadName { subject.workload }
    }

    package init(configuration: WorkloadConfiguration, gate: DecisionGate) {
        self.configuration = configuration
        self.gate = gate
        rules = ConfiguredRules(configuration)
    }

    package mutating func adopt(_ configuration: WorkloadConfiguration) {
        self.configuration = configuration
        rules = ConfiguredRules(configuration)
        gate.raise()
    }

    package mutating func adopt(found: [ServicePort]) {
        self.found = found
        gate.raise()
    }

    package var serves: [ServicePort] { rules.serves ?? found }

    package mutating func adopt(_ standing: Standing) {
        guard standing != self.standing else { return }
        self.standing = standing
        gate.raise()
    }

    package mutating func adopt(_ policy: PolicyInForce) {
        self.policy = policy
        gate.raise()
    }

    /// A beacon came. Nothing that was denied is allowed by an old epoch, so none is raised.
    package mutating func prolong(until end: MonotonicTime?) { policy?.freshUntil = end }

    /// Something else that a decision rests on has changed: a peer's verdict, a certificate's end.
    package func raise() { gate.raise() }

    /// The policy heads that this sidecar states, and that a peer must state: one, or two policies of one epoch.
    package var heads: [PolicyHead] {
        if let policy { return policy.policies.map(\.head) }
        return standing.map { [.initial(of: $0.domain)] } ?? []
    }

    /// Whether our certificate names a policy that hasn't arrived.
    package var isBehind: Bool {
        guard let standing else { return false }
        guard policy != nil else { return standing.head.epoch > 0 }
        guard let held = heads.first else { return false }
        if standing.head.epoch == held.epoch { return held.epoch > 0 && !heads.contains(standing.head) }
        return standing.head.epoch > held.epoch
    }
}

/// The parts of a config that each flow is checked against, with the rules' names as records print them.
private struct ConfiguredRules {
    let calls: [(WorkloadConfiguration.Call, name: String)]
    let accepts: [(WorkloadConfiguration.Accept, name: String)]
    /// Nil where the program's listeners decide.
    let serves: [ServicePort]?

    init(_ configuration: WorkloadConfiguration) {
        calls = configuration.calls.enumerated().map { ($1, "calls[\($0)] \($1.spelling)") }
        accepts = configuration.accepts.enumerated().map { ($1, "accepts[\($0)] \($1.from)") }
        serves = configuration.servesWhatListens ? nil : configuration.servesNamed
    }
}

// MARK: - Decisions

extension Authorizer {
    /// The caller's decision: may the own workload open a flow to `port` of `peer`?
    package func mayCall(_ peer: Peer, port: ServicePort, isInspected: Bool? = nil, at now: Now) -> Decision {
        let named = mayName(peer.workload, port: port.port)
        guard named.isAllowed, let standing else { return named.isAllowed ? .withoutCertificate : named }
        if let refusal = refusal(of: peer, at: now) { return refusal }
        return decide(
            .flow(from: standing.subject, to: peer.subject, port, isInspected: isInspected), onTopOf: named,
            at: now)
    }

    /// The callee's decision: may `peer` open a flow to `port` of the own workload?
    package func mayAccept(_ peer: Peer, port: ServicePort, at now: Now) -> Decision {
        let served = mayServe(peer, port: port, at: now)
        guard served.isAllowed else { return served }
        return refusal(of: peer, at: now) ?? served
    }

    /// Decides by configuration and policy, for the verdicts; their reader keeps its own leases.
    package func mayServe(_ peer: Peer, port: ServicePort, at now: Now) -> Decision {
        let named = mayServe(peer.workload, port: port)
        guard named.isAllowed, let standing else { return named.isAllowed ? .withoutCertificate : named }
        return decide(
            .flow(from: peer.subject, to: standing.subject, port, isInspected: configuration.isHTTP(port)),
            onTopOf: named, at: now)
    }

    /// Decides by `calls` alone, which name a workload and perhaps a port.
    package func mayName(_ target: WorkloadName, port: UInt16) -> Decision {
        for (call, name) in rules.calls
        where call.target == target && (call.port == nil || call.port == port) {
            return .allow(name)
        }
        return .deny("no rule in calls")
    }

    /// Decides by `serves` and `accepts` alone. A workload without a name of its own serves nobody.
    package func mayServe(_ caller: WorkloadName, port: ServicePort) -> Decision {
        guard configuration.isNamed else { return .deny("workload has no name") }
        guard serves.contains(port) || caller == .gateway && configuration.gatewayPorts.contains(port) else {
            return .deny("not in serves")
        }
        for (accept, name) in rules.accepts
        where configuration.admits(caller, to: port, by: accept) {
            return .allow(name)
        }
        return caller == configuration.workload ? .allow("its own identity") : .deny("no rule in accepts")
    }

    /// Applies the policy, which can only restrict what a configuration allows.
    func decide(
        _ question: @autoclosure () -> PolicyQuestion, onTopOf named: Decision, at now: Now
    ) -> Decision {
        if isBehind { return .deny("policy \(standing?.head.epoch ?? 0) hasn't come yet") }
        guard let policy else { return named }
        let (verdict, audited) = policy.verdict(question(), at: now)
        guard verdict.isAllowed else { return .deny(verdict.rule ?? "policy", verdict.reason) }
        var rule = named.rule
        if let allowing = verdict.rule { rule += ", \(allowing)" }
        if let would = audited?.rule { rule += " (audit: \(would))" }
        var decision = Decision.allow(rule)
        decision.objection = audited?.rule
        return decision
    }

    /// The policy's refusal, if any, of replication between the instances of one workload: rules are about flows, but
    /// revocations, locks and missing beacons stop it.
    package func refusalOfState(from peer: Peer, at now: Now) -> Decision? {
        guard let standing else { return .withoutCertificate }
        if isBehind { return .deny("policy \(standing.head.epoch) hasn't come yet") }
        guard let verdict = policy?.refusal(of: [standing.subject, peer.subject], at: now) else { return nil }
        return .deny(verdict.rule ?? "policy", verdict.reason)
    }

    /// Nil where identity, policy head and lease of both ends stand.
    package func refusal(of peer: Peer, at now: Now) -> Decision? {
        guard let standing else { return .withoutCertificate }
        guard now.wall < standing.notAfter else { return .deny("own certificate has ended", .expiry) }
        guard now.wall < peer.notAfter else { return .deny("peer's certificate has ended", .expiry) }
        guard peer.head != nil else { return .deny("peer hasn't stated its policy head", .lease) }
        guard peer.hasAgreed else { return .deny("policy heads differ", .lease) }
        guard now.monotonic < peer.leaseEnd else { return .deny("lease has ended", .lease) }
        return nil
    }

    /// Whether the policy revokes this certificate, so that nobody may have a session with it.
    package func isRevoked(_ subject: PolicySubject) -> Bool { policy?.isRevoked(subject) ?? false }

    package var isOwnRevoked: Bool { standing.map { isRevoked($0.subject) } ?? false }
}

extension Decision {
    fileprivate static let withoutCertificate = Decision.deny("no certificate of one's own yet", .expiry)
}
