// The subcommands and options of docker compose 5.5, and how mesh handles each. A test compares this table with compose's help.

import Deployments

struct ComposeOption {
    enum Effect {
        case flag(RequestOption)
        case value(RequestOption)
        /// The option is on by default, and `--NAME=false` sets this flag.
        case negation(RequestOption)
        /// A docker client option that is equivalent to setting this environment variable.
        case variable(String)
        case ignored(takesValue: Bool)
        case refused(fix: String)
    }

    /// The option's long names, and at most one single-letter name.
    let names: [String]
    let effect: Effect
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
    fileprivate init(_ names: String, _ option: RequestOption?, _ effect: Effect, help: String? = nil) {
        let given: [String] = names.split(separator: " ").map(String.init)
        self.names = given.contains { $0.count > 1 } ? given : given + [option?.rawValue].compactMap { $0 }
        self.effect = effect
        self.help = help
    }
}

extension [ComposeOption] {
    static func flag(_ option: RequestOption, _ names: String = "", help: String? = nil)
        -> [ComposeOption]
    {
        [ComposeOption(names, option, .flag(option), help: help)]
    }

    static func value(_ option: RequestOption, _ names: String = "", help: String? = nil)
        -> [ComposeOption]
    {
        [ComposeOption(names, option, .value(option), help: help)]
    }

    fileprivate static func negation(_ option: RequestOption, _ names: String, help: String? = nil)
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
    static func ignored(_ options: String...) -> [ComposeOption] {
        options.map { ComposeOption($0.filter { $0 != "=" }, nil, .ignored(takesValue: $0.hasSuffix("="))) }
    }

    static func refused(_ options: String..., fix: String) -> [ComposeOption] {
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
            .ignored("D debug", "l log-level=", "tls", "tlsverify", "tlscacert=", "tlscert=", "tlskey="),
        ] as [[ComposeOption]]).flatMap { $0 }
    }

    /// The global compose options, which precede the subcommand.
    static var leadingOptions: [ComposeOption] {
        ([
            .value(.file, "f"), .value(.projectName, "p"), .value(.profile), .value(.envFile),
            .value(.projectDirectory),
            .flag(.diff, "dry-run"),
            .ignored(
                "ansi=", "no-ansi", "progress=", "parallel=", "verbose", "compatibility", "all-resources"),
            .refused("insecure-registry", fix: "list the registry in registries.conf"),
        ] as [[ComposeOption]]).flatMap { $0 }
    }

    var options: [ComposeOption] { (optionGroups + [.flag(.diff, "dry-run")]).flatMap { $0 } }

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
            [.flag(.volumes, "v volumes volume"), .value(.timeout, "t"), .flag(.removeOrphans), .value(.rmi)]
        case .start: [.flag(.wait), .value(.waitTimeout)]
        case .stop: [.value(.timeout, "t")]
        case .restart: [.value(.timeout, "t"), .flag(.noDeps)]
        case .rm:
            [
                .flag(.force, "f"), .flag(.stop, "s"),
                .flag(.volumes, "v", help: "Also remove anonymous volumes."), .ignored("a all"),
            ]
        case .kill:
            [
                .value(.signal, "s"),
                .flag(.removeOrphans, help: "Include services not defined in the compose file."),
            ]
        case .scale: [.flag(.noDeps)]
        case .wait: [.flag(.downProject)]
        case .run: ComposeSubcommand.programOptions + ComposeSubcommand.runOptions
        case .exec:
            ComposeSubcommand.programOptions + [
                .flag(.detach, "d", help: "Run the command in the background."), .value(.index),
                .refused("privileged", fix: "add the capability with cap_add in the file"),
            ]
        case .cp:
            [
                .value(.index),
                .flag(.archive, "a", help: "Make the service's user the owner of copied files."),
                .flag(.followLink, "L"), .ignored("all"),
            ]
        case .ps:
            [
                .flag(.all, "a"), .flag(.quiet, "q"), .flag(.services), .value(.status), .value(.filter),
                .value(.format),
                .negation(.noOrphans, "orphans"), .flag(.noTrunc),
            ]
        case .logs:
            [
                .flag(.follow, "f"), .value(.tail, "n"), .flag(.timestamps, "t"), .value(.since),
                .value(.until), .value(.index),
                .flag(.noLogPrefix), .ignored("no-color"),
            ]
        case .config: ComposeSubcommand.configOptions
        case .pull:
            [
                .value(.policy), .flag(.includeDeps), .flag(.ignoreBuildable), .flag(.ignorePullFailures),
                .ignored("q quiet", "parallel", "no-parallel"),
            ]
        case .build: ComposeSubcommand.buildOptions
        case .port: [.value(.index), .value(.protocol)]
        case .ls: [.flag(.all, "a"), .flag(.quiet, "q"), .value(.filter), .value(.format)]
        case .images, .volumes: [.flag(.quiet, "q"), .value(.format)]
        case .top: []
        case .version: [.value(.format, "f"), .flag(.short)]
        }
    }

    private static let creationOptions: [[ComposeOption]] = [
        .flag(.build), .flag(.noBuild), .value(.policy, "pull"), .flag(.forceRecreate), .flag(.noRecreate),
        .flag(.removeOrphans), .value(.scale), .ignored("quiet-pull", "y yes"),
    ]

    private static let startOptions: [[ComposeOption]] = [
        .flag(.detach, "d"), .flag(.wait), .value(.waitTimeout), .flag(.noDeps), .flag(.alwaysRecreateDeps),
        .flag(.noStart),
        .value(.timeout, "t"), .flag(.renewAnonVolumes, "V"), .value(.exitCodeFrom), .flag(.abortOnExit),
        .flag(.abortOnFailure),
        .value(.attach), .value(.noAttach), .flag(.attachDependencies), .flag(.noLogPrefix),
        .flag(.timestamps),
        .ignored("no-color", "quiet-build", "menu"),
        .refused("w watch", fix: "run up -d --build after a change"),
    ]

    private static let programOptions: [[ComposeOption]] = [
        .flag(.noTerminal, "T no-tty no-TTY"), .negation(.noInput, "i interactive"),
        .negation(.noTerminal, "t tty", help: "Allocate a pseudo-TTY; =false disables it."),
        .value(.env, "e"), .value(.user, "u"), .value(.workdir, "w"),
    ]

    private static let runOptions: [[ComposeOption]] = [
        .value(.envFromFile), .value(.volume, "v"), .value(.entrypoint), .flag(.noDeps), .flag(.build),
        .value(.policy, "pull"),
        .value(.capDrop), .flag(.removeOrphans),
        .ignored("rm", "name=", "l label=", "q quiet", "quiet-pull", "quiet-build"),
        .refused("d detach", fix: "end the command with &, or add a service and use up -d"),
        .refused(
            "p publish", "P service-ports", "use-aliases",
            fix: "a one-off run cannot accept connections; add a service, and use up"),
        .refused("cap-add", fix: "add the capability with cap_add in the file"),
    ]

    private static let configOptions: [[ComposeOption]] = [
        .flag(.quiet, "q", help: "Only validate the project."), .value(.output, "o"),
        .value(.format, help: "yaml or json."),
        .flag(.services), .flag(.volumes, help: "Print the names of the volumes."), .flag(.networks),
        .flag(.profiles), .flag(.images),
        .refused("hash", fix: "use mesh apply --diff to see what has changed"),
        .refused(
            "variables", "environment", "models", "no-consistency", "no-env-resolution", "no-interpolate",
            "no-normalize",
            "no-path-resolution", "resolve-image-digests", "lock-image-digests",
            fix: "use \(RealDockerLocator.compose) config, which needs no engine"),
    ]

    private static let buildOptions: [[ComposeOption]] = [
        .flag(.pull), .flag(.noCache), .value(.buildArg), .value(.ssh), .flag(.withDependencies),
        .ignored("q quiet", "parallel", "compress", "force-rm", "no-rm", "m memory=", "progress="),
        .refused(
            "push", "builder", "print", "check", "sbom", "provenance",
            fix: "build with docker or buildah, and name the image with image:"),
    ]
}
