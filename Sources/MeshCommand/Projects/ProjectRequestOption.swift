// The options of a `ParsedProjectCommand`. mesh's top-level commands and `mesh compose` each have their own syntax for them, but share
// the help texts.

import ArgumentParser

enum ProjectRequestOption: String, CaseIterable {
    // Options without a value.
    case json, diff, pull, build, wait, local, volumes, replace, detach, deps, timestamps, force, stop, all,
        quiet
    case services, networks, profiles, images, follow, archive, short, interactive, tty
    /// Selects docker compose's defaults and exit codes.
    case compose
    case removeOrphans = "remove-orphans"
    case fromDocker = "from-docker"
    case ignoreDocker = "ignore-docker"
    case noBuild = "no-build"
    case noDeps = "no-deps"
    case noRecreate = "no-recreate"
    case noStart = "no-start"
    case forceRecreate = "force-recreate"
    case alwaysRecreateDeps = "always-recreate-deps"
    case renewAnonVolumes = "renew-anon-volumes"
    case attachDependencies = "attach-dependencies"
    case abortOnExit = "abort-on-container-exit"
    case abortOnFailure = "abort-on-container-failure"
    case noLogPrefix = "no-log-prefix"
    case downProject = "down-project"
    case followLink = "follow-link"
    case noTerminal = "no-tty"
    case noInput = "no-input"
    case noOrphans = "no-orphans"
    case noTrunc = "no-trunc"
    case noCache = "no-cache"
    case includeDeps = "include-deps"
    case ignoreBuildable = "ignore-buildable"
    case ignorePullFailures = "ignore-pull-failures"
    case withDependencies = "with-dependencies"

    // Options with values.
    case file, profile, scale, timeout, attach, rmi, signal, env, user, workdir, volume, entrypoint, index,
        status
    case filter, format, tail, since, until, output, policy, ssh, `protocol`
    /// The proxy variables from the `proxies` key of docker's config file.
    case proxy
    case projectName = "project-name"
    case projectDirectory = "project-directory"
    case envFile = "env-file"
    case waitTimeout = "wait-timeout"
    case exitCodeFrom = "exit-code-from"
    case noAttach = "no-attach"
    case envFromFile = "env-from-file"
    case capDrop = "cap-drop"
    case buildArg = "build-arg"

    var help: ArgumentHelp {
        let (text, valueName): (String, String?) = ProjectRequestOption.texts[self] ?? ("", nil)
        return ArgumentHelp(text, valueName: valueName)
    }

    /// Each option's help text, and the name under which the help shows the option's value.
    private static let texts: [ProjectRequestOption: (String, String?)] = [
        .diff: ("Show the changes without making them.", nil),
        .file: ("Compose file; later files override earlier ones.", "file"),
        .projectName: ("Project name (default: the directory name).", "name"),
        .profile: ("Enable this compose profile.", "name"),
        .envFile: ("Environment file to use instead of the project's .env.", "file"),
        .projectDirectory: (
            "Base directory for relative paths (default: the directory of the first file).", "dir"
        ),
        .detach: ("Return once the services have started.", nil),
        .wait: ("Wait until the services are running and healthy.", nil),
        .waitTimeout: ("Fail if the services aren't ready after this time.", "seconds"),
        .build: ("Rebuild services that have a build section.", nil),
        .noBuild: ("Don't build an image, even if it is missing.", nil),
        .pull: ("Pull the base images again.", nil),
        .policy: ("When to pull images: always, missing or never.", "when"),
        .deps: ("Start the service's dependencies first.", nil),
        .noDeps: ("Don't start or change other services.", nil),
        .forceRecreate: ("Recreate containers even if nothing has changed.", nil),
        .alwaysRecreateDeps: ("Recreate the containers of dependencies.", nil),
        .noRecreate: ("Don't recreate existing services, even if the file has changed.", nil),
        .noTrunc: ("Don't truncate IDs, commands and mounts.", nil),
        .noStart: ("Create the services without starting them.", nil),
        .removeOrphans: ("Remove services not defined in the compose file.", nil),
        .scale: ("Set a service's number of replicas, overriding the compose file.", "service=count"),
        .timeout: ("Kill a program that hasn't stopped after this time.", "seconds"),
        .renewAnonVolumes: ("Recreate containers with empty anonymous volumes.", nil),
        .exitCodeFrom: (
            "Stop all services when any exits, and return this service's exit code.", "service"
        ),
        .abortOnExit: ("Stop all services when any exits.", nil),
        .abortOnFailure: ("Stop all services when any fails.", nil),
        .attach: ("Show only the output of this service.", "service"),
        .noAttach: ("Don't show the output of this service.", "service"),
        .attachDependencies: ("Also show the output of dependencies.", nil),
        .noLogPrefix: ("Don't prefix each line with the service name.", nil),
        .timestamps: ("Show timestamps.", nil),
        .volumes: ("Also remove the services' volumes.", nil),
        .rmi: (
            "Also remove images from this host: local (built images without a custom name) or all.", "which"
        ),
        .force: ("Don't ask to confirm removal.", nil),
        .stop: ("Stop running services before removing them.", nil),
        .signal: ("Signal to send (default: SIGKILL).", "signal"),
        .downProject: ("Remove the project's services afterwards.", nil),
        .noTerminal: ("Don't allocate a pseudo-TTY.", nil),
        .noInput: ("Attach standard input; =false disables it.", nil),
        .env: ("Set an environment variable; a name alone passes its current value.", "name=value"),
        .envFromFile: ("Read environment variables from this file.", "file"),
        .user: ("Run as this user, with an optional :GROUP.", "user"),
        .workdir: ("The working directory.", "dir"),
        .volume: ("Also mount this directory or volume.", "source:target"),
        .entrypoint: ("Replace the entrypoint.", "command"),
        .capDrop: ("Drop this capability.", "name"),
        .index: ("Index of the replica, starting at 1.", "number"),
        .archive: ("Archive mode: override the default owner of copied files.", nil),
        .followLink: ("If the source is a link, copy its target.", nil),
        .all: ("Include stopped containers or projects.", nil),
        .quiet: ("Print only IDs or names.", nil),
        .services: ("Print only the names of the services.", nil),
        .status: ("Filter by state: running, restarting, created, exited or dead.", "state"),
        .filter: ("Filter by status=STATE, or by name=TEXT for projects.", "filter"),
        .noOrphans: ("Include services not defined in the compose file; =false omits them.", nil),
        .format: ("Output format, such as json.", "format"),
        .follow: ("Follow the output.", nil),
        .tail: ("Number of lines to show from the end of each log, or all.", "lines"),
        .since: ("Show logs since this time: relative (10m) or absolute (2026-03-01T12:30:00Z).", "time"),
        .until: ("Show logs before this time.", "time"),
        .output: ("Write to this file.", "file"),
        .networks: ("Print the names of the networks.", nil),
        .profiles: ("Print the names of the profiles.", nil),
        .images: ("Print the names of the images.", nil),
        .includeDeps: ("Also pull the images of dependencies.", nil),
        .ignoreBuildable: ("Skip services that have a build section.", nil),
        .ignorePullFailures: ("Exit with 0 even if an image can't be pulled.", nil),
        .noCache: ("Don't use the build cache.", nil),
        .buildArg: ("Set a build argument.", "name=value"),
        .ssh: ("Let the build use this ssh agent or key.", "id[=path]"),
        .withDependencies: ("Also build the images of dependencies.", nil),
        .protocol: ("tcp or udp.", "protocol"),
        .short: ("Print only the version number.", nil),
    ]
}
