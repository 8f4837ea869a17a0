import ArgumentParser
import HostClient
import HostSupport
import Primitives
import SidecarProtocol
import Workloads

struct NodeStop: Command {
    static let configuration = CommandConfiguration(
        commandName: "stop", abstract: "Stop mesh-node, and wait for it to exit.",
        discussion: """
            Running workloads keep their known peers; the next launch starts the node again.
            Exit codes: 0 stopped, or was not running; 1 the node refused, or is still running after ten \
            seconds.
            """)

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        guard let client = try NodeQueryConnection(options.directories.paths) else {
            return formatOutcome(
                OutcomeText("the mesh-node daemon wasn't running", json: "no node was running"))
        }
        client.send(.stop)
        while true {
            switch client.receive(within: 10) {
            case .end:
                return formatOutcome(
                    OutcomeText("the mesh-node daemon has stopped", json: "the node has stopped"))
            case .message(.refused(let reason)):
                throw CommandError(
                    "the node refused to stop: \(reason)",
                    fix: "run this command as the node's user or as root")
            // Skip unrelated messages from the node.
            case .message: continue
            case .silence, .malformed:
                throw CommandError(
                    "the node at \(options.directories.paths.topicsSocket) did not stop",
                    fix: "find its process with mesh node status, and kill it")
            }
        }
    }

    private func formatOutcome(_ outcome: OutcomeText) -> CommandOutput {
        CommandOutput(
            text: options.json
                ? "\(JSON.object(["running": .bool(false), "outcome": .text(outcome.json)]))\n"
                : outcome.text + "\n")
    }
}
