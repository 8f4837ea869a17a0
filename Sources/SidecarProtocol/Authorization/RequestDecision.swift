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

    package init(caller: String, rules: [RequestRule]?) {
        self.caller = caller
        self.rules = rules
    }

    package init(for peer: WorkloadName, at port: ServicePort, of configuration: WorkloadConfiguration) {
        caller = "\(peer.isOutsideClient(of: configuration.workload) ? .outsideClients : peer)"
        rules = configuration.requestRules(for: peer, at: port)
    }

    package func decide(_ method: String, _ target: [UInt8]) -> RequestDecision {
        guard let rules else { return .allowed(rule: RequestDecision.anyRule) }
        guard let path = RequestPath(target: target) else { return .refused(.ambiguousPath) }
        return rules.first { $0.allows(method, path) }.map { .allowed(rule: $0.description) }
            ?? .refused(.noRule)
    }
}

package enum RequestDecision: Hashable, Sendable {
    case allowed(rule: String)
    case refused(RequestRefusal)

    /// The rule label of a caller without rules.
    package static let anyRule: String = "any"
    /// The rule label of a request that no rule allowed.
    package static let noRule: String = "none"
}

/// The raw values are the rule names in records, so they are part of that format.
package enum RequestRefusal: String, Hashable, Sendable {
    case noRule = "no request rule in accepts"
    case ambiguousPath = "ambiguous request path"
}

/// The facts for the record of a refused request.
package struct RefusedRequest: Hashable, Sendable {
    package let peer: WorkloadName
    package let source: Endpoint
    package let port: ServicePort
    /// The method and the printable path.
    package let request: String
    package let refusal: RequestRefusal

    package init(
        peer: WorkloadName, source: Endpoint, port: ServicePort, request: String, refusal: RequestRefusal
    ) {
        self.peer = peer
        self.source = source
        self.port = port
        self.request = request
        self.refusal = refusal
    }
}
