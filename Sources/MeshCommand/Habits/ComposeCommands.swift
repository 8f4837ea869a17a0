// The commands of docker compose, as spellings of mesh's own.

import AgentLogic
import Applications
import ArgumentParser
import CLinuxShims
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Placement
import SystemIO
import Volumes
import Workloads

/// A command about some services of a compose project.
protocol ServiceCommand: ProjectCommand {
    var services: [String] { get }
}

extension ServiceCommand {
    func read() throws -> (applied: AppliedFiles, compose: AppliedCompose) {
        let applied = try AppliedFiles(
            files, trustDomain: nil, options: compose, directories: options.directories.paths)
        guard let project = applied.compose else {
            throw CommandError(
                "none of these is a compose file", fix: "use mesh apply, mesh rm and mesh restart",
                exitCode: 2)
        }
        try project.refuseOutsiders(in: options.directories.paths)
        return (applied, project)
    }
}

enum StandingWork {
    /// The work of this host and of its domain.
    static func all(_ directories: MeshDirectories) throws -> [PlacedList.Work] {
        guard let runner = try RunnerClient.connectIfWorkloadsExist(directories) else { return [] }
        let domain: DomainHosts? = try DomainHosts(runner)
        try domain?.waitUntilHeard()
        return try DomainHosts(own: runner).placed().works + (domain?.placed().works ?? [])
    }

    /// Changes the orders of those of the workloads that have one.
    static func change(
        _ names: [WorkloadName], by change: OrderChange, _ options: ReportOptions,
        where isDue: (Bool) -> Bool = { _ in true }
    ) throws -> CommandOutput {
        let works: [PlacedList.Work] = try all(options.directories.value)
        var subjects = try ManagedNames.parse(["none"])
        subjects.names = names.filter { name in works.contains { $0.workload == name && isDue($0.isWanted) } }
            .map(\.description)
        return subjects.names.isEmpty
            ? ManagedOutcomes().answer(json: options.json) : try change.run(subjects, options)
    }
}

struct Up: ServiceCommand {
    static let configuration = CommandConfiguration(
        commandName: "up", abstract: "Apply a compose project, and follow its output.",
        discussion: """
            As in docker compose, Ctrl-C then stops the services. With -d it is mesh apply.

            Exit codes: 0 all run; 1 one doesn't; 2 a file is wrong; 130 stopped by Ctrl-C.
            """)

    @Argument(help: "Only these services, and those that they depend on.") var services: [String] = []
    @Flag(name: .shortAndLong, help: "Return once the services run.") var detach = false
    @Flag(help: "The same.") var wait = false
    @Flag(help: "Rebuild the images with build:.") var build = false
    @Option(help: ArgumentHelp("always: pull images again.", valueName: "when")) var pull = "missing"
    @Flag(help: "Remove services that the file no longer names.") var removeOrphans = false
    @Option(name: .customLong("found-file"), help: .private) var files: [String] = []
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var docker: DockerOptions
    @OptionGroup var options: ReportOptions

    var use: ProjectUse { .applies }
    var isDetached: Bool { detach || wait || options.json }

    func validate() throws {
        guard ["always", "missing", "policy"].contains(pull) else {
            throw ValidationError("--pull is always or missing, not \(pull)")
        }
    }

    func answer() throws -> CommandOutput {
        var apply = try Apply.parse([])
        (apply.files, apply.compose, apply.docker, apply.options) = (files, compose, docker, options)
        (apply.services, apply.build, apply.pull) = (services, build, pull == "always")
        var answer: CommandOutput = try apply.answer()
        guard removeOrphans, answer.exitCode == 0 else { return answer }
        let removed = try StandingWork.change(
            try read().compose.departed(in: options.directories.paths), by: .remove, options)
        answer.warning += options.json ? "" : removed.text
        return answer
    }

    func run() throws {
        let begin: Int = monotonicMilliseconds()
        try say(try answer())
        if !isDetached { try attach(to: try read().applied, since: begin) }
    }

    /// Runs `mesh logs` and `mesh stop`, which follow `MESH_HOST` by themselves.
    func attach(to applied: AppliedFiles, since begin: Int) throws {
        let names: [String] = try applied.workloads(of: services, withNeeds: true).map(
            \.spec.workload.description)
        let mesh: [String] = [try ProgramSearch.installed()]
        let signals: Int32 = TakenSignals.descriptor([SIGINT, SIGTERM])
        let since = "\((monotonicMilliseconds() - begin) / 1_000 + 1)s"
        var logs = ChildProcess(
            mesh + ["logs", "--follow", "--prefix", "--since", since] + options.directories.arguments + names)
        logs.unblocksSignals = true
        guard let process = logs.spawn() else {
            throw CommandError("mesh logs can't be started: \(errorText(errno))", fix: "try again")
        }
        var polled = [signals, mesh_pidfd_open(process)].map(Poll.Source.input)
        Poll.wait(for: &polled)
        guard Poll.events(of: .input(signals)) != 0 else {
            throw ExitCode(SSHHost.exitCode(of: ChildProcess.wait(for: process)))
        }
        ChildProcess.killAndReap(process)
        var stop = ChildProcess(mesh + ["stop"] + options.directories.arguments + names)
        stop.unblocksSignals = true
        throw ExitCode(stop.run() == 0 ? 130 : 1)
    }
}

struct Down: ServiceCommand {
    static let configuration = CommandConfiguration(
        commandName: "down", abstract: "Stop and remove the services of a compose project.",
        discussion:
            "Their volumes stay, unless --volumes is given. Exit codes: 0 they are gone; 1 not so; 2 a file is wrong."
    )

    @Argument(help: "Only these services.") var services: [String] = []
    @Flag(name: .shortAndLong, help: "Also remove the named volumes that aren't external, and their copies.")
    var volumes = false
    @Flag(help: "Also remove services that the file no longer names.") var removeOrphans = false
    @Option(name: .customLong("found-file"), help: .private) var files: [String] = []
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    var use: ProjectUse { .reads }

    func validate() throws {
        guard !volumes || services.isEmpty else {
            throw ValidationError("--volumes is for a whole project; use mesh volume remove")
        }
    }

    func answer() throws -> CommandOutput {
        let paths: MeshPaths = options.directories.paths
        let (applied, project) = try read()
        let titles: [String] = project.plan.project.namedVolumes.filter { volumes && !$0.isExternal }.map {
            "\(project.plan.namespace)/\($0.meshName)"
        }
        let own: [String] = titles.filter { FileStatus(ManagedVolume($0, in: paths).directory) != nil }
        for host in titles.isEmpty ? [] : try DomainHosts.ofVolumes(paths)?.all() ?? [] {
            guard
                let title = titles.first(where: { !own.contains($0) && host.hostStatus.volumes.contains($0) })
            else { continue }
            throw CommandError(
                "\(title) is on \(host.hostStatus.host), and nothing was changed",
                fix: "type mesh down, and then on that host: mesh volume remove \(title)")
        }
        let names: [WorkloadName] = try applied.workloads(of: services, withNeeds: false).map(\.spec.workload)
        var answer = try StandingWork.change(
            names + (removeOrphans ? project.departed(in: paths) : []), by: .remove, options)
        guard !own.isEmpty, answer.exitCode == 0 else { return answer }
        let removed: CommandOutput = try VolumeRemove.parse(own + options.directories.arguments).answer()
        answer.warning += removed.warning
        if !options.json { answer.text += removed.text }
        return answer
    }
}

struct Start: ServiceCommand {
    static let configuration = CommandConfiguration(
        commandName: "start", abstract: "Start the stopped services of a compose project.",
        discussion:
            "Those that run go on. Exit codes: 0 they run; 1 one doesn't, or was never applied; 2 a file is wrong."
    )

    @Argument(help: "Only these services, and those that they depend on.") var services: [String] = []
    @Option(name: .customLong("found-file"), help: .private) var files: [String] = []
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    var use: ProjectUse { .reads }

    func answer() throws -> CommandOutput {
        let names: [WorkloadName] = try read().applied.workloads(of: services, withNeeds: true).map(
            \.spec.workload)
        guard try StandingWork.all(options.directories.value).contains(where: { names.contains($0.workload) })
        else {
            throw CommandError("there is no service to start", fix: "mesh up -d makes them")
        }
        return try StandingWork.change(names, by: .restart, options) { isWanted in !isWanted }
    }
}

struct Pull: ServiceCommand {
    static let configuration = CommandConfiguration(
        commandName: "pull", abstract: "Pull the images of a compose project.",
        discussion: """
            The next mesh up runs them. Images with build: are left out. Exit codes: 0 all are here; 1 some aren't; 2 a file \
            is wrong.
            """)

    @Argument(help: "Only these services.") var services: [String] = []
    @Option(name: .customLong("found-file"), help: .private) var files: [String] = []
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    var use: ProjectUse { .reads }

    func answer() throws -> CommandOutput {
        let applied: AppliedFiles = try read().applied
        let built = Set(
            applied.workloads.compactMap(\.compose).flatMap(\.services).filter { $0.build != nil }.map(
                \.configuration.image.name))
        let chosen = try applied.workloads(of: services, withNeeds: false).compactMap(\.compose).flatMap(
            \.services)
        var pull = try ImagePull.parse(["none"])
        pull.names = Set(chosen.filter { $0.pulling != .never }.map(\.configuration.image.name)).subtracting(
            built + [""]
        ).sorted()
        pull.options = options
        return try pull.answer()
    }
}

struct Build: ServiceCommand {
    static let configuration = CommandConfiguration(
        commandName: "build", abstract: "Build the images of a compose project.",
        discussion: "The next mesh up runs them. Exit codes: 0 all are built; 1 one isn't; 2 a file is wrong."
    )

    @Argument(help: "Only these services.") var services: [String] = []
    @Flag(help: "Pull their base images again.") var pull = false
    @Option(name: .customLong("found-file"), help: .private) var files: [String] = []
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    var use: ProjectUse { .builds }

    func answer() throws -> CommandOutput {
        let (applied, project) = try read()
        try applied.refuseEscapes(options.directories.paths)
        try project.refuse()
        let chosen: [AppliedWorkload] = try applied.workloads(of: services, withNeeds: false).filter {
            $0.compose?.services.contains { $0.build != nil } == true
        }
        try ComposeNeeds(paths: options.directories.paths, isFresh: pull, rebuilds: true).bringImages(
            chosen, among: applied.workloads)
        var outcomes = ManagedOutcomes()
        for workload in chosen { outcomes.add(workload.spec.workload, "has its image") }
        return outcomes.answer(json: options.json)
    }
}
