import ArgumentParser
import HostClient
import HostSupport
import SidecarProtocol
import Workloads

struct NodeReload: Command {
    static let configuration = CommandConfiguration(
        commandName: "reload", abstract: "Apply a changed config file to the running node.",
        discussion: """
            Seeds and addresses to listen at that the file no longer names are closed, new ones opened; \
            other connections stay open.
            Exit codes: 0 applied, or no node runs (the next one reads the file); 1 refused, and the old \
            configuration stays.
            """)

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        guard let client = try NodeQuery(options.directories.paths) else {
            return said("no node runs", false)
        }
        client.send(.reload)
        while true {
            switch client.receive(within: 20) {
            case .message(.status): return said("the node has taken its config file over", true)
            case .message(.refused(let reason)):
                let lines = reason.split(separator: "\n").joined(separator: "; ")
                throw CommandError(
                    "the node refuses: \(lines)", fix: "correct the errors; the old configuration stays")
            // Skip unrelated messages from the node.
            case .message: continue
            case .end, .silence, .malformed:
                throw CommandError(
                    "the node at \(options.directories.paths.topicsSocket) doesn't answer",
                    fix: "see mesh node status")
            }
        }
    }

    private func said(_ text: String, _ isRunning: Bool) -> CommandOutput {
        CommandOutput(
            text: options.json
                ? "\(JSON.object(["running": .bool(isRunning), "outcome": .text(text)]))\n" : text + "\n")
    }
}
