// `mesh upgrade-host REQUEST`: carries out the steps of an `UpgradeController` on this host.
//
// Each step inspects what is running and does only what is missing, so an interrupted upgrade can be repeated. `UpgradeRequestHandler`
// starts this process with its lock as standard input, and reads its reports from standard output.

import AgentLogic
import CLinuxShims
import Glibc
import HostClient
import HostSupport
import SidecarProtocol
import SystemIO
import Workloads

package final class HostUpgradeExecutor {
    private typealias Controller = UpgradeController<CommandError>

    /// The name of the hidden subcommand that runs the upgrade.
    static let subcommand = "upgrade-host"

    private let request: UpgradeStepRequest
    private let directories: MeshDirectories
    private let paths: MeshPaths
    private var installation: InstalledRelease
    /// The release files that had to be transferred to this host for the upgrade.
    private var files: [ReleaseFile] = []
    /// The systemd unit that ran each daemon before the upgrade.
    private var units: [Controller.Daemon: String] = [:]
    /// The sidecars that ran another release when this host's processes were last inspected.
    private var sidecars: [SidecarReplacer] = []

    package static func runIfUpgradeSubcommand(arguments words: [String]) {
        guard words.count == 2, words[0] == subcommand else { return }
        // Standard input holds the upgrade's lock. Move the lock to a close-on-exec descriptor, so that programs started from
        // here don't inherit it.
        _ = mesh_close_range(3, .max)
        _ = fcntl(STDIN_FILENO, F_DUPFD_CLOEXEC, 3)
        dup2(open("/dev/null", O_RDONLY | O_CLOEXEC), STDIN_FILENO)
        chdir("/")
        guard let request = try? UpgradeStepRequest(JSON(parsing: Array(words[1].utf8)) ?? .null)
        else { exit(64) }
        HostUpgradeExecutor(request, MeshDirectories()).run()
        exit(0)
    }

    private init(_ request: UpgradeStepRequest, _ directories: MeshDirectories) {
        self.request = request
        self.directories = directories
        paths = directories.paths
        installation = InstalledRelease(paths, for: request)
    }

    // MARK: Reports

    static func failureReport(_ failure: CommandError) -> JSON {
        .object(["end": .bool(true), "what": .text(failure.what), "fix": .text(failure.fix)])
    }

    private func printJSONReport(_ json: JSON) {
        try? StandardOutput.write(json.addingMembers(["id": .text(request.id)]).bytes + [10])
    }

    private func reportProgress(_ line: String) { printJSONReport(.object(["line": .text(line)])) }

    // MARK: Steps

    private func run() {
        let outcome: JSON
        do { outcome = .object(["end": .bool(true), "leaders": .number(try runUpgradeSteps())]) } catch {
            outcome = HostUpgradeExecutor.failureReport(error)
        }
        _ = try? removeTree(paths.nextReleaseDirectory)
        printJSONReport(outcome)
    }

    /// Runs all steps of the upgrade. Returns the number of sidecars that still have to be replaced and whose instance is the
    /// Raft leader of a state store.
    private func runUpgradeSteps() throws(CommandError) -> Int {
        files = try installation.filesToTransfer()
        var running: Set<Controller.Daemon> = []
        for daemon in Controller.Daemon.allCases {
            guard
                let process = installation.daemonProcessID(
                    of: HostUpgradeExecutor.executableReleaseFile(of: daemon))
            else {
                continue
            }
            running.insert(daemon)
            units[daemon] = HostUpgradeExecutor.systemdUnitName(of: process)
        }
        var controller = Controller(
            source: files.isEmpty ? .installed : files == [.package] ? .package : .executables,
            running: running, takesLeaders: request.takesLeaders)
        while let step = controller.step {
            if step == .restoreExecutables, case .wentBack(let failure) = controller.end {
                reportProgress("rolling back: \(failure.what)")
            }
            do {
                controller.finishCurrentStep(with: try perform(step, isGoingBack: controller.isRollingBack))
            } catch {
                controller.finishCurrentStep(with: .failed(CommandError(error)))
            }
        }
        switch controller.end {
        case .upgraded(let leaders): return leaders
        case .unchanged(let failure):
            throw CommandError("\(failure.what), so nothing was upgraded", fix: failure.fix)
        case .wentBack(let failure):
            throw CommandError("\(failure.what), so the upgrade was rolled back", fix: failure.fix)
        case .stuck(let failure, let next):
            throw CommandError(
                "\(failure.what), and the rollback failed: \(next.what)",
                fix: "reinstall the previous release from \(paths.formerReleaseDirectory)")
        }
    }

    private func perform(_ step: Controller.UpgradeStep, isGoingBack: Bool) throws -> Controller.StepOutcome {
        switch step {
        case .keepFormer: try savePreviousRelease()
        case .addDependencies:
            try DebianPackage(file: verifiedNewPackagePath()).installDependencies(
                reportProgress: reportProgress)
        case .tryNext:
            try ReleaseSmokeTest(directory: completeNextReleaseDirectory()).runIsolated(from: paths)
        case .tryFormer:
            try ReleaseSmokeTest(directory: paths.formerReleaseDirectory).runIsolated(from: paths)
        case .install: try installNewRelease()
        case .tryInstalled: try ReleaseSmokeTest(directory: installation.directory).runOnHost()
        case .survey: return .surveyed(try findOutdatedProcesses())
        case .restart(let daemon): try restart(daemon)
        case .replaceSidecar(let index):
            let runs: Bool = try sidecars[index].replaceAndWaitUntilReady(
                drainSeconds: isGoingBack ? 0 : request.waitSeconds,
                readySeconds: isGoingBack ? SidecarReplacer.recoverySeconds : request.readySeconds)
            reportProgress(
                runs
                    ? "replaced the sidecar of \(sidecars[index].name)"
                    : "skipped \(sidecars[index].name), which is no longer running")
        case .restoreExecutables: try rollBackExecutables()
        case .start(let daemon):
            if installation.daemonProcessID(of: HostUpgradeExecutor.executableReleaseFile(of: daemon)) == nil
            {
                try start(daemon)
            }
        case .reviveSidecar(let index):
            guard sidecars[index].restartAfterRollback() else {
                throw CommandError(
                    "cannot restart the sidecar of \(sidecars[index].name)", fix: "see mesh status")
            }
        case .restorePackage: try reinstallPreviousDebianPackage()
        }
        return .done
    }

    // MARK: Files

    /// Saves the current release for a rollback. A later attempt at the same upgrade retains the saved release if no files are
    /// left to install. Such an attempt repeats the upgrade, or resumes it to replace the sidecars of Raft leaders.
    private func savePreviousRelease() throws {
        let directory = paths.formerReleaseDirectory
        let mark = Array(ReleaseFile.executables.compactMap { request.digests[$0] }.joined().utf8)
        let markFile = directory + "/before"
        let outdated = installation.outdatedFiles
        let isKept = (try? FileContent.read(markFile, atMost: 1_024)) == mark
        guard !isKept || !files.isEmpty else { return }
        var sources: [ReleaseFile: String] = [:]
        for file in ReleaseFile.executables { sources[file] = file.path(in: installation.directory) }
        // If the new release is already installed, the previous executables are no longer in the installation directory. Copy
        // them from the processes that still run them.
        let own = try installation.findOutdatedProcesses().sidecars.first {
            $0.instance.directory.hasPrefix(paths.instancesDirectory + "/")
        }
        for (file, process) in [
            (ReleaseFile.sidecar, own?.process), (.node, installation.daemonProcessID(of: .node)),
        ] {
            guard !outdated.contains(file), let path = process.map({ "/proc/\($0)/exe" }),
                installation.digests.digest(path).map({ $0 != request.digests[file] }) == true
            else { continue }
            sources[file] = path
        }
        try KeyFiles.makeDirectory(directory)
        ReleaseFile.removeAll(in: directory)
        try ReleaseFile.copy(
            sources.filter { link($0.value, $0.key.path(in: directory)) != 0 }, to: directory)
        if files == [.package], DebianPackage.installed != nil {
            try DebianPackage.repackInstalledPackage(into: ReleaseFile.package.path(in: directory))
        }
        try KeyFiles.writeAtomically(markFile, mark)
    }

    private func verifiedNewPackagePath() throws(CommandError) -> String {
        let path: String = ReleaseFile.package.path(in: paths.nextReleaseDirectory)
        guard installation.digests.digest(path) == request.digests[.package] else {
            throw CommandError("the package changed during the upgrade", fix: "try again")
        }
        return path
    }

    /// Completes the next release's directory by adding the executables that weren't transferred, and returns that directory. The
    /// added executables come from the package, or else from the current installation.
    private func completeNextReleaseDirectory() throws -> String {
        let directory: String = paths.nextReleaseDirectory
        let source = try UpgradeSourceFiles(
            files == [.package] ? verifiedNewPackagePath() : installation.directory, paths)
        for file in ReleaseFile.executables where !files.contains(file) {
            try file.writeTemporaryFile(
                in: directory, digest: request.digests[file], source.chunkReader(of: [file]))
            try file.moveIntoPlace(in: directory)
        }
        return directory
    }

    private func installNewRelease() throws {
        if files == [.package] {
            try DebianPackage.install(verifiedNewPackagePath(), reportProgress: reportProgress)
        } else {
            try replaceOutdatedFiles(withCopiesFrom: paths.nextReleaseDirectory)
        }
        if let file = installation.outdatedFiles.first {
            throw CommandError(
                "\(file.path(in: installation.directory)) was not updated by the installation",
                fix: "see dpkg --verify mesh")
        }
        reportProgress("installed the new release in \(installation.directory)")
    }

    private func replaceOutdatedFiles(withCopiesFrom directory: String) throws {
        let sources = Dictionary(
            uniqueKeysWithValues: installation.outdatedFiles.map { ($0, $0.path(in: directory)) })
        try ReleaseFile.copy(sources, to: installation.directory, digests: installation.wanted)
    }

    private func rollBackExecutables() throws {
        for file in ReleaseFile.executables {
            installation.wanted[file] = installation.digests.digest(
                file.path(in: paths.formerReleaseDirectory))
        }
        try replaceOutdatedFiles(withCopiesFrom: paths.formerReleaseDirectory)
    }

    private func reinstallPreviousDebianPackage() throws(CommandError) {
        let path: String = ReleaseFile.package.path(in: paths.formerReleaseDirectory)
        if FileStatus(path) != nil {
            try DebianPackage.install(path, reportProgress: reportProgress)
        } else if DebianPackage.isOwnedByPackage(ReleaseFile.launcher.path(in: installation.directory)) {
            reportProgress("dpkg lists the new version until a package is installed again")
        }
    }

    // MARK: Processes

    private static func executableReleaseFile(of daemon: Controller.Daemon) -> ReleaseFile {
        daemon == .node ? .node : .runner
    }

    private static func systemdUnitName(of process: pid_t) -> String? {
        let group = String(
            decoding: (try? FileContent.read("/proc/\(process)/cgroup", atMost: 4_096)) ?? [], as: UTF8.self)
        return ["mesh-node.service", "mesh-system.service", "mesh-runner.service"].first {
            group.hasSuffix("/\($0)\n")
        }
    }

    private func findOutdatedProcesses() throws -> Controller.OutdatedDaemonsAndSidecars {
        let survey: InstalledRelease.OutdatedProcessReport = try installation.findOutdatedProcesses()
        sidecars = survey.sidecars
        let outdated: [Controller.Daemon] =
            (survey.needsNewNode ? [.node] : []) + (survey.needsNewRunner ? [.runner] : [])
        return Controller.OutdatedDaemonsAndSidecars(
            outdated: Set(outdated), leads: sidecars.map(\.isStateLeader))
    }

    private func restart(_ daemon: Controller.Daemon) throws {
        let file: ReleaseFile = HostUpgradeExecutor.executableReleaseFile(of: daemon)
        let isLinked =
            daemon == .node && (try? RunningNodeClient(directories).status().neighbours > 0) == true
        if let process = installation.daemonProcessID(of: file), !InstalledRelease.terminate(process) {
            throw CommandError("\(file.rawValue) did not stop", fix: "check process \(process)")
        }
        try start(daemon)
        // Wait for the restarted daemon to reconnect to the other hosts. New sidecars need the node to find their callees, and
        // the upgrade of the next host needs this host's heartbeat.
        if isLinked { _ = try RunningNodeClient(directories).waitUntilAnotherNodeConnects(within: 30) }
        if daemon == .runner { try? DomainHosts.connectIfRunning(paths)?.waitForFirstHostStatuses() }
        reportProgress("\(file.rawValue) has restarted")
    }

    private func start(_ daemon: Controller.Daemon) throws {
        // Use the systemd unit only if it belongs to this daemon. If an earlier release started the node, the node is in the
        // runner's cgroup, and so appears to belong to the runner's unit.
        if let name = units[daemon], (daemon == .runner) == (name == "mesh-runner.service") {
            if geteuid() != 0 { setenv("XDG_RUNTIME_DIR", "/run/user/\(geteuid())", 0) }
            let unit = SystemdServiceUnit(name)
            // systemd refuses to start a unit that has failed several times in a row.
            _ = unit.runSystemctl(["--quiet", "reset-failed", name])
            if unit.runSystemctl(["--quiet", "restart", name]) {
                _ = waitUntil(seconds: 10) {
                    installation.daemonProcessID(of: HostUpgradeExecutor.executableReleaseFile(of: daemon))
                        != nil
                }
            }
        }
        if daemon == .node {
            _ = try RunningNodeClient(directories)
        } else {
            _ = try RunnerClient.connectOrStart(directories).listInstances()
        }
    }
}
