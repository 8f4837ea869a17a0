// docker compose's commands as top-level mesh commands. `mesh compose` accepts most of the same options, but uses compose's defaults.

import ArgumentParser

struct Up: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "up", abstract: "Apply a compose project, and follow its output.",
        discussion: """
            As in docker compose, Ctrl-C stops the services. With -d, this is the same as mesh apply.

            Exit codes: 0 all services are running; 1 a service is not running; 2 invalid file; 130 stopped \
            by Ctrl-C.
            """)

    @Argument(help: "Only these services and their dependencies.") var services: [String] = []
    @Flag(name: .shortAndLong, help: "Return once the services are running.") var detach = false
    @Flag(help: ProjectRequestOption.wait.help) var wait = false
    @Option(help: ProjectRequestOption.waitTimeout.help) var waitTimeout: String?
    @Flag(help: ProjectRequestOption.build.help) var build = false
    @Flag(help: ProjectRequestOption.noBuild.help) var noBuild: Bool = false
    @Option(help: ProjectRequestOption.policy.help) var pull = "missing"
    @Flag(help: "Remove services not defined in the compose file.") var removeOrphans = false
    @Option(help: ProjectRequestOption.scale.help) var scale: [String] = []
    @OptionGroup var stop: StopOptions
    @OptionGroup var replacement: ReplacementOptions
    @OptionGroup var attachment: AttachOptions
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var docker: DockerOptions
    @OptionGroup var options: ReportOptions

    @Flag(
        name: .ignoredComposeOptions("no-color", "quiet-pull", "quiet-build", "menu", "yes", "y"),
        help: .hidden)
    var ignored: Int

    var request: ParsedProjectCommand {
        var request = ParsedProjectCommand(.apply, files: [], compose, options)
        request.services = services
        request.addEnabledFlags([
            .detach: detach, .wait: wait, .build: build, .noBuild: noBuild, .removeOrphans: removeOrphans,
        ])
        request.setOptionValues([
            .policy: [pull], .scale: scale, .waitTimeout: waitTimeout.list, .timeout: stop.timeout.list,
        ])
        replacement.applyOptions(to: &request)
        attachment.applyOptions(to: &request)
        docker.applyOptions(to: &request)
        return request
    }
}

struct Down: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "down", abstract: "Stop and remove the services of a compose project.",
        discussion:
            """
            Volumes are kept unless --volumes is given. Exit codes: 0 removed; 1 removal failed; 2 invalid \
            file.
            """
    )

    @Argument(help: "Only these services.") var services: [String] = []
    @Flag(name: .shortAndLong, help: "Also remove the named volumes that aren't external, and their copies.")
    var volumes = false
    @Option(help: ProjectRequestOption.rmi.help) var rmi: String?
    @OptionGroup var stop: StopOptions
    @Flag(help: "Remove services not defined in the compose file.") var removeOrphans = false
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    var request: ParsedProjectCommand {
        var request = ParsedProjectCommand(.down, files: [], compose, options)
        request.services = services
        request.addEnabledFlags([.volumes: volumes, .removeOrphans: removeOrphans])
        request.setOptionValues([.rmi: rmi.list, .timeout: stop.timeout.list])
        return request
    }

    func validate() throws {
        try request.validate()
        guard !volumes || services.isEmpty else {
            throw ValidationError("--volumes applies only to a whole project; use mesh volume remove")
        }
    }
}

struct Start: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "start", abstract: "Start the stopped and crashed services of a compose project.",
        discussion:
            """
            Running services are not affected. Exit codes: 0 all services are running; 1 a service is not \
            running, or was never applied; 2 invalid file.
            """
    )

    @Argument(help: "Only these services and their dependencies.") var services: [String] = []
    @Flag(help: ProjectRequestOption.wait.help) var wait: Bool = false
    @Option(help: ProjectRequestOption.waitTimeout.help) var waitTimeout: String?
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    var request: ParsedProjectCommand {
        var request = ParsedProjectCommand(.start, files: [], compose, options)
        request.addEnabledFlags([.wait: wait])
        request.setOptionValues([.waitTimeout: waitTimeout.list])
        request.services = services
        return request
    }
}

struct Pull: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "pull", abstract: "Pull the images of a compose project.",
        discussion: """
            The next mesh up uses the images. Services with a build section are skipped. Exit codes: 0 all \
            images are present; 1 a pull failed; 2 invalid file.
            """)

    @Argument(help: "Only these services.") var services: [String] = []
    @Option(
        help: ArgumentHelp(
            "Pull policy; with missing, skip images that are already present.", valueName: "when"))
    var policy: String?
    @Flag(help: ProjectRequestOption.includeDeps.help) var includeDeps: Bool = false
    @Flag(help: ProjectRequestOption.ignorePullFailures.help) var ignorePullFailures: Bool = false
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    @Flag(
        name: .ignoredComposeOptions("ignore-buildable", "parallel", "no-parallel", "quiet", "q"),
        help: .hidden)
    var ignored: Int

    var request: ParsedProjectCommand {
        var request = ParsedProjectCommand(.pull, files: [], compose, options)
        request.addEnabledFlags([
            .includeDeps: includeDeps, .ignorePullFailures: ignorePullFailures, .ignoreBuildable: true,
        ])
        request.setOptionValues([.policy: policy.list])
        request.services = services
        return request
    }
}

struct Build: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "build", abstract: "Build the images of a compose project.",
        discussion: "The next mesh up uses the images. Exit codes: 0 built; 1 a build failed; 2 invalid file."
    )

    @Argument(help: "Only these services.") var services: [String] = []
    @Flag(help: "Pull the base images again.") var pull = false
    @Flag(help: ProjectRequestOption.noCache.help) var noCache: Bool = false
    @Option(help: ProjectRequestOption.buildArg.help) var buildArg: [String] = []
    @Option(help: ProjectRequestOption.ssh.help) var ssh: [String] = []
    @Flag(help: ProjectRequestOption.withDependencies.help) var withDependencies: Bool = false
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    @Flag(
        name: .ignoredComposeOptions("parallel", "compress", "force-rm", "no-rm", "quiet", "q"), help: .hidden
    )
    var ignored: Int
    @Option(name: .ignoredComposeOptions("memory", "m", "progress"), help: .hidden) var ignoredValues:
        [String] =
            []

    var request: ParsedProjectCommand {
        var request = ParsedProjectCommand(.build, files: [], compose, options)
        request.services = services
        request.addEnabledFlags([.pull: pull, .noCache: noCache, .withDependencies: withDependencies])
        request.setOptionValues([.buildArg: buildArg, .ssh: ssh])
        return request
    }
}
