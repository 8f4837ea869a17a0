import ArgumentParser

struct IdentityCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "identity",
        abstract: "Show, renew and revoke workload certificates.",
        subcommands: [IdentityShow.self, IdentityRenew.self, IdentityRevoke.self])
}
