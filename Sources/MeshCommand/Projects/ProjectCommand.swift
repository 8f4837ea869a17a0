import ArgumentParser
import HostSupport

/// A command that reads a project's files. Its arguments only fill a request, which can also travel by ssh.
protocol ProjectCommand: Command {
    var request: ProjectRequest { get }
}

extension ProjectCommand {
    func validate() throws { try request.validate() }

    func answer() throws -> CommandOutput { try request.answer() }

    func run() throws { try request.perform() }
}

/// A command that gets docker compose's meaning from some of its options.
protocol ServiceCommand: ParsableCommand {
    /// Nil without those options.
    var serviceRequest: ProjectRequest? { get }
}
