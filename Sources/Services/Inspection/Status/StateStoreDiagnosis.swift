// A problem with a workload's strongly consistent state store, as reported by the workload's sidecar. Shown by `mesh status`,
// `check` and `why`.

import HostClient
import HostSupport

package struct StateStoreDiagnosis {
    /// Whether the problem stops the state store from answering commands.
    package let stops: Bool
    package let text: String
    package let fix: String
}

extension Instance {
    package var stateStoreProblem: StateStoreDiagnosis? {
        let told = report["state_trouble"]
        guard let text = told["text"].text else { return nil }
        return StateStoreDiagnosis(stops: told["stops"].bool == true, text: text, fix: told["fix"].text ?? "")
    }

    /// Whether both the instance's sidecar and its state store are ready.
    package var isReady: Bool { report["ready"].bool == true && stateStoreProblem?.stops != true }

    /// The state store's problem and its fix, formatted as two lines like an error message. Empty if there is no problem.
    var stateProblemText: String {
        guard let stateStoreProblem else { return "" }
        let lines = ["\(workload) (\(label)): \(stateStoreProblem.text)", "    \(stateStoreProblem.fix)"]
        return lines.map { Table.sanitized($0) + "\n" }.joined()
    }

    var stateProblemJSON: JSON? {
        stateStoreProblem.map {
            .object([
                "workload": .text(workload), "instance": .text(id), "stops": .bool($0.stops),
                "text": .text($0.text),
                "fix": .text($0.fix),
            ])
        }
    }
}
