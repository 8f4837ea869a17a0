import ArgumentParser

struct Config: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "config",
        abstract: "Validate, convert and export config files.",
        subcommands: [
            ConfigCheck.self, ConfigCompile.self, ConfigCompileNode.self, ConfigExport.self, ConfigPrint.self,
        ])
}
