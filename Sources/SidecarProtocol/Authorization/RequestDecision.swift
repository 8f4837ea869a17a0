// Authorization of HTTP requests, on a connection that `Authorizer` has allowed.

import Identity
import Primitives
import Workloads

/// The requests that one caller may send to one HTTP port.
package struct RequestGrant: Hashable, Sendable {
    /// The caller as the program and the metrics see it.
    package let caller: String
    /// Nil for any request.
    package let rules: [RequestRule]?
    /// The rules of each policy in force that restricts this caller.
    package let restrictions: [RequestRestriction]

    package init(caller: String, rules: [RequestRule]?, restrictions: [RequestRestriction] = []) {
        self.caller = caller
        self.rules = rules
        self.restrictions = restrictions
    }

    package init(
        for peer: WorkloadName, at port: ServicePort, of configuration: WorkloadConfiguration,
        restrictions: [RequestRestriction] = []
    ) {
        self.init(
            caller: "\(peer.isOutsideClient(of: configuration.workload) ? .outsideClients : peer)",
            rules: configuration.requestRules(for: peer, at: port), restrictions: restrictions)
    }

    package func decide(_ method: String, _ target: [UInt8]) -> RequestDecision {
        guard rules != nil || !restrictions.isEmpty else { return .allowed(rule: RequestDecision.anyRule) }
        guard let path = RequestPath(target: target) else {
            return rules != nil || restrictions.contains(where: \.isEnforced)
                ? .refused(.ambiguousPath)
                : .allowed(rule: RequestDecision.anyRule, objection: .ambiguousPath)
        }
        let rule: RequestRule? = rules?.first { $0.allows(method, path) }
        guard rules == nil || rule != nil else { return .refused(.noRule) }
        var objection: RequestRefusal?
        for restriction in restrictions {
            guard let refusal = restriction.refusal(of: method, path) else { continue }
            if restriction.isEnforced { return .refused(refusal) }
            objection = refusal
        }
        return .allowed(rule: rule?.description ?? RequestDecision.anyRule, objection: objection)
    }
}

/// The request rules of one policy that apply to one caller and port.
package struct RequestRestriction: Hashable, Sendable {
    package struct Rule: Hashable, Sendable {
        /// The reason for a refusal, as records print it.
        package let name: String
        package let requests: [RequestRule]

        package init(name: String, requests: [RequestRule]) {
            self.name = name
            self.requests = requests
        }
    }

    /// False in audit mode.
    package let isEnforced: Bool
    package var denied: [Rule]
    /// Nil for any request that isn't denied.
    package var allowed: Rule?

    package init(isEnforced: Bool, denied: [Rule] = [], allowed: Rule? = nil) {
        self.isEnforced = isEnforced
        self.denied = denied
        self.allowed = allowed
    }

    fileprivate func refusal(of method: String, _ path: RequestPath) -> RequestRefusal? {
        guard let readings = denied.isEmpty ? [] : path.looseReadings else { return .ambiguousPath }
        for rule in denied where rule.requests.contains(where: { $0.denies(method, looseReadings: readings) })
        { return .policy(rule.name) }
        guard let allowed, !allowed.requests.contains(where: { $0.allows(method, path) }) else { return nil }
        return .policy(allowed.name)
    }
}

extension Authorizer {
    package func grant(for peer: PolicySubject, port: ServicePort, at now: Now) -> RequestGrant {
        var restrictions: [RequestRestriction] = []
        if let policy, let standing {
            // The policy knows a workload's own published port by the program's port.
            let named: ServicePort =
                peer.workload == .outsideClients ? configuration.programPort(of: port) : port
            var question: PolicyQuestion = .flow(from: peer, to: standing.subject, named)
            // A denial must also hold on the other ports that lead to the same port of the program.
            let target: ServicePort = configuration.programPort(of: port)
            let aliases: [ServicePort] = ([target] + configuration.targets.keys).filter {
                $0 != named && configuration.programPort(of: $0) == target
            }
            for name in [question] + question.beside {
                for alias in aliases {
                    var other = PolicyQuestion(from: name.from, to: name.to, port: alias)
                    other.mayAllow = false
                    question.beside.append(other)
                }
            }
            restrictions = policy.policies.compactMap {
                $0.requestRestriction(question, at: policy.time(at: now))
            }
        }
        return RequestGrant(for: peer.workload, at: port, of: configuration, restrictions: restrictions)
    }
}

package enum RequestDecision: Hashable, Sendable {
    /// The objection is the refusal that a policy in audit mode would cause.
    case allowed(rule: String, objection: RequestRefusal? = nil)
    case refused(RequestRefusal)

    /// The rule label of a caller without rules.
    package static let anyRule: String = "any"
    /// The rule label of a request that no rule allowed.
    package static let noRule: String = "none"
}

package enum RequestRefusal: Hashable, Sendable {
    case noRule
    case ambiguousPath
    case policy(String)

    /// The rule's name in records, which makes it part of that format.
    package var rule: String {
        switch self {
        case .noRule: "no request rule in accepts"
        case .ambiguousPath: "ambiguous request path"
        case .policy(let name): name
        }
    }

    package init(rule: String) {
        self = [.noRule, .ambiguousPath].first { $0.rule == rule } ?? .policy(rule)
    }
}

/// The facts for the record of a refused request.
package struct RefusedRequest: Hashable, Sendable {
    package let peer: WorkloadName
    package let source: Endpoint
    package let port: ServicePort
    /// The method and the printable path.
    package let request: String
    package let refusal: RequestRefusal
    /// False if the request passed, because the policy is in audit mode.
    package let isEnforced: Bool

    package init(
        peer: WorkloadName, source: Endpoint, port: ServicePort, request: String, refusal: RequestRefusal,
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
