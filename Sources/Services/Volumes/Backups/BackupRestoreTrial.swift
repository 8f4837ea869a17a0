// Tests a backup by starting a trial instance of the service on the restored volumes, and waiting until its health checks pass.
//
// The trial runs alongside the real service under another name, with no peers, egress or ports. Host directories are mounted read-only.

import AgentLogic
import Applications
import CLinuxShims
import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

struct BackupRestoreTrial {
    @Boxed private var spec: WorkloadSpec
    private let name: WorkloadName
    private let paths: MeshPaths

    /// Returns a trial run for each of the group's services that has a health check, no dependencies and no schedule. Returns
    /// none if the backup settings disable trial starts.
    static func makeTrials(for group: VolumeGroup, _ paths: MeshPaths) -> [BackupRestoreTrial] {
        guard group.backups.first?.startsOnTrial == true,
            let name = try? WorkloadName(
                namespace: "mesh", name: "trial-" + VolumeRecord.shortHash(of: group.volumes))
        else { return [] }
        return group.members.map(\.spec).filter {
            !healthAndReadinessChecks(of: $0).isEmpty && $0.needs.isEmpty && !$0.schedule.isSet
        }
        .map { BackupRestoreTrial(spec: $0, name: name, paths: paths) }
    }

    private static func healthAndReadinessChecks(of spec: WorkloadSpec) -> [HealthCheck] {
        ([spec.health, spec.readiness?.check] + spec.checks.flatMap { [$0.health, $0.readiness] }).compactMap
        { $0 }
    }

    /// Waits until the real services are healthy, for as long as their checks allow.
    static func waitUntilRealServicesAreHealthy(of group: VolumeGroup, _ paths: MeshPaths) {
        for spec in group.members.map(\.spec)
        where !VolumeWriterProcesses(of: spec.volumes, in: paths).launches.isEmpty {
            _ = BackupRestoreTrial(spec: spec, name: spec.workload, paths: paths).pollHealthChecksForFailure {
                VolumeWriterProcesses(of: spec.volumes, in: paths).launches.isEmpty
            }
        }
    }

    /// Starts a test instance of the service on the restored volumes, and throws if the instance doesn't become healthy.
    ///
    /// - Parameter tree: the directory that contains each restored volume under its name. The volumes are moved out for the test
    ///   and back afterwards.
    func testRestoredVolumes(in tree: String) throws {
        guard var original = spec.readConfiguration() else {
            throw CommandError("cannot read the config of \(spec.workload)", fix: "apply it again")
        }
        let leader: String? = original.primaryProgram?.name
        redirectMountsToRestoredData(in: &original.image, of: "")
        for (index, program) in original.programs.enumerated() {
            redirectMountsToRestoredData(
                in: &original.programs[index].image, of: program.name == leader ? "" : program.name)
        }
        var sources: Set<String> = []
        for case .named(let volume) in original.images.flatMap(\.volumes).map(\.source) {
            sources.insert(volume)
        }
        let volumes = sources.sorted()
        let places = volumes.indices.map { paths.volumeDirectory("\(name.name)-\($0)", of: name.namespace) }
        // A killed trial may have left these directories.
        _ = try UserNamespaceRunner.removeTrees(places)
        defer { _ = try? UserNamespaceRunner.removeTrees(places) }
        var lent: [(place: String, home: String)] = []
        defer {
            for (place, home) in lent {
                _ = try? UserNamespaceRunner.runInUserNamespace(["mv", "-T", "--", place, home])
            }
        }
        for (volume, place) in zip(volumes, places) {
            try PrivateDirectory.createWithParents(FilePath.directory(of: place), inStateDirectoryOf: paths)
            // Move a restored volume into place. Copy any other volume instead, such as one with small files that were sent with
            // the deployment.
            let isRestored = spec.volumes.contains("\(spec.workload.namespace)/\(volume)")
            let source =
                isRestored ? "\(tree)/\(volume)" : paths.volumeDirectory(volume, of: spec.workload.namespace)
            let run = try UserNamespaceRunner.runInUserNamespace(
                (isRestored ? ["mv"] : ["cp", "-a"]) + ["-T", "--", source, place])
            guard run.hasSucceeded else {
                throw CommandError(
                    "the backup lacks the volume \(volume)",
                    fix: "create a new backup: mesh volume backup \(volume)"
                )
            }
            if isRestored { lent.append((place, source)) }
        }
        let file = FilePath.directory(of: tree) + "/trial.yaml"
        try KeyFiles.writeAtomically(
            file, Array(ConfigYAMLWriter.configFileText(isolatedConfiguration(original, volumes)).utf8))
        try launchTrialAndAwaitHealth(configFile: file)
    }

    /// Redirects the service's bind mounts, and the volumes that its image declares, to the restored data. A mount of a volume's
    /// subdirectory isn't redirected, and remains a read-only host directory.
    private func redirectMountsToRestoredData(in image: inout ImageSettings, of program: String) {
        guard !image.name.isEmpty else { return }
        for mount in spec.mounts
        where mount.isBackedByImplicitVolume && mount.program == program && mount.subpath.isEmpty {
            image.volumes.removeAll { $0.target == mount.target }
            image.volumes.append(Volume(.named(mount.volume), at: mount.target, isReadOnly: mount.isReadOnly))
        }
    }

    /// Returns the trial's configuration, which has no peers, egress or ports. The image settings are copied, including host
    /// devices. Named volumes are redirected to the trial's copies, and host directories become read-only.
    private func isolatedConfiguration(_ original: WorkloadConfiguration, _ volumes: [String])
        -> WorkloadConfiguration
    {
        func redirectVolumesToTrialCopies(_ image: inout ImageSettings) {
            for (index, volume) in image.volumes.enumerated() {
                switch volume.source {
                case .named(let source):
                    image.volumes[index].source = .named(
                        "\(name.name)-\(volumes.firstIndex(of: source) ?? 0)")
                case .path: image.volumes[index].isReadOnly = true
                case .memory: continue
                }
            }
        }
        var trial = WorkloadConfiguration(workload: name)
        trial.command = original.command
        trial.user = original.user
        trial.image = original.image
        trial.programs = original.programs
        trial.ends = original.ends
        trial.limits = original.limits
        if !trial.image.name.isEmpty, trial.image.hostName.isEmpty {
            trial.image.hostName = spec.workload.name
        }
        redirectVolumesToTrialCopies(&trial.image)
        for index in trial.programs.indices { redirectVolumesToTrialCopies(&trial.programs[index].image) }
        return trial
    }

    private func launchTrialAndAwaitHealth(configFile file: String) throws {
        let words = [try ProgramSearch.requireMeshProgram("mesh-launch"), "--config", file]
        let places = ["MESH_RUNTIME_DIR=\(paths.runtime)", "MESH_STATE_DIR=\(paths.state)"]
        let child = try CapturedChildProcess {
            for variable in spec.inheritedEnvironment + spec.environment + places { putenv(strdup(variable)) }
            if chdir(spec.directory) == 0 { execv(words[0], words.map { strdup($0) } + [nil]) }
            return false
        }
        defer { child.terminate() }
        guard let failure = pollHealthChecksForFailure(stoppingIf: { child.status != nil }) else { return }
        throw CommandError(
            "\(spec.workload) failed to start from its backup: "
                + "\(child.status == nil ? failure : child.lastOutput)",
            fix:
                "older backups are retained for now; if the service needs its network or host directories "
                + "to start, set trial: files"
        )
    }

    /// Polls the health checks until they pass. Returns nil on success, or a message with the last output of the failing check.
    private func pollHealthChecksForFailure(stoppingIf hasEnded: () -> Bool) -> String? {
        for check in BackupRestoreTrial.healthAndReadinessChecks(of: spec) {
            let duration =
                check.startPeriod.milliseconds + UInt64(check.retries) * check.interval.milliseconds
            let deadline = MonotonicTime.millisecondsExcludingSuspend() + 120_000 + Int(clamping: duration)
            while let illness = runCheckReturningFailure(check) {
                guard !hasEnded(), MonotonicTime.millisecondsExcludingSuspend() < deadline else {
                    return "its health check failed: \(illness)"
                }
                usleep(500_000)
            }
        }
        return nil
    }

    private func runCheckReturningFailure(_ check: HealthCheck) -> String? {
        let child = try? CapturedChildProcess {
            let socket = try LauncherCommandConnection(of: name.description, in: paths)
            var run = try ExecSession(check.runRequest, isInteractive: false, at: socket)
            return try run.run() == .program(waitStatus: 0)
        }
        guard let child else { return "cannot start a process" }
        defer { child.terminate() }
        child.wait(milliseconds: Int(clamping: check.timeout.milliseconds))
        return child.status == 0 ? nil : child.lastOutput
    }
}

/// A forked process whose output is captured, and which is killed when its parent exits.
private final class CapturedChildProcess {
    private let process: pid_t
    private let output = mesh_memory_file("output")
    private var waitStatus: Int32?

    init(_ body: () throws -> Bool) throws {
        let child: pid_t? = ChildProcess.fork(parentDeathSignal: SIGKILL) { [output] in
            dup2(open("/dev/null", O_RDONLY | O_CLOEXEC), STDIN_FILENO)
            for stream in [STDOUT_FILENO, STDERR_FILENO] { dup2(output, stream) }
            do { return try body() ? 0 : 1 } catch { StandardError.write(CommandError(error).what + "\n") }
            return 1
        }
        guard let child else {
            throw CommandError("cannot start a process: \(errorText(errno))", fix: "see mesh check")
        }
        process = child
    }

    /// The process's wait status, or nil while it is running.
    var status: Int32? {
        var status: Int32 = 0
        if waitStatus == nil, waitpid(process, &status, WNOHANG) == process { waitStatus = status }
        return waitStatus
    }

    var lastOutput: String {
        lseek(output, max(0, lseek(output, 0, SEEK_END) - 4_096), SEEK_SET)
        let bytes = (try? FileContent.read(output, named: "output", atMost: 4_096)) ?? []
        return String(
            ImageToolErrorTranslator.lastErrorMessage(inToolOutput: String(decoding: bytes, as: UTF8.self))
                .prefix(200))
    }

    func wait(milliseconds: Int) {
        let begin = MonotonicTime.millisecondsExcludingSuspend()
        while status == nil, MonotonicTime.millisecondsExcludingSuspend() - begin < milliseconds {
            usleep(20_000)
        }
    }

    func terminate() {
        for signal in [SIGTERM, SIGKILL] where status == nil {
            kill(process, signal)
            wait(milliseconds: 5_000)
        }
        close(output)
    }
}
