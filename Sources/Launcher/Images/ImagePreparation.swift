// Builds the `ImageLaunchPlan` for a configuration with an image, pulling the image if it isn't on this host.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

struct ImagePreparation {
    @Boxed var configuration: WorkloadConfiguration
    let paths: MeshPaths
    let account: UnixAccount
    let programs: ExecutableLocator
    let instance: InstanceID
    let hostName: String
    /// Whether changes to the image's files are preserved for the next start, provided that the workload is named.
    let keepsChanges: Bool
    /// Whether this is a dry run, which creates no volumes or writable layer and pulls no image.
    let isDry: Bool
    /// Identifies the workload's version, to decide whether scratch directories are reused. A launch that keeps its changes
    /// reuses the previous launch's scratch directories if this value and the main image are unchanged. Nil if the workload has
    /// no scratch directories.
    var scratchBase: String?
    /// While an additional program with its own image is prepared: that program's name, and the writable layer of the workload's
    /// main image. Otherwise nil.
    var part: (name: String, first: ImageWritableLayer)?

    private var transfer: FileTransfer? { keepsChanges ? FileTransfer.fromEnvironment : nil }

    struct PreparedImage {
        @Boxed private(set) var image: ImageLaunchPlan
        let identity: IDMappingPlan
        let executable: PinnedExecutable
        let command: [OSString]
    }

    /// Finds or pulls the image, and plans its volumes, user and command.
    ///
    /// - Parameter given: the command from the command line or the configuration; may be empty.
    func prepare(_ given: [OSString]) throws(LaunchFailure) -> PreparedImage {
        let settings = configuration.image
        let (stored, lock) = try findOrPullImage()
        let devices = try DeviceAccessPlan(settings, programs: programs)
        let changes = try openWritableLayer(over: stored)
        let declared = try configuredVolumeMounts(sharing: part?.first ?? changes)
        let volumes =
            declared + devices.volumes.filter { new in !declared.contains { $0.target == new.target } }
        let own = try stored.volumes.compactMap { try? ConfigurationGrammar.parseMountTarget($0) }
            .filter { target in !volumes.contains { $0.target == target } }
            .map { (target) throws(LaunchFailure) in
                MountedVolume(
                    source: try resolveImageDeclaredVolume(at: target, changes: changes), target: target,
                    isReadOnly: false)
            }
        // Sort by path length, so that a nested volume is mounted after its parent.
        let all = (volumes + own).sorted { $0.target.utf8.count < $1.target.utf8.count }
        let tree = try LayeredImageFileLookup(
            image: paths.unpackedImageDirectory(stored), changes: changes.upper, volumes: all)
        defer { tree.closeRootDescriptors() }
        let user = try resolveUser(stored, tree)
        let program = ImageProgramStartSettings(
            stored, settings, command: given.map(\.description), hostName: hostName, home: user.home,
            terminal: MeshDirectorySetup.environmentVariable("TERM"))
        // Preserve the user-supplied arguments byte for byte.
        let command = program.words.dropLast(given.count).map { OSString($0) } + given
        guard !program.words.isEmpty || !configuration.programs.isEmpty else {
            throw LaunchFailure(
                "the image \(settings.name) has no default command",
                fix: "add a command after --, or set \"command:\"")
        }
        let word =
            command.first ?? OSString(configuration.programs.lazy.compactMap(\.command.first).first ?? "/")
        let identity = try IDMappingPlan.forProgramInImage(
            launcherAccount: account, imageUser: user, hasOneOwner: stored.hasOneOwner)
        // Include the primary group in the supplementary groups, as login does. Otherwise a setgid program could drop it.
        let groups: [UInt32] = [user.groupID] + (user.groups + devices.groups).filter { $0 != user.groupID }
        let rights = ImageProcessCredentials(
            user: user, capabilities: settings.capabilityBits, isAlone: identity.writer == .anybody,
            groups: devices.keepsGroups ? nil : groups)
        return PreparedImage(
            image: ImageLaunchPlan(
                stored: stored, program: program, hostName: hostName, rights: rights,
                isReadOnly: settings.isReadOnly, changes: changes, volumes: all,
                sockets: configuration.sockets, devices: devices, ownVariables: settings.environment,
                lock: lock, transfer: transfer),
            identity: identity, executable: try findExecutable(word, program, in: tree),
            command: command.isEmpty ? [word] : command)
    }

    // MARK: Finding the image

    private func findOrPullImage() throws(LaunchFailure) -> (StoredImage, lock: Int32) {
        let name: ContainerImageName
        do throws(ConfigurationError) {
            name = try ContainerImageName(parsing: configuration.image.name)
        } catch {
            throw LaunchFailure(error)
        }
        let ordered = MeshDirectorySetup.environmentVariable(MeshPaths.orderedImageName).flatMap {
            ImageDigests(parsing: $0)[name]
        }
        if let found = findAndLockImage(name, requiredDigest: ordered)
            ?? (isDry ? loadAndLockStoredImage(name) : nil)
        {
            return found
        }
        guard !isDry else {
            throw LaunchFailure(
                "the image \(name.shortName) is not on this host",
                fix: "run mesh image pull \(name.shortName)")
        }
        // Retry before falling back to a different local image with the same name, because other hosts may be slow to respond.
        let hasOther: Bool = MeshDirectorySetup.exists(paths.imageMetadataFile(name))
        for attempt in 0..<(hasOther && ordered != nil ? ImagePreparation.orderedAttempts : 1) {
            if attempt > 0 { sleep(1) }
            guard try pull(name) == .exited(code: 0) else { continue }
            if let found = findAndLockImage(name, requiredDigest: ordered) { return found }
            break
        }
        guard let ordered, let other = loadAndLockStoredImage(name) else {
            throw LaunchFailure("cannot pull the image \(name.shortName)", fix: "see the error above")
        }
        guard MeshDirectorySetup.environmentVariable(MeshPaths.exactImageName) == nil else {
            throw LaunchFailure(
                "no host provides \(name.shortName) (\(ordered)), and the local image with that name differs",
                fix: "bring back a host that has the image, or run mesh apply here to use the local image")
        }
        StandardStreams.printError(
            "no host provides \(name.shortName) (\(ordered)); using the local image with that name instead")
        return other
    }

    /// Finds and locks the local image whose digest the deployment order specifies (`ordered`). If `ordered` is nil, matches by
    /// name alone.
    private func findAndLockImage(_ name: ContainerImageName, requiredDigest ordered: String?) -> (
        StoredImage, lock: Int32
    )? {
        if let ordered, let pinned = loadAndLockStoredImage(name, pinnedDigest: ordered) { return pinned }
        guard let found = loadAndLockStoredImage(name) else { return nil }
        if found.0.digest == ordered ?? found.0.digest { return found }
        close(found.lock)
        return nil
    }

    private static let orderedAttempts = 3

    private func pull(_ name: ContainerImageName) throws(LaunchFailure) -> WaitStatus {
        // Pass on the variables needed to reach a registry, which mesh's own processes normally don't inherit.
        let usual = getenv(MeshProcessEnvironment.moreName).map { String(cString: $0) }
        let wanted = ImagePreparation.registryVariables.flatMap { [$0, $0.lowercased()] }
        setenv(
            MeshProcessEnvironment.moreName, ((usual.map { [$0] } ?? []) + wanted).joined(separator: ","), 1)
        defer {
            if let usual {
                setenv(MeshProcessEnvironment.moreName, usual, 1)
            } else {
                unsetenv(MeshProcessEnvironment.moreName)
            }
        }
        var output: [UInt8] = []
        let words = [try programs.meshExecutablePath("mesh"), "image", "pull", name.shortName]
        return WaitStatus(raw: try ProgramSpawner.run(words, output: &output))
    }

    private static let registryVariables = [
        "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "REGISTRY_AUTH_FILE", "DOCKER_CONFIG", "SSL_CERT_FILE",
        "SSL_CERT_DIR",
    ]

    /// Returns the stored image with a lock that keeps its files from being removed, or nil if the image is missing or can't be locked.
    private func loadAndLockStoredImage(_ name: ContainerImageName, pinnedDigest digest: String? = nil) -> (
        StoredImage, lock: Int32
    )? {
        let file = digest.map { paths.imageMetadataFile(name, pinned: $0) } ?? paths.imageMetadataFile(name)
        guard let bytes = FileBytes.read(file),
            let stored = try? StoredImage(canonical: bytes)
        else { return nil }
        let tree = open(paths.unpackedImageDirectory(stored), O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard tree >= 0 else { return nil }
        guard flock(tree, LOCK_SH | LOCK_NB) == 0 else {
            close(tree)
            return nil
        }
        return (stored, tree)
    }

    private func openWritableLayer(over stored: StoredImage) throws(LaunchFailure) -> ImageWritableLayer {
        if isDry { return ImageWritableLayer(planned: paths) }
        guard keepsChanges, configuration.isNamed else {
            return part.map { ImageWritableLayer(of: $0.name, beside: $0.first) }
                ?? ImageWritableLayer(of: instance, in: paths)
        }
        let generation: [String] = [MeshDirectorySetup.environmentVariable(MeshPaths.filesGenerationName)]
            .compactMap { $0 }
        let base: String = ([stored.digest] + configuration.image.volumes.map(\.spelling) + generation)
            .joined(separator: "\n")
        if transfer != nil {
            return try ImageWritableLayer(stopped: configuration.workload, over: base, in: paths)
        }
        if let part { return try ImageWritableLayer(keptOf: part.name, beside: part.first, over: base) }
        let changes = try ImageWritableLayer(keptOf: configuration.workload, over: base, in: paths)
        try changes.discardStaleScratchDirectories(currentVersion: scratchBase.map { $0 + stored.digest })
        return changes
    }

    private func resolveUser(_ stored: StoredImage, _ tree: LayeredImageFileLookup) throws(LaunchFailure)
        -> ImageUser
    {
        let text =
            switch configuration.user {
            case .automatic: stored.user
            case .keep, .root: "0"
            case .named(let name): name
            }
        do throws(ConfigurationError) {
            return try ImageUser(
                text, passwd: tree.readFile("/etc/passwd"), group: tree.readFile("/etc/group"))
        } catch { throw LaunchFailure(error) }
    }

    private func findExecutable(
        _ word: OSString, _ program: ImageProgramStartSettings, in tree: LayeredImageFileLookup
    ) throws(LaunchFailure) -> PinnedExecutable {
        let path = program.environment.first { $0.hasPrefix("PATH=") }.map { String($0.dropFirst(5)) } ?? ""
        let image = configuration.image.name
        guard transfer == nil else { return PinnedExecutable(path: word, file: nil, interpreter: nil) }
        switch tree.findCommand(word.description, searchPath: path, workingDirectory: program.directory) {
        case .found(let found): return found
        case .hidden: return PinnedExecutable(path: word, file: nil, interpreter: nil)
        case .notExecutable(let path):
            throw LaunchFailure(
                "\(path) is not executable in the image \(image)",
                fix: "run chmod +x on it, or use another command",
                exitCode: ExitCode.notExecutable)
        case .notFound:
            throw LaunchFailure(
                "the command \(word) was not found in the image \(image)",
                fix: "use a command from the image, or omit the command to run the image's default",
                exitCode: ExitCode.notFound)
        }
    }

    // MARK: Volumes

    /// Returns the mounts for the volumes in the configuration.
    ///
    /// - Parameter changes: the writable layer of the workload's main image. The scratch directories that the programs share are
    ///   stored with that layer.
    private func configuredVolumeMounts(sharing changes: ImageWritableLayer) throws(LaunchFailure)
        -> [MountedVolume]
    {
        var mounted: [MountedVolume] = []
        for volume in configuration.image.volumes {
            let source: MountedVolume.Source
            switch volume.source {
            case .memory where volume.isDockerSocket:
                source = .kept(EmulatedDockerSocket.socketPath(in: paths.instanceDirectory(instance)))
            case .memory where volume.scratch != nil: source = .kept("\(changes.scratch)/\(volume.sharing)")
            case .memory(let size):
                source =
                    volume.sharing.isEmpty
                    ? .memory(size)
                    : .kept(
                        SharedMemoryDirectory.directoryPath(
                            volume.sharing, in: paths.instanceDirectory(instance)))
            case .path(let path):
                if let mount = replacementMountFromRunner(at: volume.target), mount.path != nil {
                    source =
                        if let files = mount.files { try resolveProjectDirectoryMount(files) } else {
                            try bindSource(mount)
                        }
                } else {
                    source = .host(try resolveOrCreateHostPath(path))
                }
            case .named(let name): source = try namedVolumeSource(name)
            }
            mounted.append(
                MountedVolume(
                    source: source, target: volume.target, isReadOnly: volume.isReadOnly,
                    isScratch: volume.scratch != nil,
                    isNested: replacementMountFromRunner(at: volume.target)?.subpath.isEmpty == false,
                    followsHost: volume.followsHost))
        }
        return mounted
    }

    private func namedVolumeSource(_ name: String) throws(LaunchFailure) -> MountedVolume.Source {
        let directory = paths.volumeDirectory(name, of: configuration.workload.namespace)
        if !isDry {
            for parent in [paths.state + "/volumes", String(directory.dropLast(name.count + 1))] {
                try MeshDirectorySetup.createPrivateDirectory(
                    parent, owner: account.userID, overrideVariable: "MESH_STATE_DIR")
                // Make the directory private even if it already existed, because volumes may contain set-user-ID programs from images.
                chmod(parent, 0o700)
            }
        }
        // Treat a volume that is a symlink like a bind-mounted host directory. The symlink's target may contain mesh's own
        // directories, so the masks that hide them must apply.
        return MeshDirectorySetup.isSymbolicLink(directory)
            ? .host(try resolveOrCreateHostPath(directory)) : .kept(directory)
    }

    /// Returns the mount that was passed in the environment for the path `target`, if any. The runner normally passes these
    /// mounts. Such a mount replaces a bind mount, or a volume that the image declares.
    private func replacementMountFromRunner(at target: String) -> Mount? {
        MeshDirectorySetup.environmentVariable([Mount].variableName).flatMap([Mount].init(variable:))?.first {
            $0.program == part?.name ?? "" && $0.target == target
        }
    }

    private func resolveImageDeclaredVolume(at target: String, changes: ImageWritableLayer)
        throws(LaunchFailure)
        -> MountedVolume.Source
    {
        guard let mount = replacementMountFromRunner(at: target), mount.source == .image else {
            return .kept(changes.volumeDirectory(forMountTarget: target))
        }
        // The data is in a named volume. Link to that volume from the directory where an image's volume is stored by default, so
        // that a later version of the workload finds the data even if it uses the default directory.
        if changes.isKept {
            symlink(
                paths.volumeDirectory(mount.volume, of: configuration.workload.namespace),
                changes.volumeDirectory(forMountTarget: target))
        }
        return try namedVolumeSource(mount.volume)
    }

    /// Returns the source of a project directory: normally its original path on the host that ran `mesh apply`, and the
    /// transferred copy on other hosts.
    private func resolveProjectDirectoryMount(_ files: ArchivedProjectDirectory) throws(LaunchFailure)
        -> MountedVolume.Source
    {
        guard files.path.isEmpty else { return .host(try resolveOrCreateHostPath(files.path)) }
        guard MeshDirectorySetup.exists(paths.unpackedProjectDirectory(files.digest)) else {
            throw LaunchFailure(
                "the files of ./\(files.relativePath) have not been transferred to this host",
                fix: "see mesh hosts, or run mesh apply again")
        }
        return .kept(paths.unpackedProjectDirectory(files.digest))
    }

    private func bindSource(_ mount: Mount) throws(LaunchFailure) -> MountedVolume.Source {
        if let outer = mount.confiningDirectory {
            return .host(try resolveSubpath(of: mount, below: outer, describedAs: outer))
        }
        let directory = paths.volumeDirectory(mount.volume, of: configuration.workload.namespace)
        guard MeshDirectorySetup.exists(directory) else {
            throw LaunchFailure(
                "the data of \(mount.displayName) is missing from \(directory)", fix: "see mesh volume list")
        }
        let path: String = try resolveSubpath(
            of: mount, below: directory, describedAs: "the volume \(mount.volume)")
        return MeshDirectorySetup.isSymbolicLink(directory) ? .host(path) : .kept(path)
    }

    private func resolveSubpath(of mount: Mount, below directory: String, describedAs name: String)
        throws(LaunchFailure)
        -> String
    {
        let root: String = try resolveOrCreateHostPath(directory)
        var path: String = root
        // Check each path component, because a program that mounts the whole directory may have replaced an entry with a symlink.
        for part in mount.subpath.split(separator: "/") {
            path = try resolveOrCreateHostPath("\(path)/\(part)")
            guard path.isWithin(path: root) else {
                throw LaunchFailure(
                    "\(mount.displayName) is a symlink that points outside \(name)",
                    fix: "mount the link's target instead")
            }
        }
        return path
    }

    /// Returns the real path of a host file or directory. Except in a dry run, a missing directory is created, as Docker does.
    private func resolveOrCreateHostPath(_ path: String) throws(LaunchFailure) -> String {
        if !MeshDirectorySetup.exists(path), !isDry {
            var parent = path.hasPrefix("/") ? "" : "."
            for part in path.split(separator: "/") {
                parent += "/" + part
                guard mkdir(parent, 0o755) < 0, errno != EEXIST else { continue }
                throw LaunchFailure(
                    "cannot create the missing volume directory \(path): \(errorText(errno))",
                    fix: "create it, or use another path")
            }
            StandardStreams.printError("created the missing volume directory \(path)")
        }
        guard let real = realpath(path, nil) else {
            throw LaunchFailure(
                "cannot find the volume path \(path): \(errorText(errno))", fix: "create the directory")
        }
        defer { free(real) }
        return String(cString: real)
    }
}

extension WorkloadConfiguration {
    /// Returns a version key: a launch reuses the previous scratch directories only if this key is unchanged. Returns nil if the
    /// workload has no scratch directories. If any of them lasts for just one launch, the key is the instance ID. Otherwise the
    /// key is a hash of the programs' commands and image settings, which identifies one version of a Kubernetes Pod.
    func scratchDirectoryVersionKey(for instance: InstanceID) -> String? {
        let kinds = images.flatMap(\.volumes).compactMap(\.scratch)
        guard !kinds.isEmpty else { return nil }
        if kinds.contains(.ofLaunch) { return instance.bytes.hex }
        let settings = ([self] + programs.map(singleProgramConfiguration)).map { own in
            CBOR.array([own.image.item] + own.command.map { .text($0) })
        }
        return "\(CBOR.array(settings).shortHash)"
    }
}
