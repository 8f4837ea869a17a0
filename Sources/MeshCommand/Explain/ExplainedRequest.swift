import HostSupport
import Identity
import SidecarProtocol
import Workloads

/// The value of `mesh explain --request`.
struct ExplainedRequest: CustomStringConvertible {
    private let method: String
    private let target: String

    init(parsing text: String) throws(CommandError) {
        let words: [Substring] = text.split(whereSeparator: \.isWhitespace)
        guard words.count == 2, RequestRule.methods.contains(words[0].uppercased()), words[1].contains("/")
        else {
            throw CommandError(
                "--request \"\(text)\" is not a supported method followed by a path",
                fix: "write --request 'GET /items/7'")
        }
        method = words[0].uppercased()
        target = String(words[1])
    }

    var description: String { "\(method) \(target)" }

    func decision(by grant: RequestGrant) -> Decision {
        switch grant.decide(method, Array(target.utf8)) {
        case .allowed(let rule):
            .allow(
                grant.rules == nil ? "default: this caller has no request rules" : "the request rule \(rule)")
        case .refused(let refusal): .deny(refusal.rawValue)
        }
    }
}
