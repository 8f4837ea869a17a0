// The options of a `ProjectRequest`. The plain verbs and `mesh compose` spell them in their own grammars, and share the help.

import ArgumentParser

enum RequestOption: String, CaseIterable {
    // Flags.
    case json, diff, pull, build, wait, local, volumes, replace, detach, deps, timestamps, force, stop, all,
        quiet
    case services, networks, profiles, images, follow, archive, short
    /// docker compose's defaults and exit codes.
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
        let (text, valueName): (String, String?) = RequestOption.texts[self] ?? ("", nil)
        return ArgumentHelp(text, valueName: valueName)
    }

    /// The help, and the name of the value.
    private static let texts: [RequestOption: (String, String?)] = [
        .diff: ("Show the changes without making them.", nil),
        .file: ("A compose file; a later one overrides those before it.", "file"),
        .projectName: ("The project's name; by default that of its directory.", "name"),
        .profile: ("Also use the services of this profile.", "name"),
        .envFile: ("Variables for the compose file, instead of the .env beside it.", "file"),
        .projectDirectory: ("The base of relative paths; by default the directory of the first file.", "dir"),
        .detach: ("Return once the services have started.", nil),
        .wait: ("Return once the services run and are healthy.", nil),
        .waitTimeout: ("Fail if the services aren't ready after this time.", "seconds"),
        .build: ("Rebuild the images with build:.", nil),
        .noBuild: ("Build no image, even if it is missing.", nil),
        .pull: ("Pull the base images again.", nil),
        .policy: ("When to pull images: always, missing or never.", "when"),
        .deps: ("Start the service's dependencies first.", nil),
        .noDeps: ("Leave all other services as they are.", nil),
        .forceRecreate: ("Replace the services' containers, even if nothing has changed.", nil),
        .alwaysRecreateDeps: ("Replace the containers of their dependencies.", nil),
        .noRecreate: ("Start existing services as they are, even if the file has changed.", nil),
        .noTrunc: ("Don't shorten ids, commands and mounts.", nil),
        .noStart: ("Create the services, and don't start them.", nil),
        .removeOrphans: ("Include the services that the file no longer names, and remove them.", nil),
        .scale: ("Run this many replicas of a service, whatever the file says.", "service=count"),
        .timeout: ("Kill a program that hasn't stopped after this time.", "seconds"),
        .renewAnonVolumes: ("Replace the containers, and give them empty anonymous volumes.", nil),
        .exitCodeFrom: (
            "Stop the services when the first one exits, and return this one's exit code.", "service"
        ),
        .abortOnExit: ("Stop the services when the first one exits.", nil),
        .abortOnFailure: ("Stop the services when the first one fails.", nil),
        .attach: ("Show only the output of this service.", "service"),
        .noAttach: ("Don't show the output of this service.", "service"),
        .attachDependencies: ("Also show the output of dependencies.", nil),
        .noLogPrefix: ("Don't start each line with the service's name.", nil),
        .timestamps: ("Start each line with its time.", nil),
        .volumes: ("Also remove the services' volumes.", nil),
        .rmi: ("Also remove images from this host: local for built ones without a name, or all.", "which"),
        .force: ("Don't ask before removing.", nil),
        .stop: ("Stop running services, and remove them too.", nil),
        .signal: ("The signal to send; by default SIGKILL.", "signal"),
        .downProject: ("Remove the project's services afterwards.", nil),
        .noTerminal: ("Give the program no terminal.", nil),
        .noInput: ("With =false the program gets no input.", nil),
        .env: ("Set a variable. A name alone passes its current value.", "name=value"),
        .envFromFile: ("Set the variables of this file.", "file"),
        .user: ("Run as this user, with an optional :GROUP.", "user"),
        .workdir: ("The working directory.", "dir"),
        .volume: ("Also mount this directory or volume.", "source:target"),
        .entrypoint: ("Replace the entrypoint.", "command"),
        .capDrop: ("Drop this capability.", "name"),
        .index: ("Use this replica, counted from 1.", "number"),
        .archive: ("Give copied files the owner that they don't get by default.", nil),
        .followLink: ("If the source is a link, copy its target.", nil),
        .all: ("Include the stopped ones.", nil),
        .quiet: ("Print only ids or names.", nil),
        .services: ("Print only the names of the services.", nil),
        .status: ("Only containers in this state: running, restarting, created, exited or dead.", "state"),
        .filter: ("Only those that match status=STATE, or name=TEXT for projects.", "filter"),
        .noOrphans: ("With =false, leave out the services that the file no longer names.", nil),
        .format: ("The format of the output, such as json.", "format"),
        .follow: ("Follow the output.", nil),
        .tail: ("Only the last lines of each service, or all.", "lines"),
        .since: ("Only from then on: 10m ago, or 2026-03-01T12:30:00Z.", "time"),
        .until: ("Only before then.", "time"),
        .output: ("Write to this file.", "file"),
        .networks: ("Print the names of the networks.", nil),
        .profiles: ("Print the names of the profiles.", nil),
        .images: ("Print the names of the images.", nil),
        .includeDeps: ("Also pull the images of their dependencies.", nil),
        .ignoreBuildable: ("Leave out the services with build:.", nil),
        .ignorePullFailures: ("Exit with 0 even if an image can't be pulled.", nil),
        .noCache: ("Run each step of the build again.", nil),
        .buildArg: ("Set a build argument.", "name=value"),
        .ssh: ("Let the build use this ssh agent or key.", "id[=path]"),
        .withDependencies: ("Also build the images of their dependencies.", nil),
        .protocol: ("tcp or udp.", "protocol"),
        .short: ("Print only the version number.", nil),
    ]
}
