import ArgumentParser

struct IdentityCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "identity",
        abstract: "Show, renew and revoke workloads' certificates.",
        subcommands: [IdentityShow.self, IdentityRenew.self, IdentityRevoke.self])
}
