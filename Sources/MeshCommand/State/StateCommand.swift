import ArgumentParser

struct StateCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "state", abstract: "Check, back up and restore workloads' data at state.mesh.",
        subcommands: [
            StateVerify.self, StateExportCommand.self, StateImportCommand.self, StateRepair.self,
            StateInit.self, StateRecover.self,
        ])
}
