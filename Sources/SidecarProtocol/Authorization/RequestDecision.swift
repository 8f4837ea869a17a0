// Authorization of HTTP requests, on a connection that `Authorizer` has allowed.

import Identity
import Primitives
import Workloads

/// The requests that one caller may send to one HTTP port.
package struct HTTPRequestPermissions: Hashable, Sendable {
    /// The caller's name, as shown in metrics and errors.
    package let caller: String
    /// The value of `Mesh-Caller`. For a caller in another pool this is its DNS name, which has no slash. Programs test prefixes and
    /// suffixes of the value, and a three-part name could then pass for a local name.
    package let callerHeader: String
    /// The request rules for this caller, or nil if any request is allowed.
    package let rules: [RequestRule]?
    /// The request rules for clients outside the mesh (`outside/clients`). Set only if the caller is a workload that forwards
    /// such a client. A request then has to pass both these rules and `rules`.
    package let outsideRules: [RequestRule]?
    /// The limits that the domain's current policies put on this caller's HTTP requests.
    package let restrictions: [RequestRestriction]

    package init(
        caller: String, rules: [RequestRule]?, outsideRules: [RequestRule]? = nil,
        restrictions: [RequestRestriction] = []
    ) {
        self.caller = caller
        let foreign: PeerName? = PeerName(written: caller).flatMap { $0.isForeign ? $0 : nil }
        callerHeader = foreign.map { MeshDNSNames.dnsName($0, namespace: "") } ?? caller
        self.rules = rules
        self.outsideRules = outsideRules
        self.restrictions = restrictions
    }

    package init(
        for peer: PeerName, isMarkedOutside: Bool = false, at port: ServicePort,
        of configuration: WorkloadConfiguration, restrictions: [RequestRestriction] = []
    ) {
        let way = ConnectionEntryPoint(
            from: peer, to: configuration.workload, isMarkedOutside: isMarkedOutside)
        self.init(
            caller: "\(way.isOutside ? .outsideClients : peer)",
            rules: configuration.requestRules(for: peer, at: port),
            outsideRules: way == .forwarder
                ? configuration.requestRules(for: .outsideClients, at: port) : nil,
            restrictions: restrictions)
    }

    /// Whether the config's `accepts` setting limits which HTTP requests this caller may send.
    package var hasRules: Bool { rules != nil || outsideRules != nil }

    package func authorizeRequest(method: String, target: [UInt8]) -> RequestDecision {
        guard hasRules || !restrictions.isEmpty else { return .allowed(rule: RequestDecision.anyRule) }
        guard let path = RequestPath(target: target) else {
            return hasRules || restrictions.contains(where: \.isEnforced)
                ? .refused(.ambiguousPath)
                : .allowed(rule: RequestDecision.anyRule, objection: .ambiguousPath)
        }
        let outsideRule: RequestRule? = outsideRules?.first { $0.allows(method, path) }
        guard outsideRules == nil || outsideRule != nil else { return .refused(.noOutsideRule) }
        let rule: RequestRule? = rules?.first { $0.allows(method, path) }
        guard rules == nil || rule != nil else { return .refused(.noRule) }
        var objection: RequestRefusalReason?
        for restriction in restrictions {
            guard let refusal = restriction.refusalReason(method: method, path: path) else { continue }
            if restriction.isEnforced { return .refused(refusal) }
            objection = refusal
        }
        return .allowed(
            rule: outsideRule?.description ?? rule?.description ?? RequestDecision.anyRule,
            objection: objection)
    }
}

/// The request rules of one policy that apply to one caller and port.
package struct RequestRestriction: Hashable, Sendable {
    package struct Rule: Hashable, Sendable {
        /// The rule's name, which flow records show as the reason when the rule refuses a request.
        package let name: String
        package let requests: [RequestRule]

        package init(name: String, requests: [RequestRule]) {
            self.name = name
            self.requests = requests
        }
    }

    /// Whether requests that break these rules are refused. False if the policy is in audit mode, which lets such requests pass.
    package let isEnforced: Bool
    package var denied: [Rule]
    /// The allow rule that every request must match. If nil, a request is allowed unless a rule in `denied` matches it.
    package var allowed: Rule?

    package init(isEnforced: Bool, denied: [Rule] = [], allowed: Rule? = nil) {
        self.isEnforced = isEnforced
        self.denied = denied
        self.allowed = allowed
    }

    fileprivate func refusalReason(method: String, path: RequestPath) -> RequestRefusalReason? {
        guard let readings = denied.isEmpty ? [] : path.lenientInterpretations else { return .ambiguousPath }
        let isHidden: Bool = !denied.isEmpty && path.hasAmbiguousSegments
        for rule in denied
        where rule.requests.contains(where: {
            $0.matchesAsDenyRule(
                method: method, pathInterpretations: readings, hasAmbiguousSegments: isHidden)
        }) {
            return .policy(rule.name)
        }
        guard let allowed, !allowed.requests.contains(where: { $0.allows(method, path) }) else { return nil }
        return .policy(allowed.name)
    }
}

extension Authorizer {
    /// Returns which HTTP requests `peer` may send to `port`, according to the configuration and the policies.
    ///
    /// - Parameter isMarkedOutside: whether the peer has declared that it is forwarding this flow for a client outside the mesh.
    package func requestPermissions(
        for peer: PolicySubject, isMarkedOutside: Bool, port: ServicePort, at now: Now
    )
        -> HTTPRequestPermissions
    {
        var restrictions: [RequestRestriction] = []
        if let policy, let standing {
            let way = ConnectionEntryPoint(
                from: peer.workload, to: configuration.workload, isMarkedOutside: isMarkedOutside)
            // If the client came through a port that this workload publishes on the host, policy rules refer to the port on which
            // the program listens, instead of the published port.
            let named: ServicePort =
                way == .ownPort ? configuration.programListeningPort(forDialled: port) : port
            let question: PolicyQuery = extendingQueryToAliasPorts(
                .forInMeshFlow(from: peer, to: standing.subject, port: named))
            // If another workload forwards a client from outside the mesh, also apply the policy's request rules for outside
            // clients. Otherwise a rule about the forwarding workload could override them.
            let entered: [PolicySubject] =
                !way.isOutside || way == .ownPort
                ? [] : [standing.subject] + (way == .forwarder ? [peer] : [])
            let entries: [PolicyQuery] = entered.map {
                extendingQueryToAliasPorts(PolicyQuery(from: .outside, to: $0, port: port))
            }
            let time: WallAndSteadyTime = policy.clockReadings(at: now)
            for each in policy.policies {
                let found: [RequestRestriction?] =
                    [each.httpRequestRestriction(for: question, at: time)]
                    + entries.map { each.httpRequestRestriction(for: $0, at: time, needsRule: false) }
                for case let restriction? in found where !restrictions.contains(restriction) {
                    restrictions.append(restriction)
                }
            }
        }
        return HTTPRequestPermissions(
            for: peer.workload, isMarkedOutside: isMarkedOutside, at: port, of: resolvedConfiguration,
            restrictions: restrictions)
    }

    /// Several ports may lead to the same listening port of the program. Adds those other ports to the policy query, because a
    /// rule that denies one of the ports must deny them all.
    private func extendingQueryToAliasPorts(_ question: PolicyQuery) -> PolicyQuery {
        var result: PolicyQuery = question
        let target: ServicePort = configuration.programListeningPort(forDialled: question.port)
        let aliases: [ServicePort] = ([target] + configuration.targets.keys).filter {
            $0 != question.port && configuration.programListeningPort(forDialled: $0) == target
        }
        for name in [question] + question.beside {
            for alias in aliases {
                var other = PolicyQuery(from: name.from, to: name.to, port: alias)
                other.mayAllow = false
                result.beside.append(other)
            }
        }
        return result
    }
}

package enum RequestDecision: Hashable, Sendable {
    /// The request is allowed. If a policy in audit mode (which isn't enforced) would have refused the request, `objection` is
    /// the reason.
    case allowed(rule: String, objection: RequestRefusalReason? = nil)
    case refused(RequestRefusalReason)

    /// The rule name that is reported for a request that is allowed because its caller has no request rules.
    package static let anyRule: String = "any"
    /// The rule label of a request that no rule allowed.
    package static let noRule: String = "none"
}

package enum RequestRefusalReason: Hashable, Sendable {
    case noRule
    /// Another workload forwarded the request for a client outside the mesh, and none of the rules for such clients
    /// (`outside/clients`) allows the request.
    case noOutsideRule
    case ambiguousPath
    case policy(String)
    /// The mesh itself answered the request with an error, regardless of the access rules. The value is the reason for the error.
    case failure(String)

    private static let failurePrefix: String = "http: "

    /// The refusal's rule name in flow records. These strings are part of the record format.
    package var rule: String {
        switch self {
        case .noRule: "no request rule in accepts"
        case .noOutsideRule: "no request rule for outside/clients in accepts"
        case .ambiguousPath: "ambiguous request path"
        case .policy(let name): name
        case .failure(let reason): Self.failurePrefix + reason
        }
    }

    package init(rule: String) {
        if rule.hasPrefix(Self.failurePrefix) {
            self = .failure(String(rule.dropFirst(Self.failurePrefix.count)))
        } else {
            self = [.noRule, .noOutsideRule, .ambiguousPath].first { $0.rule == rule } ?? .policy(rule)
        }
    }
}

/// The details of a refused HTTP request, for its flow record.
package struct RefusedRequestDetails: Hashable, Sendable {
    package let peer: PeerName
    package let source: Endpoint
    package let port: ServicePort
    /// The method and the printable path.
    package let request: String
    package let refusal: RequestRefusalReason
    /// False if the request passed, because the policy is in audit mode.
    package let isEnforced: Bool

    package init(
        peer: PeerName, source: Endpoint, port: ServicePort, request: String,
        refusal: RequestRefusalReason,
        isEnforced: Bool
    ) {
        self.peer = peer
        self.source = source
        self.port = port
        self.request = request
        self.refusal = refusal
        self.isEnforced = isEnforced
    }
}
