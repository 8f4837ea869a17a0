// Authorization of flows. The default is to deny: a flow must be allowed at both ends.
//
// Each sidecar decides independently and never relies on the other's decision: the caller's uses `calls`, and the callee's uses
// `serves` and `accepts`. The domain's signed policy can only restrict what the configurations allow. Each end also requires both
// certificates to be valid, and the peer to have reported a matching policy head (version) within the lease. While a newer policy
// propagates between them, each end enforces the newest one that it has.
//
// With a peer of a linked pool, each end enforces its own pool's policy, and the revocations and locks of the peer's pool. Heads aren't
// compared, because an honest peer enforces its own policy, and a hostile peer would state an old head.

import Identity
import Primitives
import Workloads

/// The result of an authorization check, with the deciding rule as it appears in flow records.
package struct Decision: Hashable, Sendable {
    package let isAllowed: Bool
    package let rule: String
    package let reason: CloseReason
    /// If the policy is in audit mode, the rule that would deny this flow if the policy were enforced.
    package var objection: String?

    package static func allow(_ rule: String) -> Decision {
        Decision(isAllowed: true, rule: rule, reason: .finished)
    }

    package static func deny(_ rule: String, _ reason: CloseReason = .policy) -> Decision {
        Decision(isAllowed: false, rule: rule, reason: reason)
    }
}

/// Authorizes a sidecar's connections, using its configuration, its certificate and the policy. Each change to these inputs
/// increments the counter `gate`, which invalidates the permissions granted so far.
package struct Authorizer {
    package let gate: DecisionEpochCounter
    package var configuration: WorkloadConfiguration { rules.configuration }
    /// The configuration in which the local pool's name is replaced by local names. Decisions use this form.
    package var resolvedConfiguration: WorkloadConfiguration { rules.resolved }
    package private(set) var ownPool: PoolName?
    /// The revocations and locks of each linked pool whose workloads are trusted. A workload of any other pool is denied.
    private var poolRestrictions: [PoolName: ActivePolicySet] = [:]
    private var rules: NamedAccessRules
    /// The discovered ports on which the program listens. Used if the configuration doesn't list its ports.
    package private(set) var found: [ServicePort] = []
    /// This sidecar's identity, when its certificate expires, and which policy version the certificate requires. Nil until the
    /// first certificate arrives.
    package private(set) var standing: OwnCertificateInfo?
    /// The signed policy being enforced, or nil until the first one arrives.
    package private(set) var policy: ActivePolicySet?

    package struct OwnCertificateInfo: Hashable {
        package var notAfter: WallTime
        /// The policy version that this sidecar's certificate requires. The sidecar doesn't authorize connections with an older
        /// version.
        package var head: PolicyEpochAndHash
        @Boxed package var subject: PolicySubject
        /// The trust domain's ID, from which the initial policy head is derived before any policy exists.
        package var domain: TrustDomainID

        package init(
            notAfter: WallTime, head: PolicyEpochAndHash, subject: PolicySubject, domain: TrustDomainID
        ) {
            self.notAfter = notAfter
            self.head = head
            self.subject = subject
            self.domain = domain
        }
    }

    /// The peer at the other end of a flow, as authenticated by its session.
    package struct Peer: Hashable {
        @Boxed package var subject: PolicySubject
        /// The expiry of the peer's certificate, including the allowed clock skew.
        package var notAfter: WallTime
        /// The policy head (version) that the peer last reported, and the time of that report.
        package var head: PolicyEpochAndHash?
        package var statedAt: MonotonicTime
        /// Whether the peer has ever reported the same policy version (head) as this sidecar.
        package var hasAgreed: Bool
        /// The time at which the session's lease expires. The lease lasts one lease period from the peer's last report of a
        /// matching policy version (head), or from the session's start if there was no such report.
        package var leaseEnd: MonotonicTime

        package init(
            subject: PolicySubject, notAfter: WallTime, head: PolicyEpochAndHash? = nil,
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

        package var workload: PeerName { subject.workload }
    }

    package init(configuration: WorkloadConfiguration, gate: DecisionEpochCounter) {
        self.gate = gate
        rules = NamedAccessRules(configuration, inPool: nil)
    }

    package mutating func setConfiguration(_ configuration: WorkloadConfiguration) {
        rules = NamedAccessRules(configuration, inPool: ownPool)
        gate.advanceEpoch()
    }

    package mutating func setOwnPool(_ pool: PoolName?) {
        ownPool = pool
        setConfiguration(configuration)
    }

    /// Sets the revocations and locks of a linked pool. With nil, all of that pool's workloads are denied.
    package mutating func setRestrictions(_ restrictions: ActivePolicySet?, of pool: PoolName) {
        poolRestrictions[pool] = restrictions
        gate.advanceEpoch()
    }

    /// Returns when a decision can next change merely because time passes, or nil if none can.
    package func nextVerdictChangeTime(after now: Now) -> MonotonicTime? {
        (Array(poolRestrictions.values) + (policy.map { [$0] } ?? [])).compactMap {
            $0.nextVerdictChangeTime(after: now)
        }.min()
    }

    package mutating func setDiscoveredPorts(_ found: [ServicePort]) {
        self.found = found
        gate.advanceEpoch()
    }

    package var servedPorts: [ServicePort] { rules.serves ?? found }

    // Each flow needs these parts of the configuration. Reading them through `configuration` would copy all of its fields.
    package var workload: WorkloadName { rules.configuration.workload }
    package func isHTTP(_ port: ServicePort) -> Bool { rules.configuration.isHTTP(port) }
    package func programListeningPort(forDialled port: ServicePort) -> ServicePort {
        rules.configuration.programListeningPort(forDialled: port)
    }

    package mutating func setOwnCertificateState(_ standing: OwnCertificateInfo) {
        guard standing != self.standing else { return }
        self.standing = standing
        gate.advanceEpoch()
    }

    package mutating func setPolicy(_ policy: ActivePolicySet) {
        self.policy = policy
        gate.advanceEpoch()
    }

    /// Extends the time until which the policy counts as fresh, after a signed policy heartbeat arrives. The counter `gate` isn't
    /// incremented, because an extension invalidates no permission that was already granted.
    package mutating func extendPolicyFreshness(until end: MonotonicTime?) { policy?.freshUntil = end }

    /// Invalidates the permissions of all connections by incrementing the counter `gate`. Call this after a change that the
    /// authorizer doesn't track, such as a peer's decision about a port, or the expiry of a certificate.
    package func invalidateAllFlowPermits() { gate.advanceEpoch() }

    /// The policy versions (heads) that this sidecar reports to its peers. A peer's version must match one of them. The list has
    /// several entries if several policies are in force together.
    package var policyHeads: [PolicyEpochAndHash] {
        if let policy { return policy.policies.map(\.head) }
        return standing.map { [.initial(of: $0.domain)] } ?? []
    }

    /// The first of `policyHeads`.
    package var policyHead: PolicyEpochAndHash? {
        if let policy { return policy.policies.first?.head }
        return standing.map { .initial(of: $0.domain) }
    }

    /// Whether this sidecar is still waiting for the policy version that its certificate requires.
    package var lacksRequiredPolicy: Bool {
        guard let standing else { return false }
        guard policy != nil else { return standing.head.epoch > 0 }
        guard let held = policyHead else { return false }
        if standing.head.epoch == held.epoch { return held.epoch > 0 && !policyHeads.contains(standing.head) }
        return standing.head.epoch > held.epoch
    }
}

/// A config, and the parts of it that each flow is checked against. Each rule is paired with its name as it appears in flow
/// records. This is an immutable class so that the config can be read in place.
private final class NamedAccessRules {
    let configuration: WorkloadConfiguration
    let resolved: WorkloadConfiguration
    let calls: [(WorkloadConfiguration.OutboundAccessRule, name: String)]
    let accepts: [(WorkloadConfiguration.InboundAccessRule, name: String)]
    /// The configured served ports, or nil if they are discovered from the program's listening sockets.
    let serves: [ServicePort]?

    init(_ configuration: WorkloadConfiguration, inPool pool: PoolName?) {
        self.configuration = configuration
        resolved =
            pool.map(configuration.namedPools.contains) == true
            ? configuration.resolved(inPool: pool) : configuration
        calls = resolved.calls.enumerated().map { ($1, "calls[\($0)] \($1.spelling)") }
        accepts = resolved.accepts.enumerated().map { ($1, "accepts[\($0)] \($1.from)") }
        serves = resolved.servesDetectedPorts ? nil : resolved.listedServedPorts
    }
}

// MARK: - Decisions

extension Authorizer {
    /// Decides, at the caller, whether this workload may open a flow to `port` of `peer`.
    package func authorizeOutboundFlow(
        to peer: Peer, port: ServicePort, isInspected: Bool? = nil, at now: Now
    ) -> Decision {
        let named = authorizeOutboundByConfig(to: peer.workload, port: port.port)
        guard named.isAllowed, let standing else { return named.isAllowed ? .withoutCertificate : named }
        if let refusal = denialByPool(of: peer.subject, at: now)
            ?? denialIfSessionIsInvalid(with: peer, at: now)
        {
            return refusal
        }
        return restrictByPolicy(
            .forInMeshFlow(from: standing.subject, to: peer.subject, port: port, isInspected: isInspected),
            configDecision: named,
            at: now)
    }

    /// Decides, at the callee, whether `peer` may open a flow to `port` of this workload.
    package func authorizeInboundFlow(from peer: Peer, port: ServicePort, at now: Now) -> Decision {
        let served = authorizeInboundByConfigAndPolicy(from: peer, port: port, at: now)
        guard served.isAllowed else { return served }
        return denialIfSessionIsInvalid(with: peer, at: now) ?? served
    }

    /// Decides from the configuration and the policy whether `peer` may use `port`. Unlike `authorizeInboundFlow`, ignores certificate
    /// expiry and the session's lease. The peer's sidecar tracks both of those itself.
    package func authorizeInboundByConfigAndPolicy(from peer: Peer, port: ServicePort, at now: Now)
        -> Decision
    {
        let named = authorizeInboundByConfig(from: peer.workload, port: port)
        guard named.isAllowed, let standing else { return named.isAllowed ? .withoutCertificate : named }
        if let refusal = denialByPool(of: peer.subject, at: now) { return refusal }
        return restrictByPolicy(
            .forInMeshFlow(
                from: peer.subject, to: standing.subject, port: port, isInspected: isHTTP(port)),
            configDecision: named, at: now)
    }

    /// Decides whether `calls` lists the target workload and port, without considering the policy.
    package func authorizeOutboundByConfig(to target: PeerName, port: UInt16) -> Decision {
        for (call, name) in rules.calls
        where call.target == target && (call.port == nil || call.port == port) {
            return .allow(name)
        }
        return .deny("no rule in calls")
    }

    /// Decides from the config alone, normally `serves` and `accepts`, whether `caller` may use `port`. An unnamed workload
    /// serves no callers.
    package func authorizeInboundByConfig(from caller: PeerName, port: ServicePort) -> Decision {
        guard rules.configuration.isNamed else { return .deny("workload has no name") }
        guard
            servedPorts.contains(port)
                || caller == .gateway && rules.configuration.gatewayPorts.contains(port)
        else {
            return .deny("not in serves")
        }
        for (accept, name) in rules.accepts
        where rules.configuration.isCallerAllowed(caller, on: port, by: accept) {
            return .allow(name)
        }
        return caller == workload ? .allow("its own identity") : .deny("no rule in accepts")
    }

    /// Returns a denial if the peer's pool isn't trusted, or has revoked or locked the peer. Returns nil for a local peer.
    private func denialByPool(of peer: PolicySubject, at now: Now) -> Decision? {
        guard let pool = peer.workload.pool else { return nil }
        guard let restrictions = poolRestrictions[pool] else {
            return .deny(RefusalAdvice.poolNotLinked, .untrusted)
        }
        return restrictions.verdictBlockingAllTraffic(of: [peer.inOwnPool], at: now).map {
            .deny("\(RefusalAdvice.poolPrefix)\(pool) \($0.rule ?? "policy")", $0.reason)
        }
    }

    /// Applies the policy, which can only restrict what a configuration allows.
    func restrictByPolicy(
        _ question: @autoclosure () -> PolicyQuery, configDecision named: Decision, at now: Now
    ) -> Decision {
        if lacksRequiredPolicy { return .deny("policy \(standing?.head.epoch ?? 0) hasn't come yet") }
        guard let policy else { return named }
        let (verdict, audited) = policy.strictestVerdict(for: question(), at: now)
        guard verdict.isAllowed else { return .deny(verdict.rule ?? "policy", verdict.reason) }
        var rule = named.rule
        if let allowing = verdict.rule { rule += ", \(allowing)" }
        if let would = audited?.rule { rule += " (audit: \(would))" }
        var decision = Decision.allow(rule)
        decision.objection = audited?.rule
        return decision
    }

    /// Returns a denial if this sidecar may not replicate its state store with `peer`, and otherwise nil. The policy's rules
    /// apply only to programs' connections. Replication is denied, for example, if an identity is revoked or temporarily blocked,
    /// or if the signed policy heartbeats have stopped.
    package func policyDenialOfReplication(with peer: Peer, at now: Now) -> Decision? {
        guard let standing else { return .withoutCertificate }
        if lacksRequiredPolicy { return .deny("policy \(standing.head.epoch) hasn't come yet") }
        guard let verdict = policy?.verdictBlockingAllTraffic(of: [standing.subject, peer.subject], at: now)
        else {
            return nil
        }
        return .deny(verdict.rule ?? "policy", verdict.reason)
    }

    /// Checks the session with `peer`. Returns a denial if a certificate is missing or has expired, if the two sidecars haven't
    /// agreed on a policy version, or if the session's lease has expired. Otherwise returns nil.
    package func denialIfSessionIsInvalid(with peer: Peer, at now: Now) -> Decision? {
        guard let standing else { return .withoutCertificate }
        guard now.wall < standing.notAfter else { return .deny("own certificate has ended", .expiry) }
        guard now.wall < peer.notAfter else { return .deny("peer's certificate has ended", .expiry) }
        guard peer.head != nil else { return .deny("peer hasn't stated its policy head", .lease) }
        guard peer.hasAgreed else { return .deny("policy heads differ", .lease) }
        guard now.monotonic < peer.leaseEnd else { return .deny("lease has ended", .lease) }
        return nil
    }

    /// Whether an enforced policy revokes this certificate, so that nobody may have a session with it.
    package func isRevoked(_ subject: PolicySubject) -> Bool {
        guard let pool = subject.workload.pool else {
            return policy?.isCertificateOrIssuerRevoked(of: subject) ?? false
        }
        return poolRestrictions[pool]?.isCertificateOrIssuerRevoked(of: subject.inOwnPool) ?? true
    }

    package var isOwnCertificateRevoked: Bool { standing.map { isRevoked($0.subject) } ?? false }
}

extension PolicySubject {
    /// The subject as its own pool's policy names it.
    fileprivate var inOwnPool: PolicySubject {
        var subject: PolicySubject = self
        subject.workload = PeerName(workload.nameInPool)
        return subject
    }
}

extension Decision {
    fileprivate static let withoutCertificate = Decision.deny("no certificate of one's own yet", .expiry)
}
