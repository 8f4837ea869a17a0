// Another command in place of a service's own, once, at this terminal: `mesh run web python manage.py migrate`.

import ArgumentParser

struct Run: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "run", abstract: "Run a service once at this terminal, usually with another command.",
        discussion: """
            It has the service's image, variables, volumes and name, and may call the service's callees and \
            the running service itself. Nobody calls it, and no port leads to it. The service is one of the compose file of this \
            directory, whatever its profiles, or a managed workload. Start \
            its dependencies first with mesh apply. Where this host may not run it, or its data is elsewhere, it runs on a host that may.

            Exit codes: the program's own, or it ends by the program's signal; 125 mesh failed; 126 the program can't be \
            executed; 127 it isn't found.
            """)

    @OptionGroup var compose: ComposeOptions
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var directories: DirectoryOptions

    @Argument(help: "The service, or a workload as mesh ps shows it.") var service: String

    @Argument(
        parsing: .captureForPassthrough,
        help: "The command and its arguments; without any, the service's own.")
    var command: [String] = []

    var request: ProjectRequest {
        var request = ProjectRequest(verb: .run, selection: compose.value, directories: directories.value)
        (request.services, request.host) = ([service], hosts.host)
        request.command = command.first == "--" ? Array(command.dropFirst()) : command
        request.set([.local: hosts.local])
        return request
    }

    func run() throws {
        let sent: PreparedRun? = try PreparedRun(sentWith: request.command, directories: directories.value)
        try (sent ?? RunPreparation(request, nil).prepare()).execute()
    }
}
