// docker compose's commands as top-level mesh commands. `mesh compose` accepts the same options, but uses compose's defaults.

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
    @Flag(help: RequestOption.wait.help) var wait = false
    @Option(help: RequestOption.waitTimeout.help) var waitTimeout: String?
    @Flag(help: RequestOption.build.help) var build = false
    @Flag(help: RequestOption.noBuild.help) var noBuild: Bool = false
    @Option(help: RequestOption.policy.help) var pull = "missing"
    @Flag(help: "Remove services not defined in the compose file.") var removeOrphans = false
    @Option(help: RequestOption.scale.help) var scale: [String] = []
    @OptionGroup var stop: StopOptions
    @OptionGroup var replacement: ReplacementOptions
    @OptionGroup var attachment: AttachOptions
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var docker: DockerOptions
    @OptionGroup var options: ReportOptions

    @Flag(
        name: .ignoredOptionNames("no-color", "quiet-pull", "quiet-build", "menu", "yes", "y"), help: .hidden)
    var ignored: Int

    var request: ProjectRequest {
        var request = ProjectRequest(.apply, files: [], compose, options)
        request.services = services
        request.set([
            .detach: detach, .wait: wait, .build: build, .noBuild: noBuild, .removeOrphans: removeOrphans,
        ])
        request.set([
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
    @Option(help: RequestOption.rmi.help) var rmi: String?
    @OptionGroup var stop: StopOptions
    @Flag(help: "Remove services not defined in the compose file.") var removeOrphans = false
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    var request: ProjectRequest {
        var request = ProjectRequest(.down, files: [], compose, options)
        request.services = services
        request.set([.volumes: volumes, .removeOrphans: removeOrphans])
        request.set([.rmi: rmi.list, .timeout: stop.timeout.list])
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
    @Flag(help: RequestOption.wait.help) var wait: Bool = false
    @Option(help: RequestOption.waitTimeout.help) var waitTimeout: String?
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    var request: ProjectRequest {
        var request = ProjectRequest(.start, files: [], compose, options)
        request.set([.wait: wait])
        request.set([.waitTimeout: waitTimeout.list])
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
    @Flag(help: RequestOption.includeDeps.help) var includeDeps: Bool = false
    @Flag(help: RequestOption.ignorePullFailures.help) var ignorePullFailures: Bool = false
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    @Flag(
        name: .ignoredOptionNames("ignore-buildable", "parallel", "no-parallel", "quiet", "q"), help: .hidden)
    var ignored: Int

    var request: ProjectRequest {
        var request = ProjectRequest(.pull, files: [], compose, options)
        request.set([
            .includeDeps: includeDeps, .ignorePullFailures: ignorePullFailures, .ignoreBuildable: true,
        ])
        request.set([.policy: policy.list])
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
    @Flag(help: RequestOption.noCache.help) var noCache: Bool = false
    @Option(help: RequestOption.buildArg.help) var buildArg: [String] = []
    @Option(help: RequestOption.ssh.help) var ssh: [String] = []
    @Flag(help: RequestOption.withDependencies.help) var withDependencies: Bool = false
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    @Flag(name: .ignoredOptionNames("parallel", "compress", "force-rm", "no-rm", "quiet", "q"), help: .hidden)
    var ignored: Int
    @Option(name: .ignoredOptionNames("memory", "m", "progress"), help: .hidden) var ignoredValues: [String] =
        []

    var request: ProjectRequest {
        var request = ProjectRequest(.build, files: [], compose, options)
        request.services = services
        request.set([.pull: pull, .noCache: noCache, .withDependencies: withDependencies])
        request.set([.buildArg: buildArg, .ssh: ssh])
        return request
    }
}
