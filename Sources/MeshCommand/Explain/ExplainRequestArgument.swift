import HostSupport
import Identity
import SidecarProtocol
import Workloads

/// The value of `mesh explain --request`.
struct ExplainRequestArgument: CustomStringConvertible {
    private let method: String
    private let target: String

    init(parsing text: String) throws(CommandError) {
        let words: [Substring] = text.split(whereSeparator: \.isWhitespace)
        guard words.count == 2, RequestMethod.isValid(words[0].uppercased()), words[1].contains("/")
        else {
            throw CommandError(
                "--request \"\(text)\" is not a supported method followed by a path",
                fix: "write --request 'GET /items/7'")
        }
        method = words[0].uppercased()
        target = String(words[1])
    }

    var description: String { "\(method) \(target)" }

    func authorizationDecision(under grant: HTTPRequestPermissions) -> Decision {
        switch grant.authorizeRequest(method: method, target: Array(target.utf8)) {
        case .allowed(let rule, let objection):
            .allow(
                (grant.hasRules
                    ? "the request rule \(rule)"
                    : grant.restrictions.isEmpty
                        ? "default: this caller has no request rules" : "the policy's request rules")
                    + (objection.map { " (audit: \($0.rule))" } ?? ""))
        case .refused(let refusal): .deny(refusal.rule)
        }
    }
}

extension HTTPRequestPermissions {
    /// Descriptions of the rules that limit which HTTP requests the caller may make, one per list of rules.
    var notes: [String] {
        func rulesText(_ rules: [RequestRule]) -> String { rules.map(\.description).joined(separator: ", ") }
        var notes: [String] = [outsideRules, rules].compactMap {
            $0.map { "only these requests are allowed: \(rulesText($0))" }
        }
        for restriction in restrictions where restriction.isEnforced {
            if let allowed = restriction.allowed {
                notes.append("the policy allows only these requests: \(rulesText(allowed.requests))")
            }
            notes += restriction.denied.map { "\($0.name) denies these requests: \(rulesText($0.requests))" }
        }
        return notes
    }
}
