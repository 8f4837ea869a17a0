// The subcommands and options of docker compose 5.5, and how mesh handles each. A test compares this table with compose's help.

import Deployments

struct ComposeOption {
    enum OptionHandling {
        case flag(ProjectRequestOption)
        case value(ProjectRequestOption)
        /// A Boolean option that is true by default. Passing `--NAME=false` sets the associated `ProjectRequestOption`.
        case negation(ProjectRequestOption)
        /// A docker client option that is equivalent to setting this environment variable.
        case variable(String)
        case ignored(takesValue: Bool)
        case refused(fix: String)
    }

    /// The option's long names, and at most one single-letter name.
    let names: [String]
    let effect: OptionHandling
    /// The help text, if it differs from the option's default one.
    var help: String?

    var takesValue: Bool {
        switch effect {
        case .value, .variable, .ignored(takesValue: true): true
        default: false
        }
    }

    var spelling: String {
        names.sorted { $0.count < $1.count }.map { ($0.count == 1 ? "-" : "--") + $0 }.joined(separator: ", ")
    }

    /// - Parameter names: the option's names, separated by spaces. If there is no long name among them, the raw value of `option`
    ///   is added as the long name.
    fileprivate init(
        _ names: String, _ option: ProjectRequestOption?, _ effect: OptionHandling, help: String? = nil
    ) {
        let given: [String] = names.split(separator: " ").map(String.init)
        self.names = given.contains { $0.count > 1 } ? given : given + [option?.rawValue].compactMap { $0 }
        self.effect = effect
        self.help = help
    }
}

extension [ComposeOption] {
    static func flagOption(_ option: ProjectRequestOption, names: String = "", help: String? = nil)
        -> [ComposeOption]
    {
        [ComposeOption(names, option, .flag(option), help: help)]
    }

    static func valueOption(_ option: ProjectRequestOption, names: String = "", help: String? = nil)
        -> [ComposeOption]
    {
        [ComposeOption(names, option, .value(option), help: help)]
    }

    fileprivate static func onByDefaultOption(
        negatedAs option: ProjectRequestOption, names: String, help: String? = nil
    )
        -> [ComposeOption]
    {
        [ComposeOption(names, nil, .negation(option), help: help)]
    }

    static func environmentVariable(_ name: String, _ names: String, help: String) -> [ComposeOption] {
        [ComposeOption(names, nil, .variable(name), help: help)]
    }

    /// Returns options that are accepted but have no effect.
    ///
    /// - Parameter options: the option names. A name that ends with `=` takes a value.
    static func ignoredOptions(_ options: String...) -> [ComposeOption] {
        options.map { ComposeOption($0.filter { $0 != "=" }, nil, .ignored(takesValue: $0.hasSuffix("="))) }
    }

    static func unsupportedOptions(_ options: String..., fix: String) -> [ComposeOption] {
        options.map { ComposeOption($0, nil, .refused(fix: fix)) }
    }
}

enum ComposeSubcommand: String, CaseIterable {
    case up, create, down, start, stop, restart, rm, kill, scale, wait, run, exec, cp, ps, logs, config, pull,
        build
    case port, ls, images, volumes, top, version

    private static let useDocker: String = "use \(RealDockerLocator.compose) for this"

    /// The compose subcommands that mesh doesn't support, each with a suggested alternative.
    static let refused: [String: String] = [
        "attach": "use mesh compose logs -f, or mesh compose exec",
        "events": "use mesh history, or mesh compose wait", "stats": "use mesh top",
        "pause": "use mesh compose stop", "unpause": "use mesh compose start",
        "push": "push with buildah or docker; the hosts of a domain get built images from each other",
        "publish": ComposeSubcommand.useDocker, "commit": "build an image from a Dockerfile",
        "export": "use mesh compose cp SERVICE:/DIR -",
        "watch": "run mesh compose up -d --build after a change",
        "bridge": ComposeSubcommand.useDocker, "alpha": ComposeSubcommand.useDocker,
    ]

    /// The docker client's options. They precede `compose`, or the subcommand if mesh is invoked as `docker-compose`.
    static var clientOptions: [ComposeOption] {
        ([
            .environmentVariable(
                "DOCKER_HOST", "H host", help: "Act on this machine: a local socket, or ssh://USER@MACHINE."),
            .environmentVariable(
                "DOCKER_CONTEXT", "c context", help: "Act on the machine of this docker context."),
            .environmentVariable("DOCKER_CONFIG", "config", help: "Directory of docker's client settings."),
            .ignoredOptions(
                "D debug", "l log-level=", "tls", "tlsverify", "tlscacert=", "tlscert=", "tlskey="),
        ] as [[ComposeOption]]).flatMap { $0 }
    }

    /// The global compose options, which precede the subcommand.
    static var leadingOptions: [ComposeOption] {
        ([
            .valueOption(.file, names: "f"), .valueOption(.projectName, names: "p"), .valueOption(.profile),
            .valueOption(.envFile),
            .valueOption(.projectDirectory),
            .flagOption(.diff, names: "dry-run"),
            .ignoredOptions(
                "ansi=", "no-ansi", "progress=", "parallel=", "verbose", "compatibility", "all-resources"),
            .unsupportedOptions("insecure-registry", fix: "list the registry in registries.conf"),
        ] as [[ComposeOption]]).flatMap { $0 }
    }

    var options: [ComposeOption] { (optionGroups + [.flagOption(.diff, names: "dry-run")]).flatMap { $0 } }

    /// The syntax of the subcommand's operands and a one-line summary, for the help text.
    var usage: (operands: String, summary: String) {
        let services: String = "[SERVICE...]"
        return switch self {
        case .up: (services, "Create and start services.")
        case .create: (services, "Create services without starting them.")
        case .down: (services, "Stop and remove services.")
        case .start: (services, "Start existing services.")
        case .stop: (services, "Stop services.")
        case .restart: (services, "Restart services.")
        case .rm: (services, "Remove stopped services.")
        case .kill: (services, "Kill services, or send them a signal.")
        case .scale: ("SERVICE=COUNT...", "Change the number of replicas.")
        case .wait: ("SERVICE...", "Wait until services have exited, and return their exit code.")
        case .run: ("SERVICE [COMMAND...]", "Run a one-off command for a service.")
        case .exec: ("SERVICE COMMAND...", "Run a command in a running service.")
        case .cp:
            ("SOURCE DESTINATION", "Copy files between a service (SERVICE:PATH) and the local filesystem.")
        case .ps: (services, "List containers.")
        case .logs: (services, "Print the output of services.")
        case .config: (services, "Validate the project, and print it in canonical form.")
        case .pull: (services, "Pull the images of services.")
        case .build: (services, "Build the images of services.")
        case .port: ("SERVICE PORT", "Print the published address of a port.")
        case .ls: ("", "List projects.")
        case .images: (services, "List the images of containers.")
        case .volumes: (services, "List the project's volumes.")
        case .top: (services, "List the processes of services.")
        case .version: ("", "Print the docker compose version that mesh is compatible with.")
        }
    }

    private var optionGroups: [[ComposeOption]] {
        switch self {
        case .up: ComposeSubcommand.creationOptions + ComposeSubcommand.startOptions
        case .create: ComposeSubcommand.creationOptions
        case .down:
            [
                .flagOption(.volumes, names: "v volumes volume"), .valueOption(.timeout, names: "t"),
                .flagOption(.removeOrphans), .valueOption(.rmi),
            ]
        case .start: [.flagOption(.wait), .valueOption(.waitTimeout)]
        case .stop: [.valueOption(.timeout, names: "t")]
        case .restart: [.valueOption(.timeout, names: "t"), .flagOption(.noDeps)]
        case .rm:
            [
                .flagOption(.force, names: "f"), .flagOption(.stop, names: "s"),
                .flagOption(.volumes, names: "v", help: "Also remove anonymous volumes."),
                .ignoredOptions("a all"),
            ]
        case .kill:
            [
                .valueOption(.signal, names: "s"),
                .flagOption(.removeOrphans, help: "Include services not defined in the compose file."),
            ]
        case .scale: [.flagOption(.noDeps)]
        case .wait: [.flagOption(.downProject)]
        case .run: ComposeSubcommand.programOptions + ComposeSubcommand.runOptions
        case .exec:
            ComposeSubcommand.programOptions + [
                .flagOption(.detach, names: "d", help: "Run the command in the background."),
                .valueOption(.index),
                .unsupportedOptions("privileged", fix: "add the capability with cap_add in the file"),
            ]
        case .cp:
            [
                .valueOption(.index),
                .flagOption(.archive, names: "a", help: "Make the service's user the owner of copied files."),
                .flagOption(.followLink, names: "L"), .ignoredOptions("all"),
            ]
        case .ps:
            [
                .flagOption(.all, names: "a"), .flagOption(.quiet, names: "q"), .flagOption(.services),
                .valueOption(.status), .valueOption(.filter),
                .valueOption(.format),
                .onByDefaultOption(negatedAs: .noOrphans, names: "orphans"), .flagOption(.noTrunc),
            ]
        case .logs:
            [
                .flagOption(.follow, names: "f"), .valueOption(.tail, names: "n"),
                .flagOption(.timestamps, names: "t"), .valueOption(.since),
                .valueOption(.until), .valueOption(.index),
                .flagOption(.noLogPrefix), .ignoredOptions("no-color"),
            ]
        case .config: ComposeSubcommand.configOptions
        case .pull:
            [
                .valueOption(.policy), .flagOption(.includeDeps), .flagOption(.ignoreBuildable),
                .flagOption(.ignorePullFailures),
                .ignoredOptions("q quiet", "parallel", "no-parallel"),
            ]
        case .build: ComposeSubcommand.buildOptions
        case .port: [.valueOption(.index), .valueOption(.protocol)]
        case .ls:
            [
                .flagOption(.all, names: "a"), .flagOption(.quiet, names: "q"), .valueOption(.filter),
                .valueOption(.format),
            ]
        case .images, .volumes: [.flagOption(.quiet, names: "q"), .valueOption(.format)]
        case .top: []
        case .version: [.valueOption(.format, names: "f"), .flagOption(.short)]
        }
    }

    private static let creationOptions: [[ComposeOption]] = [
        .flagOption(.build), .flagOption(.noBuild), .valueOption(.policy, names: "pull"),
        .flagOption(.forceRecreate), .flagOption(.noRecreate),
        .flagOption(.removeOrphans), .valueOption(.scale), .ignoredOptions("quiet-pull", "y yes"),
    ]

    private static let startOptions: [[ComposeOption]] = [
        .flagOption(.detach, names: "d"), .flagOption(.wait), .valueOption(.waitTimeout),
        .flagOption(.noDeps), .flagOption(.alwaysRecreateDeps),
        .flagOption(.noStart),
        .valueOption(.timeout, names: "t"), .flagOption(.renewAnonVolumes, names: "V"),
        .valueOption(.exitCodeFrom), .flagOption(.abortOnExit),
        .flagOption(.abortOnFailure),
        .valueOption(.attach), .valueOption(.noAttach), .flagOption(.attachDependencies),
        .flagOption(.noLogPrefix),
        .flagOption(.timestamps),
        .ignoredOptions("no-color", "quiet-build", "menu"),
        .unsupportedOptions("w watch", fix: "run up -d --build after a change"),
    ]

    private static let programOptions: [[ComposeOption]] = [
        .flagOption(.noTerminal, names: "T no-tty no-TTY"),
        .onByDefaultOption(negatedAs: .noInput, names: "i interactive"),
        .onByDefaultOption(
            negatedAs: .noTerminal, names: "t tty", help: "Allocate a pseudo-TTY; =false disables it."),
        .valueOption(.env, names: "e"), .valueOption(.user, names: "u"), .valueOption(.workdir, names: "w"),
    ]

    private static let runOptions: [[ComposeOption]] = [
        .valueOption(.envFromFile), .valueOption(.volume, names: "v"), .valueOption(.entrypoint),
        .flagOption(.noDeps), .flagOption(.build),
        .valueOption(.policy, names: "pull"),
        .valueOption(.capDrop), .flagOption(.removeOrphans),
        .ignoredOptions("rm", "name=", "l label=", "q quiet", "quiet-pull", "quiet-build"),
        .unsupportedOptions("d detach", fix: "end the command with &, or add a service and use up -d"),
        .unsupportedOptions(
            "p publish", "P service-ports", "use-aliases",
            fix: "a one-off run cannot accept connections; add a service, and use up"),
        .unsupportedOptions("cap-add", fix: "add the capability with cap_add in the file"),
    ]

    private static let configOptions: [[ComposeOption]] = [
        .flagOption(.quiet, names: "q", help: "Only validate the project."),
        .valueOption(.output, names: "o"),
        .valueOption(.format, help: "yaml or json."),
        .flagOption(.services), .flagOption(.volumes, help: "Print the names of the volumes."),
        .flagOption(.networks),
        .flagOption(.profiles), .flagOption(.images),
        .unsupportedOptions("hash", fix: "use mesh apply --diff to see what has changed"),
        .unsupportedOptions(
            "variables", "environment", "models", "no-consistency", "no-env-resolution", "no-interpolate",
            "no-normalize",
            "no-path-resolution", "resolve-image-digests", "lock-image-digests",
            fix: "use \(RealDockerLocator.compose) config, which needs no engine"),
    ]

    private static let buildOptions: [[ComposeOption]] = [
        .flagOption(.pull), .flagOption(.noCache), .valueOption(.buildArg), .valueOption(.ssh),
        .flagOption(.withDependencies),
        .ignoredOptions("q quiet", "parallel", "compress", "force-rm", "no-rm", "m memory=", "progress="),
        .unsupportedOptions(
            "push", "builder", "print", "check", "sbom", "provenance",
            fix: "build with docker or buildah, and name the image with image:"),
    ]
}
