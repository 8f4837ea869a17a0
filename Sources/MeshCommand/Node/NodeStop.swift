import ArgumentParser
import HostClient
import HostSupport
import SidecarProtocol
import Workloads

struct NodeStop: Command {
    static let configuration = CommandConfiguration(
        commandName: "stop", abstract: "End mesh-node, and wait until it has ended.",
        discussion: """
            Running workloads keep the peers that they know; the next launch starts a node again.
            Exit codes: 0 no node runs any more; 1 it refuses, or still runs after ten seconds.
            """)

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        guard let client = try NodeQuery(options.directories.paths) else { return said("no node ran") }
        client.send(.stop)
        while true {
            switch client.receive(within: 10) {
            case .end: return said("the node has ended")
            case .message(.refused(let reason)):
                throw CommandError("the node refuses to end: \(reason)", fix: "ask as its user, or as root")
            // Skip unrelated messages from the node.
            case .message: continue
            case .silence, .malformed:
                throw CommandError(
                    "the node at \(options.directories.paths.topicsSocket) doesn't end",
                    fix: "see mesh node status for its process, and end that")
            }
        }
    }

    private func said(_ text: String) -> CommandOutput {
        CommandOutput(
            text: options.json
                ? "\(JSON.object(["running": .bool(false), "outcome": .text(text)]))\n" : text + "\n")
    }
}
