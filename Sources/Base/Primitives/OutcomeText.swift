/// The result of a command for one workload or volume, worded once for people and once for JSON output.
///
/// The JSON wording must stay as it was released, because scripts may compare the output's `outcome` member.
package struct OutcomeText: Hashable, Sendable, ExpressibleByStringInterpolation {
    /// The wording in human-readable output.
    package let text: String
    /// The wording of the JSON member `outcome`.
    package let json: String

    package init(_ text: String, json: String? = nil) {
        self.text = text
        self.json = json ?? text
    }

    package init(stringLiteral text: String) { self.init(text, json: nil) }

    package static let running: OutcomeText = OutcomeText("running", json: "runs")
    package static let removed: OutcomeText = OutcomeText("removed", json: "is removed")

    /// The outcome of changing the config keys `keys` of a running workload.
    package static func updatedWithoutRestart(keys: [String]) -> OutcomeText {
        let list: String = keys.joined(separator: ", ")
        return OutcomeText("updated \(list) without a restart", json: "took over \(list)")
    }

    /// Appends a second outcome, as in "restarted, running".
    package func followed(by next: OutcomeText) -> OutcomeText {
        OutcomeText("\(text), \(next.text)", json: "\(json), and \(next.json)")
    }
}
