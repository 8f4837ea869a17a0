import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct NodeStatusCommand: Command {
    static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Show the status of mesh-node.",
        discussion: "Exit codes: 0 running; 1 not running (the next launch starts it), or not responding.")

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        guard let client = try NodeQueryConnection(options.directories.paths) else {
            return CommandOutput(
                text: options.json
                    ? "\(JSON.object(["running": .bool(false)]))\n"
                    : "No node is running here; the next launch starts one.\n", exitCode: 1)
        }
        client.send(.status)
        guard case .message(.status(let status)) = client.receive(within: 2) else {
            throw CommandError(
                "the node at \(options.directories.paths.topicsSocket) is not responding",
                fix: "stop it with mesh node stop")
        }
        return CommandOutput(
            text: options.json ? "\(NodeStatusCommand.json(status))\n" : NodeStatusCommand.text(status))
    }

    private static func namedCounters(_ status: NodeStatus) -> KeyValuePairs<String, UInt64> {
        [
            "registrations": status.registrations, "subscriptions": status.subscriptions,
            "announcements": status.announcements, "tombstones": status.tombstones,
            "certificates": status.certificates, "neighbours": status.neighbours, "relayed": status.relayed,
        ]
    }

    private static func text(_ status: NodeStatus) -> String {
        var table = Table(["NODE", ">COUNT"])
        table.addRow(["process", "\(status.processID)"])
        for (name, count) in namedCounters(status) { table.addRow([name, "\(count)"]) }
        let problem = status.configurationProblem
        let internet = status.internet?.summaryLine ?? ""
        return table.text + internet
            + (problem.isEmpty ? "" : "The node's config file was not applied:\n\(problem)\n")
    }

    private static func json(_ status: NodeStatus) -> JSON {
        let members = namedCounters(status).map { JSON.Member(key: $0.key, value: .number("\($0.value)")) }
        return JSON.object(members).addingMembers([
            "running": .bool(true), "pid": .number(Int(status.processID)),
            "configuration_problem": .text(status.configurationProblem),
            "reachable": status.isReachable.map { .bool($0) } ?? .null,
            "relays": .list(status.relays.map { .text($0.description) }),
            "seen_at": status.seenAt.map { .text($0.description) } ?? .null,
            "internet": status.internet?.json ?? .null,
        ])
    }
}
