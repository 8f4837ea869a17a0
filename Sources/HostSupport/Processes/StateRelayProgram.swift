/// The command line of the state relay, which orders store.
package enum StateRelayProgram {
    /// How a workload starts it; no verb of the command's own.
    package static let verb = "state-relay"

    package static var command: [String] { [ProgramSearch.own("mesh") ?? "mesh", verb] }
}
