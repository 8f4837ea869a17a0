import ArgumentParser

struct NodeCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "node", abstract: "Inspect, reload and stop mesh-node, which starts on demand.",
        subcommands: [NodeStatusCommand.self, NodeReload.self, NodeStop.self])
}
