// The last step of `mesh run`: this process either becomes the launcher, or relays the program's streams from another host.
//
// With `MESH_HOST`, a first ssh connection sends the project and saves this value. A second connection, which has the terminal,
// executes the saved run.

import AgentLogic
import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Planning
import Primitives
import SystemIO
import Volumes
import Workloads

struct PreparedOneOffRun {
    /// The hidden subcommand that executes a saved `PreparedOneOffRun`.
    static let subcommand: String = "receive-run"
    /// The age in seconds after which a saved run that was never executed is deleted, when the next run is saved. The ssh
    /// connection of such a run was probably interrupted.
    private static let savedSeconds: Int = 3_600

    private let run: PlannedRun
    private let command: [String]
    private let directories: MeshDirectories
    /// Whether the spec came from another host, together with the spec's files and image digest.
    private var isSent: Bool = false

    private let allowsTerminal: Bool

    private var paths: MeshPaths { directories.paths }
    private var launch: UnmanagedInstanceLauncher { UnmanagedInstanceLauncher(paths) }
    private var directory: String { launch.directory }

    init(_ run: PlannedRun, command: [String], directories: MeshDirectories, allowsTerminal: Bool = true) {
        self.allowsTerminal = allowsTerminal
        self.run = run
        self.command = command
        self.directories = directories
    }

    /// Loads a `mesh run` request that another host has sent to this host's agent. Returns nil if the agent didn't pass a
    /// workload spec to this process.
    init?(sentWith command: [String], directories: MeshDirectories) throws {
        guard let file = getenv(ExecSession.specVariable).flatMap({ Int32(String(cString: $0)) }) else {
            return nil
        }
        unsetenv(ExecSession.specVariable)
        defer { close(file) }
        lseek(file, 0, SEEK_SET)
        let spec = try WorkloadSpec(canonical: FileBytes.read(file, upTo: 8 << 20) ?? [])
        self.init(
            PlannedRun(name: spec.workload, host: nil, spec: spec), command: command, directories: directories
        )
        isSent = true
    }

    // MARK: Saving a run between two ssh connections

    /// Saves the run to a file, and returns the path to pass to `init(savedAt:)`.
    func saveToFile() throws -> String {
        for name in FileBytes.entryNames(inDirectory: directory)
        where name.hasSuffix(".sent")
            && FileStatus("\(directory)/\(name)")?.modified ?? 0 < WallTime.currentSeconds()
                - PreparedOneOffRun.savedSeconds
        {
            unlink("\(directory)/\(name)")
        }
        func textOrNull(_ text: String?) -> CBOR { text.map(CBOR.text) ?? .null }
        let item = CBOR.array([
            .text(run.name.description), textOrNull(run.host), run.spec.map { .bytes($0.encoded()) } ?? .null,
            .texts(command), textOrNull(directories.runtimeDirectory), textOrNull(directories.stateDirectory),
        ])
        let path: String = "\(directory)/\(try KeyFiles.randomSerial()).sent"
        try launch.write(item.encoded(), to: path)
        return path
    }

    init(savedAt path: String) throws {
        guard path.hasSuffix(".sent") else {
            throw CommandError(
                "\(path) is not a .sent file, which mesh run creates for its internal use",
                fix: "use mesh run", exitCode: 64)
        }
        let bytes: [UInt8] = try FileContent.read(path, atMost: 16 << 20)
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "prepared run", atLeast: 6)
        let run = try PlannedRun(
            name: WorkloadName(argument: fields.text(0)), host: fields[1]?.asText,
            spec: fields[2]?.asBytes.map { try WorkloadSpec(canonical: $0) })
        self.init(
            run, command: try fields.texts(3),
            directories: MeshDirectories(
                runtimeDirectory: fields[4]?.asText, stateDirectory: fields[5]?.asText))
        unlink(path)
    }

    // MARK: Running

    func execute() throws -> Never {
        do {
            guard let host = run.host else { try executeLocally() }
            var order = ProgramExecRequest(words: command.map { Array($0.utf8) })
            order.hasTerminal = allowsTerminal && isatty(STDIN_FILENO) == 1 && isatty(STDOUT_FILENO) == 1
            order.environment = getenv("TERM").map { [Array("TERM=\(String(cString: $0))".utf8)] } ?? []
            let name: String = run.name.description
            try RemoteProgramClient.runAndExit(
                queryKind: .run, request: order, spec: run.spec, isInteractive: true,
                at: RemoteExecTarget(host: host, workload: name, instance: name), paths: paths)
        } catch let failure as CommandError where failure.exitCode != 126 {
            throw CommandError(failure.what, fix: failure.fix, exitCode: ExecSession.ownFailure)
        }
    }

    private func executeLocally() throws -> Never {
        guard let spec = run.spec, let given = spec.decodedConfiguration else {
            throw CommandError(
                "cannot read the config of \(run.name)", fix: "install the same mesh version on all hosts")
        }
        var configuration: WorkloadConfiguration = PreparedOneOffRun.oneOffRunConfiguration(from: given)
        configuration.hasInit = spec.hasInit
        if isSent { try writeEmbeddedFiles(of: spec) }
        let mounts: [Mount] =
            (isSent ? spec : DeploymentOrderDiskReader.readWorkloadSpec(of: run.name, in: paths) ?? spec)
            .mounts
        if let variable = localBindMounts(of: configuration, in: mounts).environmentEntry {
            putenv(strdup(variable))
        }
        if isSent, !spec.images.isEmpty {
            setenv(MeshPaths.orderedImageName, spec.images.text, 1)
        } else if let image = try? ContainerImageName(parsing: configuration.image.name),
            let digest = ImageStore(paths: paths).pinnedDockerImport(of: image, for: run.name)?.digest
        {
            var digests = ImageDigests()
            digests[image] = digest
            setenv(MeshPaths.orderedImageName, digests.text, 0)
        }
        var record = OneOffRun(
            workload: run.name, id: try KeyFiles.randomKey().withUnsafeBytes { Array($0).hex })
        (record.volumes, record.image) = (configuration.namedVolumes(), configuration.image.name)
        record.startedAt = WallTime.currentSeconds()
        try launch.execLauncher(
            configuration, as: "run", in: spec.directory, options: command.isEmpty ? [] : ["--"] + command,
            run: record)
    }

    /// Returns the config for a one-off run, which accepts no connections but may call its own service.
    private static func oneOffRunConfiguration(from given: WorkloadConfiguration) -> WorkloadConfiguration {
        var configuration: WorkloadConfiguration = given
        configuration.publish = []
        configuration.accepts = []
        configuration.serves = []
        (configuration.httpPorts, configuration.portsBalancedByConnection) = ([:], [])
        configuration.log = nil
        configuration.calls = given.calls.filter { $0.target != given.workload }
        if configuration.calls.count < Limits.configurationListMaximum {
            configuration.calls.append(.init(target: given.workload, port: nil))
        }
        // Clear the hostname if it is also one of the service's names. Otherwise that name would resolve to this one-off program
        // instead of the service.
        let hostName: String = given.image.hostName.lowercased()
        if MeshDNSNames.replacingUnderscores(hostName) == given.workload.name
            || given.names.contains(where: { $0.name == hostName })
        {
            configuration.image.hostName = ""
        }
        return configuration
    }

    private func writeEmbeddedFiles(of spec: WorkloadSpec) throws {
        if let path = spec.paths.first(where: { spec.requiresHostPath($0) && FileStatus($0) == nil }) {
            throw CommandError(
                "\(path) is missing on \(ImageServerWorkload.localHostName(paths) ?? "this host")",
                fix: "create it there")
        }
        for file in spec.files {
            let path: String = paths.volumeDirectory(file.name, of: spec.workload.namespace)
            try launch.write(file.content, to: path)
            if geteuid() == 0 { lchown(path, file.user, file.group) }
            chmod(path, file.mode & 0o777)
        }
    }

    /// Returns whether `mesh run` mounts the volume that stores this bind mount's data, rather than `path` itself. As with `up`,
    /// a local `path` is used instead if it has files and the volume links to a different directory.
    private func mountsVolume(of mount: Mount, insteadOf path: String) -> Bool {
        let volume = ManagedVolume("\(run.name.namespace)/\(mount.volume)", in: paths)
        guard FileStatus(volume.directory) != nil else { return false }
        guard !isSent, let former = volume.linkTarget else { return true }
        return FilePath.resolvingSymlinks(former + mount.subpath) == FilePath.resolvingSymlinks(path)
            || FileBytes.entryNames(inDirectory: path).isEmpty
    }

    /// Returns the service's bind mounts whose content is stored on this host. The content may be somewhere other than the
    /// mount's source path, for example in a volume.
    private func localBindMounts(of configuration: WorkloadConfiguration, in mounts: [Mount]) -> [Mount] {
        configuration.image.volumes.compactMap { volume in
            guard case .path(let path) = volume.source else { return nil }
            let found: [Mount] = mounts.filter { mount in
                guard mount.path != nil, mount.target == volume.target else { return false }
                if mount.files != nil { return isSent || FileStatus(path) == nil }
                return mount.isBackedByImplicitVolume
                    ? mountsVolume(of: mount, insteadOf: path)
                    : mount.confiningDirectory != nil && mount.path == path
            }
            var mount: Mount? = found.first { $0.path == path } ?? found.first
            mount?.program = ""
            // Clear the path, which is valid only on the host that applied the project. The launcher then uses the archive of the
            // project directory.
            mount?.files?.path = ""
            return mount
        }
    }
}
