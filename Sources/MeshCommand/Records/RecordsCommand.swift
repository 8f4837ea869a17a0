import ArgumentParser

struct RecordsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "records", abstract: "Check the records of flows that sidecars leave.",
        subcommands: [RecordsVerify.self])
}
