// Builds the `LaunchPlan` from the command line: loads the config, and determines the user, directories and masks (hidden paths).

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

struct LaunchPreparation {
    let arguments: LaunchArguments
    let programs: ExecutableLocator
    /// The file descriptors that the launcher inherited and passes on to the program.
    let handed: [Int32]
    /// The account that starts the launcher. That account's node and trust domain are used, unless a system-wide node serves all users.
    let account = UnixAccount.current()
    /// Holds the instance's directory and its sidecar process, which are set up before the launch plan is complete. Unused unless
    /// `arguments.action` is `.launch`.
    let earlyLaunch = EarlySidecarAndDirectory()

    /// Returns the configuration to run, merged from the config file and the flags.
    func loadConfiguration() throws(LaunchFailure) -> WorkloadConfiguration {
        var file: WorkloadConfiguration?
        if let path = arguments.configurationFile {
            file = try ConfigurationCache.load(
                path, paths: MeshDirectorySetup.paths(for: account), account: account, programs: programs)
        }
        let told = CommandLineAbbreviator.abbreviate(givenCommand)
        if arguments.action == .printConfiguration, told != arguments.command {
            throw LaunchFailure(
                "cannot write the command to a config file: it exceeds "
                    + "\(Limits.toldCommandBytesMaximum) bytes or is not valid UTF-8",
                fix: "omit the command here, and pass it after -- at each launch")
        }
        var configuration = try arguments.overrides.effectiveConfiguration(
            overriding: file, command: told, nameSuffix: LaunchPreparation.randomSuffix(),
            trustDomain: localTrustDomain, requiresCommand: arguments.action != .printConfiguration,
            forwards: arguments.forwards)
        // Drop the readiness check unless the launch has `--keep-changes`, which the runner (the host's supervisor process)
        // passes. Without a runner, nothing would run the check and report the workload as ready.
        if arguments.action == .launch, !arguments.keepsChanges { configuration.readiness = nil }
        return configuration.withoutRelayProgram
    }

    /// The name of the local trust domain. Nil if the name is unknown, or if no command-line flag mentions a trust domain.
    private var localTrustDomain: String? {
        guard arguments.overrides.includesTrustDomain else { return nil }
        let bundle = FileBytes.read(MeshDirectorySetup.paths(for: account).trustBundleFile)
        return bundle.flatMap { try? TrustBundle(canonical: $0) }?.trustDomain
    }

    /// The words after `--`, byte for byte.
    private var givenCommand: [OSString] { OSString.arguments.suffix(arguments.command.count) }

    /// Plans the launch. If root launches a program without an image for a configured user, this switches to that user. Also
    /// starts the node, except in a dry run.
    func makeLaunchPlan(_ configuration: WorkloadConfiguration) throws(LaunchFailure) -> LaunchPlan {
        try LaunchPreparation.rejectInheritedListeners()
        try LaunchPreparation.rejectRelativeDirectories()
        if arguments.action == .launch { try LaunchPreparation.rejectNestedLaunch() }
        // Resolve the config file's path before the working directory changes, because the path may be relative.
        let configurationFile = try arguments.configurationFile.map(LaunchPreparation.realPath)
        let instance = InstanceID(LaunchPreparation.randomBytes(16))!
        if arguments.action == .launch { PersistentRuntimeDirectory.setUp(for: account) }
        var system = MeshDirectorySetup.paths(for: account)
        let images = try prepareImages(configuration, instance, system)
        let image = images.first
        let (command, executable) =
            if let image { (image.command, image.executable) } else { try findHostProgram(configuration) }
        // Bind published ports before switching users, because the launching user may be allowed to bind privileged ports. A
        // failure is also reported early this way.
        let published =
            arguments.action == .launch ? try PublishedPortSockets.openAll(for: configuration) : []
        var guest: GuestCertificateRenewer?
        if arguments.action == .launch {
            try LaunchPreparation.makeDirectories(system, account)
            system = try SystemWideNode.switchToSystemOrUserNode(userPaths: system, account: account)
            guest = try joinAsGuest(configuration, system)
            try HostRunDirectories.createMissingDirectories(for: configuration)
        }
        let owner = try resolveRunAsAccountAndStartSidecar(
            configuration, images, executable, instance, system)
        if arguments.action == .launch, image == nil, !configuration.isGateway {
            PathMaskPlan.createTmuxDirectory(owner.account)
        }
        let masks = try PathMaskPlan.forCurrentHost(
            configuration, configurationFile: configurationFile, paths: owner.paths, account: owner.account)
        var plan = LaunchPlan(
            configuration: configuration, command: command, configurationFile: configurationFile,
            account: owner.account, paths: owner.paths, identity: owner.identity,
            ownAddress: owner.address, masks: masks, instance: instance,
            executable: executable, sidecar: try programs.meshExecutablePath("mesh-sidecar"), environment: [],
            workingDirectory: LaunchPreparation.workingDirectory(), handed: handed, joins: arguments.joins,
            logsToStandardError: arguments.logsToStandardError)
        plan.ownAddress = owner.address.mappedIntoAddressRanges(
            try WorkloadIPRangeSelector.chooseRanges(
                configuration, in: owner.paths, storesChoice: arguments.action == .launch))
        plan.digest = owner.digest
        plan.guest = guest
        plan.volumeServer = earlyLaunch.volumeServer
        plan.isForOtherUser = owner.account.userID != account.userID
        plan.published = published
        plan.isProcessOne = image != nil && runsAsPID1(configuration)
        plan.isService = isManaged && configuration.restart == .always && !configuration.schedule.isSet
        do throws(ConfigurationError) {
            plan.flags = try arguments.overrides.parsedFlags(
                inNamespace: configuration.workload.namespace, command: arguments.command,
                trustDomain: localTrustDomain)
        } catch { throw LaunchFailure(error) }
        try plan.addInheritedEnvironment(of: image?.image, programs)
        for (program, prepared) in zip(
            LaunchPreparation.secondaryProgramsWithOwnImage(in: configuration), images.dropFirst())
        {
            try plan.addProgram(program, withOwnImage: prepared)
        }
        return plan
    }

    private func joinAsGuest(_ configuration: WorkloadConfiguration, _ paths: MeshPaths) throws(LaunchFailure)
        -> GuestCertificateRenewer?
    {
        guard var guest = try GuestCertificateRenewer(for: configuration.workload, paths, programs) else {
            return nil
        }
        if configuration.images.isEmpty, case .named(let name) = configuration.user, geteuid() == 0 {
            throw LaunchFailure(
                "a launch that changes to the user \(name) cannot renew a guest's certificate",
                fix: "remove the user setting, and start mesh-launch as \(name)")
        }
        try guest.joinDomainUnlessCertificateValid()
        return guest
    }

    private var isManaged: Bool {
        MeshDirectorySetup.environmentVariable(MeshPaths.instanceNumberName) != nil
    }

    /// Returns whether an image's program should run as PID 1 instead of under an init process. For a managed workload, the
    /// runner requests PID 1 with an environment variable. Runners of earlier releases don't set the variable, so their workloads
    /// use init.
    private func runsAsPID1(_ configuration: WorkloadConfiguration) -> Bool {
        isManaged
            ? MeshDirectorySetup.environmentVariable(MeshPaths.processOneName) != nil
            : !arguments.hasInit && configuration.hasInit != true
    }

    /// The account that the workload runs as, with its directories, ID mapping and address.
    private struct WorkloadRunAsAccount {
        let account: UnixAccount
        let paths: MeshPaths
        let identity: IDMappingPlan
        let address: WorkloadVirtualIPs
        /// The executable's hashes, if the launcher computed them as root before switching to the workload's user.
        var digest: GrantedExecutable?
    }

    /// Determines the Unix account that the workload runs as. Also starts the node, and starts the sidecar as soon as the
    /// sidecar's user is known.
    private func resolveRunAsAccountAndStartSidecar(
        _ configuration: WorkloadConfiguration, _ images: [ImagePreparation.PreparedImage],
        _ executable: PinnedExecutable, _ instance: InstanceID, _ system: MeshPaths
    ) throws(LaunchFailure) -> WorkloadRunAsAccount {
        let isLaunch = arguments.action == .launch
        // Switch to a host user only without an image, because an image's `user` refers to the image's own users.
        guard images.isEmpty, case .named(let name) = configuration.user, geteuid() == 0 else {
            let identity = try chooseIDsAndStartSidecar(configuration, images, instance, system, account)
            return WorkloadRunAsAccount(
                account: account, paths: system, identity: identity,
                address: try startNodeAndResolveAddresses(for: configuration, paths: system))
        }
        let address = try startNodeAndResolveAddresses(for: configuration, paths: system)
        // Hash the executable as root, because the target user may not be able to read the file. Root vouches for the digest.
        let digest = isLaunch ? executable.digestsForCertificate(cache: system.cache) : nil
        let (account, paths) = try UserSwitcher.switchToUser(
            named: name, workload: configuration.workload, executable: digest, systemPaths: system,
            isDryRun: !isLaunch)
        if isLaunch { try LaunchPreparation.makeDirectories(paths, account) }
        return WorkloadRunAsAccount(
            account: account, paths: paths,
            identity: try chooseIDsAndStartSidecar(configuration, images, instance, paths, account),
            address: address,
            digest: digest)
    }

    private func startNodeAndResolveAddresses(
        for configuration: WorkloadConfiguration, paths system: MeshPaths
    ) throws(LaunchFailure) -> WorkloadVirtualIPs {
        if arguments.action == .launch {
            try NodeStarter.ensureRunning(system, programs: programs, mayReplace: true)
        }
        return try WorkloadVirtualIPs.resolve(
            configuration.workload, in: system, waits: arguments.action == .launch)
    }

    /// Chooses the ID mapping and starts the sidecar, which loads while the rest of the launch is planned.
    private func chooseIDsAndStartSidecar(
        _ configuration: WorkloadConfiguration, _ images: [ImagePreparation.PreparedImage],
        _ instance: InstanceID,
        _ paths: MeshPaths, _ account: UnixAccount
    ) throws(LaunchFailure) -> IDMappingPlan {
        let identity =
            if let image = images.first {
                images.first { $0.identity.writer != .anybody }?.identity ?? image.identity
            } else { try IDMappingPlan.forUserSetting(configuration.user, launcherAccount: account) }
        guard arguments.action == .launch else { return identity }
        earlyLaunch.volumeServer = try VolumeServerConnection(
            for: images.map(\.image), project: configuration.workload.namespace, paths, account, programs)
        // A gateway is a sidecar without a program, so it normally needs no user namespace. If the runner starts the gateway,
        // create a user namespace anyway, so that the runner's user can inspect the gateway's process.
        try earlyLaunch.startSidecar(
            in: try InstanceDirectory(instance, in: paths), try programs.meshExecutablePath("mesh-sidecar"),
            configuration.isGateway && !isManaged ? nil : identity,
            logsToFile: !arguments.logsToStandardError)
        return identity
    }

    // MARK: Finding the program

    /// Prepares the workload's image, and those of programs that have their own.
    private func prepareImages(
        _ configuration: WorkloadConfiguration, _ instance: InstanceID, _ paths: MeshPaths
    ) throws(LaunchFailure) -> [ImagePreparation.PreparedImage] {
        let own = configuration.primaryProgram.map(configuration.singleProgramConfiguration) ?? configuration
        guard !own.image.name.isEmpty else { return [] }
        var preparation = ImagePreparation(
            configuration: own, paths: paths, account: account, programs: programs,
            instance: instance, hostName: InstanceHostName.hostNameForInstance(configuredBy: configuration),
            keepsChanges: arguments.keepsChanges, isDry: arguments.action != .launch)
        preparation.scratchBase = configuration.scratchDirectoryVersionKey(for: instance)
        let first = try preparation.prepare(
            arguments.command.isEmpty ? own.command.map { OSString($0) } : givenCommand)
        var prepared = [first]
        for program in LaunchPreparation.secondaryProgramsWithOwnImage(in: configuration) {
            preparation.configuration = configuration.singleProgramConfiguration(for: program)
            preparation.part = (program.name, first.image.changes)
            prepared.append(try preparation.prepare(program.command.map { OSString($0) }))
        }
        return prepared
    }

    /// Returns the programs that have their own image. Omits the primary program, whose image is the workload's main image.
    private static func secondaryProgramsWithOwnImage(in configuration: WorkloadConfiguration)
        -> [WorkloadProgram]
    {
        configuration.programs.filter { $0.hasImage && $0 != configuration.primaryProgram }
    }

    /// Changes to the configured working directory, then finds the command of a program that runs without an image.
    private func findHostProgram(
        _ configuration: WorkloadConfiguration
    ) throws(LaunchFailure) -> ([OSString], PinnedExecutable) {
        if configuration.isGateway {
            // A gateway runs only the sidecar, so the certificate identifies the sidecar's executable.
            let sidecar = OSString(try programs.meshExecutablePath("mesh-sidecar"))
            return ([sidecar], PinnedExecutable.open(sidecar))
        }
        let directory = configuration.image.directory
        if !directory.isEmpty {
            try checked(chdir(directory), "cannot change to the directory \(directory)") { _ in
                "create it, or set the key `folder` to another directory"
            }
        }
        let path = configuration.image.environment.last { $0.hasPrefix("PATH=") }
        // If there are several programs, the first one represents the workload.
        let words = configuration.programs.first?.command ?? configuration.command
        let command = arguments.command.isEmpty ? words.map { OSString($0) } : givenCommand
        // Skip programs with their own working directory: they are looked up there when they start.
        for program in configuration.programs where program.directory == nil {
            _ = try LaunchPreparation.findCommand(OSString(program.command[0]), path)
        }
        return (command, PinnedExecutable.open(try LaunchPreparation.findCommand(command[0], path)))
    }

    /// Throws if a mesh directory variable is a relative path, which each process could resolve differently.
    private static func rejectRelativeDirectories() throws(LaunchFailure) {
        for name in MeshPaths.ownVariables {
            guard let directory = MeshDirectorySetup.environmentVariable(name), !directory.hasPrefix("/")
            else {
                continue
            }
            throw LaunchFailure(
                "\(name)=\(directory) is not an absolute path", fix: "use a path that starts with /")
        }
    }

    static func makeDirectories(_ paths: MeshPaths, _ account: UnixAccount) throws(LaunchFailure) {
        // Create the state directory first, because it may contain the runtime directory, and implicitly created parents are
        // world-readable.
        for (directory, variable) in [
            (paths.state, "MESH_STATE_DIR"), (paths.runtime, "MESH_RUNTIME_DIR"),
            (paths.instancesDirectory, "MESH_RUNTIME_DIR"),
        ] {
            try MeshDirectorySetup.createPrivateDirectory(
                directory, owner: account.userID, overrideVariable: variable)
        }
        // Create the config and cache directories so that they can be masked (hidden); otherwise the program could create them
        // itself. Ignore a failure, because on a read-only file system the program can't create them either.
        for directory in [paths.config, paths.cache] {
            try? MeshDirectorySetup.createPrivateDirectory(
                directory, owner: account.userID, overrideVariable: "MESH_CONFIG_DIR or MESH_CACHE_DIR")
        }
    }

    /// Returns the path of the command `name`, or throws if it isn't found or isn't executable.
    ///
    /// - Parameter path: a `PATH=…` entry to use instead of the launcher's PATH.
    private static func findCommand(
        _ name: OSString, _ path: String?
    ) throws(LaunchFailure) -> OSString {
        let search =
            path.map { ExecutableLocator.search(name, path: Array($0.utf8.dropFirst(5))) }
            ?? ExecutableLocator.search(name)
        switch search {
        case .found(let path): return path
        case .notExecutable(let path):
            throw LaunchFailure(
                "\(path) is not executable", fix: "run chmod +x on it, or use another command",
                exitCode: ExitCode.notExecutable)
        case .notFound:
            throw LaunchFailure(
                "the command \(name) was not found", fix: "install it, or specify its path",
                exitCode: ExitCode.notFound)
        }
    }

    /// Throws if a service manager passed listening sockets (socket activation), because they would bypass the sidecar.
    private static func rejectInheritedListeners() throws(LaunchFailure) {
        guard let count = MeshDirectorySetup.environmentVariable("LISTEN_FDS"), count != "0" else { return }
        if let owner = MeshDirectorySetup.environmentVariable("LISTEN_PID"), owner != String(getpid()) {
            return
        }
        throw LaunchFailure(
            "LISTEN_FDS=\(count) passes host network sockets, which a workload cannot use",
            fix: "remove the socket unit, and let the program listen itself (--serve)")
    }

    /// Throws if the launcher is running inside a workload, where the required kernel interfaces and mesh's directories are
    /// unavailable.
    private static func rejectNestedLaunch() throws(LaunchFailure) {
        guard let resolver = FileBytes.read("/etc/resolv.conf"),
            WorkloadResolvConf.isWorkloadResolvConf(resolver)
        else {
            return
        }
        throw LaunchFailure(
            "cannot start a workload inside another workload",
            fix: "run the command without mesh-launch, as part of this workload, or start it on the host")
    }

    private static func realPath(_ path: String) throws(LaunchFailure) -> String {
        guard let real = realpath(path, nil) else {
            throw LaunchFailure("cannot find the config file \(path): \(errorText(errno))", fix: "")
        }
        defer { free(real) }
        return String(cString: real)
    }

    private static func workingDirectory() -> OSString? {
        guard let path = getcwd(nil, 0) else { return nil }
        defer { free(path) }
        // The kernel returns a path starting with "(unreachable)" for a directory outside the root.
        return path.pointee == CChar(UInt8(ascii: "/")) ? OSString(path) : nil
    }

    static func randomBytes(_ count: Int) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: count) { buffer, filled in
            // getentropy fills up to 256 bytes completely, and blocks until the kernel's pool is initialized.
            filled = getentropy(buffer.baseAddress!, count) == 0 ? count : 0
            precondition(filled == count, "getentropy(3) failed")
        }
    }

    private static func randomSuffix() -> String {
        let letters = Array("abcdefghijklmnopqrstuvwxyz0123456789".utf8)
        return String(decoding: randomBytes(6).map { letters[Int($0) % letters.count] }, as: UTF8.self)
    }
}

extension LaunchPlan {
    /// Sets the program's environment and stop signal. With an image, also records the image and its working directory. Without
    /// one, also sets up the notification relay and the mounts of the name resolution files.
    fileprivate mutating func addInheritedEnvironment(
        of image: ImageLaunchPlan?, _ programs: ExecutableLocator
    )
        throws(LaunchFailure)
    {
        guard let image else {
            stopSignal = ImageSettings.signalNumber(configuration.image.stopSignal) ?? SIGTERM
            notify = MeshDirectorySetup.environmentVariable("NOTIFY_SOCKET").map {
                SystemdNotifySocketPaths(manager: $0, relay: instanceDirectory + "/notify.sock")
            }
            if let inside = notify?.workloadPath, !masks.isPathMasked(inside), inside != notify?.relay {
                throw LaunchFailure(
                    "the runtime directory \(paths.runtime) is too long for the NOTIFY_SOCKET proxy",
                    fix: "set MESH_RUNTIME_DIR to a shorter path")
            }
            addResolverFileMounts()
            var variables = WorkloadEnvironment(OSString.environment())
            if !configuration.image.directory.isEmpty, let workingDirectory {
                variables.set(OSString(Array("PWD=".utf8) + workingDirectory.bytes))
            }
            try DeviceAccessPlan(configuration.image, programs: programs).addCDIVariables(
                to: &variables, unlessSetIn: [])
            for variable in configuration.image.environment { variables.set(OSString(variable)) }
            variables.applySandboxOverrides(
                hasState: configuration.hasState, notifySocket: notify?.workloadPath)
            environment = variables.variables
            return
        }
        try image.throwIfAnyVolumeIsMasked(by: masks)
        self.image = image
        let isAlone = identity.writer == .anybody
        self.image?.rights.isAlone = isAlone
        stopSignal = image.program.stopSignal
        workingDirectory = OSString(image.program.directory)
        environment = image.programEnvironment(hasStateStore: configuration.hasState)
    }

    /// Adds a program that has an image of its own.
    fileprivate mutating func addProgram(
        _ program: WorkloadProgram, withOwnImage prepared: ImagePreparation.PreparedImage
    ) throws(LaunchFailure) {
        var image = prepared.image
        try image.throwIfAnyVolumeIsMasked(by: masks)
        // All of a workload's programs share its ID mapping. If that mapping has a single ID, this program can't change its user
        // or groups either.
        image.rights.isAlone = identity.writer == .anybody
        parts.append(
            ProgramImagePlan(
                name: program.name, image: image, command: prepared.command,
                environment: image.programEnvironment(hasStateStore: configuration.hasState))
        )
    }

    /// Adds bind mounts that show the instance's own resolv.conf and hosts files in /etc, and one for the notification relay.
    fileprivate mutating func addResolverFileMounts() {
        for name in ["resolv.conf", "hosts"] {
            // If the file in /etc is a symlink, mount over the symlink itself, so that the symlink's target may change or be replaced.
            let entry: String = PathMaskPlan.resolvingParentSymlinks("/etc/" + name)
            let target: String = PathMaskPlan.resolvingSymlinks(entry)
            for path in masks.isPathMasked(target) ? [entry, target] : [entry] {
                masks.binds.append(
                    PathMaskPlan.BindMount("\(instanceDirectory)/\(name)", at: path, isReadOnly: true))
            }
        }
        if let notify {
            masks.binds.append(
                PathMaskPlan.BindMount(
                    notify.relay, at: PathMaskPlan.resolvingParentSymlinks(notify.workloadPath),
                    isReadOnly: false
                ))
        }
    }
}
