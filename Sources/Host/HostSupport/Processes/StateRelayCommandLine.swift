/// The command line of the state relay program, which is stored in deployment orders.
package enum StateRelayCommandLine {
    /// The hidden `mesh` subcommand that runs the relay, which forwards ports such as Redis's 6379 to `state.mesh`.
    package static let subcommand = "state-relay"

    package static var command: [String] { [ProgramSearch.findMeshProgram("mesh") ?? "mesh", subcommand] }
}
