/// The command line of the state relay program, which is stored in deployment orders.
package enum StateRelayCommandLine {
    /// The hidden subcommand by which a workload starts the relay.
    package static let subcommand = "state-relay"

    package static var command: [String] { [ProgramSearch.findMeshProgram("mesh") ?? "mesh", subcommand] }
}
