import HostSupport

/// A command that reads a project's files. Its arguments only fill a request, which can also travel by ssh.
protocol ProjectCommand: Command {
    var request: ProjectRequest { get }
}

extension ProjectCommand {
    func answer() throws -> CommandOutput { try request.answer() }
}
