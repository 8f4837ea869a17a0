import HostClient
import HostSupport
import Primitives

/// Collects the results of a command sent to several instances of a workload.
package struct InstanceCommandResults {
    private let isJSON: Bool
    private var lines: [String] = []
    private var failures: [String] = []
    private var members: [JSON] = []
    private var exitCode: Int32 = 0

    package init(json: Bool) { isJSON = json }

    package mutating func addSuccess(
        _ instance: Instance, _ outcome: OutcomeText, _ details: KeyValuePairs<String, JSON> = [:]
    ) {
        lines.append("\(instance.workload) (\(instance.label)): \(outcome.text)\n")
        members.append(
            JSON.object([
                "workload": .text(instance.workload), "instance": .text(instance.id),
                "done": .bool(true),
                "outcome": .text(outcome.json),
            ]).addingMembers(details))
    }

    package mutating func addFailure(_ instance: Instance, _ what: String, fix: String) {
        exitCode = 1
        failures.append("mesh: \(instance.workload) (\(instance.label)) \(CommandError(what, fix: fix))\n")
        members.append(
            .object([
                "workload": .text(instance.workload), "instance": .text(instance.id),
                "done": .bool(false),
                "error": .text(what), "fix": .text(fix),
            ]))
    }

    package var commandOutput: CommandOutput {
        isJSON
            ? CommandOutput(text: "\(JSON.object(["instances": .list(members)]))\n", exitCode: exitCode)
            : CommandOutput(text: lines.joined(), exitCode: exitCode, warning: failures.joined())
    }
}
