import ArgumentParser
import HostClient
import HostSupport
import Primitives
import SidecarProtocol
import Workloads

struct NodeReload: Command {
    static let configuration = CommandConfiguration(
        commandName: "reload", abstract: "Apply a changed config file to the running node.",
        discussion: """
            Seeds and listen addresses that were removed from the file are closed, and new ones are opened. \
            Other connections stay open.
            Exit codes: 0 applied, or no node is running (the file is read at its next start); 1 rejected, \
            and the old configuration stays in effect.
            """)

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        guard let client = try NodeQueryConnection(options.directories.paths) else {
            return formatOutcome(
                OutcomeText(
                    "nothing to reload: the mesh-node daemon isn't running", json: "no node is running"),
                isRunning: false)
        }
        client.send(.reload)
        while true {
            switch client.receive(within: 20) {
            case .message(.status):
                return formatOutcome(
                    OutcomeText(
                        "the mesh-node daemon reloaded its config file",
                        json: "the node reloaded its config file"), isRunning: true)
            case .message(.refused(let reason)):
                let lines = reason.split(separator: "\n").joined(separator: "; ")
                throw CommandError(
                    "the node rejected the configuration: \(lines)",
                    fix: "correct the errors; the old configuration stays in effect")
            // Skip unrelated messages from the node.
            case .message: continue
            case .end, .silence, .malformed:
                throw CommandError(
                    "the node at \(options.directories.paths.topicsSocket) is not responding",
                    fix: "see mesh node status")
            }
        }
    }

    private func formatOutcome(_ outcome: OutcomeText, isRunning: Bool) -> CommandOutput {
        CommandOutput(
            text: options.json
                ? "\(JSON.object(["running": .bool(isRunning), "outcome": .text(outcome.json)]))\n"
                : outcome.text + "\n")
    }
}
