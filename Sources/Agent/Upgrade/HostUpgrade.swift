// `mesh upgrade-host REQUEST`: brings this host to a release, or back to the one that it had.
//
// Theory of operation
//
//   keep the former executables ──► install ──► trial launch ──► node ──► each sidecar ──► runner
//
//   Each step looks at what runs, and does only what is missing, so an upgrade that was interrupted can be repeated. After
//   a failure the former executables are put back, and the same steps lead to them. `UpgradeService` starts this process
//   with its lock as standard input, and reads its reports from standard output.

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import SidecarProtocol
import SystemIO
import Workloads

package final class HostUpgrade {
    /// A hidden subcommand.
    static let subcommand = "upgrade-host"

    private let request: UpgradeRequest
    private let directories: MeshDirectories
    private let paths: MeshPaths
    private var installation: Installation
    /// The node and the runner, from their end until the next one answers; with the unit that ran each.
    private var stopped: [ReleaseFile: String?] = [:]
    /// The sidecar whose successor is awaited.
    private var replaced: RunningSidecar?

    package static func runIfNamed(_ words: [String]) {
        guard words.count == 2, words[0] == subcommand else { return }
        // No program that is started here may hold the lock.
        _ = mesh_close_range(3, .max)
        _ = fcntl(STDIN_FILENO, F_DUPFD_CLOEXEC, 3)
        dup2(open("/dev/null", O_RDONLY | O_CLOEXEC), STDIN_FILENO)
        chdir("/")
        guard let request = try? UpgradeRequest(JSON(parsing: Array(words[1].utf8)) ?? .null)
        else { exit(64) }
        HostUpgrade(request, MeshDirectories()).run()
        exit(0)
    }

    private init(_ request: UpgradeRequest, _ directories: MeshDirectories) {
        self.request = request
        self.directories = directories
        paths = directories.paths
        installation = Installation(paths, for: request.digests)
    }

    // MARK: Reports

    static func failure(_ failure: CommandError) -> JSON {
        .object(["end": .bool(true), "what": .text(failure.what), "fix": .text(failure.fix)])
    }

    private func report(_ json: JSON) {
        try? StandardOutput.write(json.adding(["id": .text(request.id)]).bytes + [10])
    }

    private func say(_ line: String) { report(.object(["line": .text(line)])) }

    // MARK: Forward and back

    private func run() {
        var outcome: JSON
        do {
            let files = try installation.neededFiles()
            try keepFormer()
            do {
                try install(files)
                try tryLaunch()
                let left = try replaceProcesses(
                    waitSeconds: request.waitSeconds, readySeconds: request.readySeconds,
                    takesLeaders: request.takesLeaders)
                outcome = .object(["end": .bool(true), "leaders": .number(left)])
            } catch {
                outcome = HostUpgrade.failure(goBack(after: CommandError(error)))
                if files == [.package] {
                    say("dpkg may list the new version until a package is installed again")
                }
            }
        } catch {
            outcome = HostUpgrade.failure(CommandError(error))
        }
        ReleaseFile.removeAll(in: paths.nextReleaseDirectory)
        report(outcome)
    }

    private func goBack(after failure: CommandError) -> CommandError {
        say("going back: \(failure.what)")
        do {
            var sources: [ReleaseFile: String] = [:]
            for file in ReleaseFile.executables {
                installation.wanted[file] = installation.digests.of(
                    file.path(in: paths.formerReleaseDirectory))
            }
            for file in installation.outdatedFiles {
                sources[file] = file.path(in: paths.formerReleaseDirectory)
            }
            try ReleaseFile.copy(sources, to: installation.directory)
            for file in [ReleaseFile.node, .runner] where stopped[file] != nil { try start(file) }
            if let replaced, !replaced.revive() {
                throw CommandError("\(replaced.name) has no sidecar", fix: "see mesh status")
            }
            _ = try replaceProcesses(
                waitSeconds: 0, readySeconds: RunningSidecar.recoverySeconds, takesLeaders: true)
            return CommandError("\(failure.what), so the former executables run again", fix: failure.fix)
        } catch {
            return CommandError(
                "\(failure.what), and going back has failed: \(CommandError(error).what)",
                fix: "install the former release again, which \(paths.formerReleaseDirectory) holds")
        }
    }

    // MARK: Files

    /// An upgrade that is repeated, or comes back for its leaders, keeps the saved executables of its first attempt.
    private func keepFormer() throws {
        let directory = paths.formerReleaseDirectory
        let mark = Array(ReleaseFile.executables.compactMap { request.digests[$0] }.joined().utf8)
        let markFile = directory + "/before"
        let outdated = installation.outdatedFiles
        let isKept = (try? FileContent.read(markFile, atMost: 1_024)) == mark
        guard !isKept || !outdated.isEmpty else { return }
        var sources: [ReleaseFile: String] = [:]
        for file in ReleaseFile.executables { sources[file] = file.path(in: installation.directory) }
        // Where the release is installed already, only its running predecessors have the former files.
        let own = try installation.survey().sidecars.first {
            $0.instance.directory.hasPrefix(paths.instancesDirectory + "/")
        }
        for (file, process) in [
            (ReleaseFile.sidecar, own?.process), (.node, installation.process(of: .node)),
        ] {
            guard !outdated.contains(file), let path = process.map({ "/proc/\($0)/exe" }),
                installation.digests.of(path).map({ $0 != request.digests[file] }) == true
            else { continue }
            sources[file] = path
        }
        try KeyFiles.makeDirectory(directory)
        ReleaseFile.removeAll(in: directory)
        try ReleaseFile.copy(
            sources.filter { link($0.value, $0.key.path(in: directory)) != 0 }, to: directory)
        try KeyFiles.replace(markFile, mark)
    }

    private func install(_ files: [ReleaseFile]) throws {
        guard !files.isEmpty else { return }
        if files == [.package] {
            try installPackage(ReleaseFile.package.path(in: paths.nextReleaseDirectory))
        } else {
            let sources = Dictionary(
                uniqueKeysWithValues: files.map { ($0, $0.path(in: paths.nextReleaseDirectory)) })
            try ReleaseFile.copy(sources, to: installation.directory, digests: request.digests)
        }
        if let file = installation.outdatedFiles.first {
            throw CommandError(
                "\(file.path(in: installation.directory)) isn't the new one after the installation",
                fix: "see dpkg --verify mesh")
        }
        say("installed in \(installation.directory)")
    }

    private func installPackage(_ path: String) throws(CommandError) {
        guard installation.digests.of(path) == request.digests[.package] else {
            throw CommandError("the package has changed during the upgrade", fix: "try again")
        }
        // dpkg refuses to work without root's directories on the PATH.
        let searchPath = getenv("PATH").map { String(cString: $0) } ?? "/usr/bin:/bin"
        let run = try ToolRun.run([
            "env", "PATH=\(searchPath):/usr/sbin:/sbin", "DEBIAN_FRONTEND=noninteractive", "dpkg",
            "--install",
            path,
        ])
        guard run.hasSucceeded else {
            let said = run.errorOutput.split(separator: "\n").prefix(3).joined(separator: " ")
            throw CommandError("dpkg has failed: \(said)", fix: "install the package by apt on that host")
        }
    }

    /// Executables for another processor, or that need other libraries, fail here before any workload depends on them.
    private func tryLaunch() throws(CommandError) {
        let deadline = monotonicMilliseconds() + 60_000
        let trials = [
            [ReleaseFile.command.path(in: installation.directory), "--version"],
            [
                ReleaseFile.launcher.path(in: installation.directory), "--name", "mesh/upgrade-trial",
                "--join",
                "--", "true",
            ],
        ]
        for words in trials {
            let run = try ToolRun.run(words, hasStalled: { monotonicMilliseconds() > deadline })
            guard !run.hasSucceeded else { continue }
            let said = run.errorOutput.split(separator: "\n").joined(separator: " ")
            throw CommandError(
                "the new release can't start a workload (\(said.isEmpty ? run.lastFailure : said))",
                fix: "name a release that was built for this host")
        }
    }

    // MARK: Processes

    /// - Returns: how many leaders are left.
    private func replaceProcesses(waitSeconds: Int, readySeconds: Int, takesLeaders: Bool) throws -> Int {
        let survey = try installation.survey()
        if survey.needsNewNode { try restart(.node) }
        let due = survey.sidecars.filter { takesLeaders || !$0.leads }
        for sidecar in due {
            replaced = sidecar
            let runs = try sidecar.replace(waitSeconds: waitSeconds, readySeconds: readySeconds)
            replaced = nil
            say("\(sidecar.name) \(runs ? "is replaced" : "has ended meanwhile")")
        }
        if survey.needsNewRunner { try restart(.runner) }
        return survey.sidecars.count - due.count
    }

    private func restart(_ file: ReleaseFile) throws {
        guard let process = installation.process(of: file) else { return }
        let group = String(
            decoding: (try? FileContent.read("/proc/\(process)/cgroup", atMost: 4_096)) ?? [], as: UTF8.self)
        let units = file == .node ? ["mesh-node.service", "mesh-system.service"] : ["mesh-runner.service"]
        let isLinked = file == .node && (try? RunningNode(directories).status().neighbours > 0) == true
        stopped[file] = .some(units.first { group.hasSuffix("/\($0)\n") })
        let pidfd = mesh_pidfd_open(process)
        defer { if pidfd >= 0 { close(pidfd) } }
        kill(process, SIGTERM)
        guard pidfd < 0 || Poll.wait(for: .input(pidfd), milliseconds: 30_000) == .ready else {
            throw CommandError("\(file.rawValue) doesn't end", fix: "look at process \(process)")
        }
        try start(file)
        // New sidecars have to hear of their callees, and the next host's work needs this one's heartbeat.
        if isLinked { _ = try RunningNode(directories).isLinked(within: 30) }
        if file == .runner { try? DomainHosts.running(paths)?.waitUntilHeard() }
        say("\(file.rawValue) has restarted")
    }

    private func start(_ file: ReleaseFile) throws {
        if case let unit?? = stopped[file] {
            if geteuid() != 0 { setenv("XDG_RUNTIME_DIR", "/run/user/\(geteuid())", 0) }
            if ServiceUnit(unit).control(["--quiet", "restart", unit]) {
                _ = waitUntil(seconds: 10) { installation.process(of: file) != nil }
            }
        }
        if file == .node {
            _ = try RunningNode(directories)
        } else {
            _ = try RunnerClient.started(directories).list()
        }
        stopped.removeValue(forKey: file)
    }
}
