/// The command line of the state relay, which orders store.
package enum StateRelayProgram {
    /// How a workload starts it; a hidden subcommand.
    package static let subcommand = "state-relay"

    package static var command: [String] { [ProgramSearch.own("mesh") ?? "mesh", subcommand] }
}
