import ArgumentParser

struct RecordsCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "records", abstract: "Verify the flow records that sidecars write.",
        subcommands: [RecordsVerify.self])
}
