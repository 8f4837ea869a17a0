import ArgumentParser

struct StateCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "state", abstract: "Verify, back up and restore workload data in state.mesh.",
        subcommands: [
            StateVerify.self, StateExportCommand.self, StateImportCommand.self, StateRepair.self,
            StateInit.self, StateRecover.self,
        ])
}
