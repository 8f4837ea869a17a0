/// A line of `mesh check`'s output.
package struct CheckFinding: Equatable {
    package enum Severity: String {
        case ok
        /// A warning: something is degraded, or doesn't work for all users.
        case note
        /// An error: something doesn't work, or wouldn't when it is needed.
        case bad
    }

    package let subject: String
    package let state: Severity
    package let text: String
    /// The remedy; empty if none is needed.
    package let fix: String

    package init(subject: String, state: Severity, text: String, fix: String) {
        self.subject = subject
        self.state = state
        self.text = text
        self.fix = fix
    }

    package static func ok(_ subject: String, _ text: String) -> CheckFinding {
        CheckFinding(subject: subject, state: .ok, text: text, fix: "")
    }

    package static func note(_ subject: String, _ text: String, fix: String) -> CheckFinding {
        CheckFinding(subject: subject, state: .note, text: text, fix: fix)
    }

    package static func error(_ subject: String, _ text: String, fix: String) -> CheckFinding {
        CheckFinding(subject: subject, state: .bad, text: text, fix: fix)
    }

    package var json: JSON {
        .object([
            "subject": .text(subject), "state": .text(state.rawValue), "text": .text(text), "fix": .text(fix),
        ])
    }
}
