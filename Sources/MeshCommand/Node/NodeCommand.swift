import ArgumentParser

struct NodeCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "node", abstract: "See, change and end mesh-node, which runs on demand.",
        subcommands: [NodeStatusCommand.self, NodeReload.self, NodeStop.self])
}
