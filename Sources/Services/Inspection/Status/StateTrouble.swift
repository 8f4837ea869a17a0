// A problem with a workload's strong state, as its sidecar reports it, for `mesh status`, `check` and `why`.

import HostClient
import HostSupport

package struct StateTrouble {
    /// No command is answered meanwhile.
    package let stops: Bool
    package let text: String
    package let fix: String
}

extension Instance {
    package var stateTrouble: StateTrouble? {
        let told = report["state_trouble"]
        guard let text = told["text"].text else { return nil }
        return StateTrouble(stops: told["stops"].bool == true, text: text, fix: told["fix"].text ?? "")
    }

    /// The instance's sidecar is ready, and so is the state that its program would find.
    package var isReady: Bool { report["ready"].bool == true && stateTrouble?.stops != true }

    /// Two lines, like a refusal; empty where nothing is wrong.
    var toldTrouble: String {
        guard let stateTrouble else { return "" }
        let lines = ["\(workload) (\(label)): \(stateTrouble.text)", "    \(stateTrouble.fix)"]
        return lines.map { Table.visible($0) + "\n" }.joined()
    }

    var troubleJSON: JSON? {
        stateTrouble.map {
            .object([
                "workload": .text(workload), "instance": .text(id), "stops": .bool($0.stops),
                "text": .text($0.text),
                "fix": .text($0.fix),
            ])
        }
    }
}
