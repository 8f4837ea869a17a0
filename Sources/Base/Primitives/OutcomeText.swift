/// The result of a command for one workload or volume.
///
/// Scripts may compare the member `outcome` of a command's JSON output, so that member keeps its released wording.
package struct OutcomeText: Hashable, Sendable, ExpressibleByStringInterpolation {
    /// The wording for people.
    package let text: String
    /// The wording of the JSON member `outcome`.
    package let json: String

    package init(_ text: String, json: String? = nil) {
        self.text = text
        self.json = json ?? text
    }

    package init(stringLiteral text: String) { self.init(text, json: nil) }

    package static let removed: OutcomeText = OutcomeText("removed", json: "is removed")

    /// The outcome of changing the config keys `keys` of a running workload.
    package static func updatedInPlace(_ keys: [String]) -> OutcomeText {
        let list: String = keys.joined(separator: ", ")
        return OutcomeText("updated \(list) without a restart", json: "took over \(list)")
    }

    /// Appends a second outcome, as in "restarted, running".
    package func followed(by next: OutcomeText) -> OutcomeText {
        OutcomeText("\(text), \(next.text)", json: "\(json), and \(next.json)")
    }
}
