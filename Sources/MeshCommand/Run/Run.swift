// Runs a one-off command in place of a service's own, in this terminal: `mesh run web python manage.py migrate`.

import ArgumentParser
import HostSupport

struct Run: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "run", abstract: "Run a one-off command for a service.",
        discussion: """
            The command runs in this terminal with the service's image, environment, volumes and name. It \
            may call the running service and the service's callees, but accepts no connections and publishes \
            no ports. The service can be any service in the current directory's compose file, regardless of \
            profiles, or a managed workload. Dependencies are started only with --deps. If this host may not \
            run the service, or its data is on another host, the command runs on an eligible host.

            Exit codes: the program's exit code or terminating signal; 125 mesh failed; 126 the program \
            cannot be executed; 127 program not found.
            """)

    @Flag(help: ProjectRequestOption.deps.help) var deps: Bool = false
    @Flag(help: ProjectRequestOption.build.help) var build: Bool = false
    @Option(help: ProjectRequestOption.policy.help) var pull: String?
    @Flag(help: "With --deps: remove services not defined in the compose file.") var removeOrphans: Bool =
        false
    @Flag(
        name: [.customShort("T"), .customLong("no-tty"), .customLong("no-TTY")],
        help: ProjectRequestOption.noTerminal.help)
    var noTerminal: Bool = false
    @Option(name: .shortAndLong, help: ProjectRequestOption.env.help) var env: [String] = []
    @Option(help: ProjectRequestOption.envFromFile.help) var envFromFile: [String] = []
    @Option(name: .shortAndLong, help: ProjectRequestOption.user.help) var user: String?
    @Option(name: .shortAndLong, help: ProjectRequestOption.workdir.help) var workdir: String?
    @Option(name: .shortAndLong, help: ProjectRequestOption.volume.help) var volume: [String] = []
    @Option(help: ProjectRequestOption.entrypoint.help) var entrypoint: String?
    @Option(help: ProjectRequestOption.capDrop.help) var capDrop: [String] = []
    @Flag(
        name: .ignoredComposeOptions(
            "rm", "no-deps", "interactive", "i", "tty", "t", "quiet", "q", "quiet-pull", "quiet-build"),
        help: .hidden)
    var ignored: Int
    @Option(name: .ignoredComposeOptions("name", "label", "l"), help: .hidden) var ignoredValues: [String] =
        []
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var directories: DirectoryOptions

    @Argument(help: "A service, or a workload as listed by mesh ps.") var service: String

    @Argument(
        parsing: .captureForPassthrough,
        help: "The command and its arguments (default: the service's command).")
    var command: [String] = []

    var request: ParsedProjectCommand {
        var request = ParsedProjectCommand(
            verb: .run, selection: compose.value, directories: directories.value)
        (request.services, request.host) = ([service], hosts.host)
        request.command = command.first == "--" ? Array(command.dropFirst()) : command
        request.addEnabledFlags([
            .local: hosts.local, .deps: deps, .build: build, .removeOrphans: removeOrphans,
            .noTerminal: noTerminal,
        ])
        request.setOptionValues([
            .policy: pull.list, .env: env, .envFromFile: envFromFile, .user: user.list,
            .workdir: workdir.list, .volume: volume,
            .entrypoint: entrypoint.list, .capDrop: capDrop,
        ])
        return request
    }

    func validate() throws {
        // Check for unsupported compose options, because the parser treats an unknown option before the service name as part of
        // the command.
        if command.first?.hasPrefix("-") == true,
            let refusal = ComposeSubcommand.run.unsupportedOptionError(
                among: Array(CommandLine.arguments.prefix { $0 != service }))
        {
            throw ValidationError(refusal.description)
        }
        try request.validate()
    }
}
