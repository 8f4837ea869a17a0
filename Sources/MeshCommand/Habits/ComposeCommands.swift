// The commands of docker compose, as spellings of mesh's own.

import Applications
import ArgumentParser
import CLinuxShims
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Planning
import SystemIO
import Workloads

struct Up: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "up", abstract: "Apply a compose project, and follow its output.",
        discussion: """
            As in docker compose, Ctrl-C then stops the services. With -d it is mesh apply.

            Exit codes: 0 all run; 1 one doesn't; 2 a file is wrong; 130 stopped by Ctrl-C.
            """)

    @Argument(help: "Only these services, and those that they depend on.") var services: [String] = []
    @Flag(name: .shortAndLong, help: "Return once the services run.") var detach = false
    @Flag(help: "Return once the services run and are healthy.") var wait = false
    @Flag(help: "Rebuild the images with build:.") var build = false
    @Option(help: ArgumentHelp("always: pull images again.", valueName: "when")) var pull = "missing"
    @Flag(help: "Remove services that the file no longer names.") var removeOrphans = false
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var docker: DockerOptions
    @OptionGroup var options: ReportOptions

    var request: ProjectRequest {
        var request = ProjectRequest(.apply, files: [], compose, options)
        request.services = services
        request.set([.wait: wait, .build: build, .pull: pull == "always", .removeOrphans: removeOrphans])
        docker.fill(&request)
        return request
    }

    var isDetached: Bool { detach || wait || options.json }

    func validate() throws {
        guard ["always", "missing", "policy"].contains(pull) else {
            throw ValidationError("--pull is always or missing, not \(pull)")
        }
    }

    func run() throws {
        let begin: Int = monotonicMilliseconds()
        try answer().say()
        guard !isDetached else { return }
        try attach(to: try RequestedProject(request, nil).files, since: begin) { names in
            var executor = PlanExecutor(options.directories.value)
            try executor.run(.change(.stop, WorkloadSelection(names)))
            try executor.answer(json: false).say()
        }
    }

    /// Follows the services' output until Ctrl-C, and then has them stopped.
    func attach(to applied: AppliedFiles, since begin: Int, stop: ([WorkloadName]) throws -> Void) throws {
        let names: [WorkloadName] = try applied.workloads(of: services, withNeeds: true).map(\.spec.workload)
        let mesh: [String] = [try ProgramSearch.installed()]
        let signals: Int32 = TakenSignals.descriptor([SIGINT, SIGTERM])
        let since = "\((monotonicMilliseconds() - begin) / 1_000 + 1)s"
        var logs = ChildProcess(
            mesh + ["logs", "--follow", "--prefix", "--since", since] + options.directories.arguments
                + names.map(\.description))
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
        // A second Ctrl-C ends this command, and leaves the remaining services running.
        var received = mesh_signal()
        while mesh_read_signal(signals, &received) == 0 {}
        ChildProcess.resetSignals()
        try stop(names)
        throw ExitCode(130)
    }
}

struct Down: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "down", abstract: "Stop and remove the services of a compose project.",
        discussion:
            "Their volumes stay, unless --volumes is given. Exit codes: 0 they are gone; 1 not so; 2 a file is wrong."
    )

    @Argument(help: "Only these services.") var services: [String] = []
    @Flag(name: .shortAndLong, help: "Also remove the named volumes that aren't external, and their copies.")
    var volumes = false
    @Flag(help: "Also remove services that the file no longer names.") var removeOrphans = false
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    var request: ProjectRequest {
        var request = ProjectRequest(.down, files: [], compose, options)
        request.services = services
        request.set([.volumes: volumes, .removeOrphans: removeOrphans])
        return request
    }

    func validate() throws {
        guard !volumes || services.isEmpty else {
            throw ValidationError("--volumes is for a whole project; use mesh volume remove")
        }
    }
}

struct Start: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "start", abstract: "Start the stopped and crashed services of a compose project.",
        discussion:
            "Those that run go on. Exit codes: 0 they run; 1 one doesn't, or was never applied; 2 a file is wrong."
    )

    @Argument(help: "Only these services, and those that they depend on.") var services: [String] = []
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    var request: ProjectRequest {
        var request = ProjectRequest(.start, files: [], compose, options)
        request.services = services
        return request
    }
}

struct Pull: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "pull", abstract: "Pull the images of a compose project.",
        discussion: """
            The next mesh up runs them. Images with build: are left out. Exit codes: 0 all are here; 1 some aren't; 2 a file \
            is wrong.
            """)

    @Argument(help: "Only these services.") var services: [String] = []
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    var request: ProjectRequest {
        var request = ProjectRequest(.pull, files: [], compose, options)
        request.services = services
        return request
    }
}

struct Build: ProjectCommand {
    static let configuration = CommandConfiguration(
        commandName: "build", abstract: "Build the images of a compose project.",
        discussion: "The next mesh up runs them. Exit codes: 0 all are built; 1 one isn't; 2 a file is wrong."
    )

    @Argument(help: "Only these services.") var services: [String] = []
    @Flag(help: "Pull their base images again.") var pull = false
    @OptionGroup var compose: ComposeOptions
    @OptionGroup var options: ReportOptions

    var request: ProjectRequest {
        var request = ProjectRequest(.build, files: [], compose, options)
        request.services = services
        request.set([.pull: pull])
        return request
    }
}
