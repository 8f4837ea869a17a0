import ArgumentParser

struct StateNoun: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "state", abstract: "Check, back up and restore workloads' data at state.mesh.",
        subcommands: [
            StateVerify.self, StateExportVerb.self, StateImportVerb.self, StateRepair.self,
            StateInit.self, StateRecover.self,
        ])
}
