import ArgumentParser
import HostSupport

/// A command that reads a project's files. Its arguments only populate a `ParsedProjectCommand`, which can also be sent over ssh.
protocol ProjectCommand: Command {
    var request: ParsedProjectCommand { get }
}

extension ProjectCommand {
    func validate() throws { try request.validate() }

    func makeOutput() throws -> CommandOutput { try request.runLocally() }

    func run() throws { try request.runLocallyOrRemotely() }
}

/// A command that behaves like its docker compose counterpart when certain options are given.
protocol ServiceCommand: ParsableCommand {
    /// The equivalent docker compose request, or nil if none of the given arguments needs docker compose's behaviour.
    var serviceRequest: ParsedProjectCommand? { get }
}
