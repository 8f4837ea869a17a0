import ArgumentParser

struct Config: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "config",
        abstract: "Check and translate config files of workloads and nodes, and export applied ones.",
        subcommands: [
            ConfigCheck.self, ConfigCompile.self, ConfigCompileNode.self, ConfigExport.self, ConfigPrint.self,
        ])
}
