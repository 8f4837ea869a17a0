// From the command line to a plan: config, user, directories, masks.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

struct LaunchPreparation {
    let arguments: LaunchArguments
    let programs: Programs
    /// The caller's descriptors that the program inherits.
    let handed: [Int32]
    /// The account that starts the launcher, whose node and trust domain are used.
    let account = Account.current()
    /// Stays empty unless the action is a launch.
    let earlyLaunch = EarlyLaunch()

    /// The configuration to run, from the config file and the flags.
    func configuration() throws(LaunchFailure) -> WorkloadConfiguration {
        var file: WorkloadConfiguration?
        if let path = arguments.configurationFile {
            file = try ConfigurationCache.load(
                path, paths: Directories.paths(for: account), account: account, programs: programs)
        }
        let told = ReportedCommand.of(givenCommand)
        if arguments.action == .printConfiguration, told != arguments.command {
            throw LaunchFailure(
                "cannot write the command to a config file: it exceeds "
                    + "\(Limits.toldCommandBytesMaximum) bytes or is not valid UTF-8",
                fix: "omit the command here, and pass it after -- at each launch")
        }
        var configuration = try arguments.overrides.configuration(
            over: file, command: told, suffix: LaunchPreparation.randomSuffix(),
            trustDomain: ownDomain, runs: arguments.action != .printConfiguration)
        // Without a runner nobody would ever say that it is ready.
        if arguments.action == .launch, !arguments.keepsChanges { configuration.readiness = nil }
        if arguments.forwards, configuration.isGateway {
            for index in configuration.publish.indices { configuration.publish[index].isForwarded = true }
        }
        return configuration.withoutRelay
    }

    /// The name of one's own trust domain, where it is known and a flag needs it.
    private var ownDomain: String? {
        guard arguments.overrides.spellsDomain else { return nil }
        let bundle = FileBytes.read(Directories.paths(for: account).trustBundleFile)
        return bundle.flatMap { try? TrustBundle(canonical: $0) }?.trustDomain
    }

    /// The words after `--`, byte for byte.
    private var givenCommand: [SystemText] { SystemText.arguments.suffix(arguments.command.count) }

    /// Becomes the user that the configuration names, where root may, and plans the launch as that user.
    /// The node runs from here on, but for a dry run.
    func plan(_ configuration: WorkloadConfiguration) throws(LaunchFailure) -> LaunchPlan {
        try LaunchPreparation.refuseInheritedListeners()
        try LaunchPreparation.refuseRelativeDirectories()
        if arguments.action == .launch { try LaunchPreparation.refuseNesting() }
        // Before the working directory changes: the config file and the command may be relative to it.
        let configurationFile = try arguments.configurationFile.map(LaunchPreparation.realPath)
        let instance = InstanceID(LaunchPreparation.random(16))!
        if arguments.action == .launch { PersistentRuntime.choose(for: account) }
        var system = Directories.paths(for: account)
        let images = try imagePrograms(configuration, instance, system)
        let image = images.first
        let (command, executable) =
            if let image { (image.command, image.executable) } else { try hostProgram(configuration) }
        // As the caller, who may have the right to low ports, and before anything is started for nothing.
        let published = arguments.action == .launch ? try PublishedSockets.open(for: configuration) : []
        var guest: GuestRenewal?
        if arguments.action == .launch {
            try LaunchPreparation.makeDirectories(system, account)
            system = try SystemNode.meet(system, account)
            guest = try joinAsGuest(configuration, system)
            try RunDirectories.make(for: configuration)
        }
        let owner = try owner(configuration, images, executable, instance, system)
        if arguments.action == .launch, image == nil, !configuration.isGateway {
            MaskPlan.makeMultiplexerDirectory(owner.account)
        }
        let masks = try MaskPlan.survey(
            configuration, configurationFile: configurationFile, paths: owner.paths, account: owner.account)
        var plan = LaunchPlan(
            configuration: configuration, command: command, configurationFile: configurationFile,
            account: owner.account, paths: owner.paths, identity: owner.identity,
            ownAddress: owner.address, masks: masks, instance: instance,
            executable: executable, sidecar: try programs.own("mesh-sidecar"), environment: [],
            workingDirectory: LaunchPreparation.workingDirectory(), handed: handed, joins: arguments.joins,
            logsToStandardError: arguments.logsToStandardError)
        plan.ownAddress = owner.address.moved(
            to: try WorkloadRange.choose(configuration, in: owner.paths, keeps: arguments.action == .launch))
        plan.digest = owner.digest
        plan.guest = guest
        plan.isForOtherUser = owner.account.userID != account.userID
        plan.published = published
        plan.isProcessOne = image != nil && wantsProcessOne(configuration)
        plan.isService = isManaged && configuration.restart == .always && !configuration.schedule.isSet
        do throws(ConfigurationError) {
            plan.flags = try arguments.overrides.flags(
                in: configuration.workload.namespace, command: arguments.command, trustDomain: ownDomain)
        } catch { throw LaunchFailure(error) }
        try plan.addInheritedEnvironment(of: image?.image, programs)
        for (program, prepared) in zip(LaunchPreparation.parts(configuration), images.dropFirst()) {
            try plan.add(program, prepared)
        }
        return plan
    }

    private func joinAsGuest(_ configuration: WorkloadConfiguration, _ paths: MeshPaths) throws(LaunchFailure)
        -> GuestRenewal?
    {
        guard var guest = try GuestRenewal(for: configuration.workload, paths, programs) else { return nil }
        if configuration.images.isEmpty, case .named(let name) = configuration.user, geteuid() == 0 {
            throw LaunchFailure(
                "a launch that changes to the user \(name) cannot renew a guest's certificate",
                fix: "remove the user setting, and start mesh-launch as \(name)")
        }
        try guest.joinIfNeeded()
        return guest
    }

    private var isManaged: Bool { Directories.environment(MeshPaths.instanceNumberName) != nil }

    /// A runner of an earlier release sets no variable, and its workloads keep init.
    private func wantsProcessOne(_ configuration: WorkloadConfiguration) -> Bool {
        isManaged
            ? Directories.environment(MeshPaths.processOneName) != nil
            : !arguments.hasInit && configuration.hasInit != true
    }

    /// The account that the workload runs for, and the facts known once that is decided.
    private struct Owner {
        let account: Account
        let paths: MeshPaths
        let identity: IdentityPlan
        let address: OwnAddress
        /// The digests that root takes of a program that another user is to run.
        var digest: GrantedExecutable?
    }

    /// Starts the sidecar as soon as it is known for whom it is, and the node.
    private func owner(
        _ configuration: WorkloadConfiguration, _ images: [ImagePreparation.Prepared],
        _ executable: ExecutableImage, _ instance: InstanceID, _ system: MeshPaths
    ) throws(LaunchFailure) -> Owner {
        let isLaunch = arguments.action == .launch
        // An image has users of its own.
        guard images.isEmpty, case .named(let name) = configuration.user, geteuid() == 0 else {
            let identity = try begin(configuration, images, instance, system, account)
            return Owner(
                account: account, paths: system, identity: identity,
                address: try meetNode(configuration, system))
        }
        let address = try meetNode(configuration, system)
        // Hashed as root, which vouches for the digest: the user may not be able to read the file.
        let digest = isLaunch ? executable.granted(cache: system.cache) : nil
        let (account, paths) = try SystemLaunch.become(
            name, workload: configuration.workload, executable: digest, system: system, isDry: !isLaunch)
        if isLaunch { try LaunchPreparation.makeDirectories(paths, account) }
        return Owner(
            account: account, paths: paths,
            identity: try begin(configuration, images, instance, paths, account), address: address,
            digest: digest)
    }

    private func meetNode(
        _ configuration: WorkloadConfiguration, _ system: MeshPaths
    ) throws(LaunchFailure) -> OwnAddress {
        if arguments.action == .launch { try NodeStart.ensure(system, programs: programs, mayReplace: true) }
        return try OwnAddress.of(configuration.workload, in: system, waits: arguments.action == .launch)
    }

    /// Decides which ids there are, and starts the sidecar, which loads itself while the rest is planned.
    private func begin(
        _ configuration: WorkloadConfiguration, _ images: [ImagePreparation.Prepared], _ instance: InstanceID,
        _ paths: MeshPaths, _ account: Account
    ) throws(LaunchFailure) -> IdentityPlan {
        let identity =
            if let image = images.first {
                images.first { $0.identity.writer != .anybody }?.identity ?? image.identity
            } else { try IdentityPlan.choose(configuration.user, account: account) }
        guard arguments.action == .launch else { return identity }
        // The user namespace lets the runner's user inspect a managed gateway. Other launches without a program need none.
        try earlyLaunch.start(
            in: try InstanceDirectory(instance, in: paths), try programs.own("mesh-sidecar"),
            configuration.isGateway && !isManaged ? nil : identity,
            logs: !arguments.logsToStandardError)
        return identity
    }

    // MARK: The program

    /// Prepares the workload's image, and those of programs that have their own.
    private func imagePrograms(
        _ configuration: WorkloadConfiguration, _ instance: InstanceID, _ paths: MeshPaths
    ) throws(LaunchFailure) -> [ImagePreparation.Prepared] {
        let own = configuration.leader.map(configuration.alone) ?? configuration
        guard !own.image.name.isEmpty else { return [] }
        var preparation = ImagePreparation(
            configuration: own, paths: paths, account: account, programs: programs,
            instance: instance, hostName: InstanceHostName.of(configuration),
            keepsChanges: arguments.keepsChanges, isDry: arguments.action != .launch)
        preparation.scratchBase = configuration.scratchBase(of: instance)
        let first = try preparation.prepare(
            arguments.command.isEmpty ? own.command.map { SystemText($0) } : givenCommand)
        var prepared = [first]
        for program in LaunchPreparation.parts(configuration) {
            preparation.configuration = configuration.alone(program)
            preparation.part = (program.name, first.image.changes)
            prepared.append(try preparation.prepare(program.command.map { SystemText($0) }))
        }
        return prepared
    }

    /// Programs that don't have the workload's own files.
    private static func parts(_ configuration: WorkloadConfiguration) -> [WorkloadProgram] {
        configuration.programs.filter { $0.hasImage && $0 != configuration.leader }
    }

    /// Finds a program of the host, from the directory in which it is to begin.
    private func hostProgram(
        _ configuration: WorkloadConfiguration
    ) throws(LaunchFailure) -> ([SystemText], ExecutableImage) {
        if configuration.isGateway {
            // The sidecar is all that runs, and so the certificate names its executable.
            let sidecar = SystemText(try programs.own("mesh-sidecar"))
            return ([sidecar], ExecutableImage.open(sidecar))
        }
        let directory = configuration.image.directory
        if !directory.isEmpty {
            try checked(chdir(directory), "cannot change to the directory \(directory)") { _ in
                "create it, or set the key `folder` to another directory"
            }
        }
        let path = configuration.image.environment.last { $0.hasPrefix("PATH=") }
        // Of several programs the first one stands for the workload.
        let words = configuration.programs.first?.command ?? configuration.command
        let command = arguments.command.isEmpty ? words.map { SystemText($0) } : givenCommand
        // Programs with a directory of their own are looked for there, once they start.
        for program in configuration.programs where program.directory == nil {
            _ = try LaunchPreparation.findCommand(SystemText(program.command[0]), path)
        }
        return (command, ExecutableImage.open(try LaunchPreparation.findCommand(command[0], path)))
    }

    /// Relative paths would name different directories for each process that reads them.
    private static func refuseRelativeDirectories() throws(LaunchFailure) {
        for name in MeshPaths.ownVariables {
            guard let directory = Directories.environment(name), !directory.hasPrefix("/") else { continue }
            throw LaunchFailure(
                "\(name)=\(directory) is not an absolute path", fix: "use a path that starts with /")
        }
    }

    static func makeDirectories(_ paths: MeshPaths, _ account: Account) throws(LaunchFailure) {
        // The state directory first: the runtime directory may lie in it, and parents made on the way are readable by all.
        for (directory, variable) in [
            (paths.state, "MESH_STATE_DIR"), (paths.runtime, "MESH_RUNTIME_DIR"),
            (paths.instancesDirectory, "MESH_RUNTIME_DIR"),
        ] { try Directories.make(directory, owner: account.userID, setting: variable) }
        // Only existing directories are masked, so the program could make missing ones itself. If they can't be made here, on a
        // read-only file system, the program can't make them either.
        for directory in [paths.config, paths.cache] {
            try? Directories.make(
                directory, owner: account.userID, setting: "MESH_CONFIG_DIR or MESH_CACHE_DIR")
        }
    }

    /// - Parameter path: `PATH=…`, where it isn't the launcher's own.
    private static func findCommand(
        _ name: SystemText, _ path: String?
    ) throws(LaunchFailure) -> SystemText {
        let search =
            path.map { Programs.search(name, path: Array($0.utf8.dropFirst(5))) } ?? Programs.search(name)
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

    /// Listening sockets of a service manager would be a way around the sidecar.
    private static func refuseInheritedListeners() throws(LaunchFailure) {
        guard let count = Directories.environment("LISTEN_FDS"), count != "0" else { return }
        if let owner = Directories.environment("LISTEN_PID"), owner != String(getpid()) { return }
        throw LaunchFailure(
            "LISTEN_FDS=\(count) passes host network sockets, which a workload cannot use",
            fix: "remove the socket unit, and let the program listen itself (--serve)")
    }

    /// A launch can't run inside a workload, which lacks both its kernel interfaces and mesh's own directories.
    private static func refuseNesting() throws(LaunchFailure) {
        guard let resolver = FileBytes.read("/etc/resolv.conf"), WorkloadResolver.isNamed(in: resolver) else {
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

    private static func workingDirectory() -> SystemText? {
        guard let path = getcwd(nil, 0) else { return nil }
        defer { free(path) }
        // The kernel says "(unreachable)" of a directory outside the root.
        return path.pointee == CChar(UInt8(ascii: "/")) ? SystemText(path) : nil
    }

    static func random(_ count: Int) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: count) { buffer, filled in
            // Up to 256 bytes come whole, and after the kernel has gathered enough.
            filled = getentropy(buffer.baseAddress!, count) == 0 ? count : 0
            precondition(filled == count, "getentropy(3) failed")
        }
    }

    private static func randomSuffix() -> String {
        let letters = Array("abcdefghijklmnopqrstuvwxyz0123456789".utf8)
        return String(decoding: random(6).map { letters[Int($0) % letters.count] }, as: UTF8.self)
    }
}

extension LaunchPlan {
    /// Adds the program's environment, its working directory, and its files for name resolution.
    fileprivate mutating func addInheritedEnvironment(of image: ImagePlan?, _ programs: Programs)
        throws(LaunchFailure)
    {
        guard let image else {
            stopSignal = ImageSettings.signalNumber(configuration.image.stopSignal) ?? SIGTERM
            notify = Directories.environment("NOTIFY_SOCKET").map {
                NotifyPlan(manager: $0, relay: instanceDirectory + "/notify.sock")
            }
            if let inside = notify?.inside, !masks.hides(inside), inside != notify?.relay {
                throw LaunchFailure(
                    "the runtime directory \(paths.runtime) is too long for the NOTIFY_SOCKET proxy",
                    fix: "set MESH_RUNTIME_DIR to a shorter path")
            }
            addNameFiles()
            var variables = WorkloadEnvironment(SystemText.environment())
            if !configuration.image.directory.isEmpty, let workingDirectory {
                variables.set(SystemText(Array("PWD=".utf8) + workingDirectory.bytes))
            }
            try DevicePlan(configuration.image, programs: programs).extend(&variables, under: [])
            for variable in configuration.image.environment { variables.set(SystemText(variable)) }
            variables.prepare(hasState: configuration.hasState, notifySocket: notify?.inside)
            environment = variables.variables
            return
        }
        try image.refuseHiddenVolumes(masks)
        self.image = image
        let isAlone = identity.writer == .anybody
        self.image?.rights.isAlone = isAlone
        stopSignal = image.program.stopSignal
        workingDirectory = SystemText(image.program.directory)
        environment = image.environment(hasState: configuration.hasState)
    }

    /// Adds a program that has an image of its own.
    fileprivate mutating func add(
        _ program: WorkloadProgram, _ prepared: ImagePreparation.Prepared
    ) throws(LaunchFailure) {
        var image = prepared.image
        try image.refuseHiddenVolumes(masks)
        // All have the same ids.
        image.rights.isAlone = identity.writer == .anybody
        parts.append(
            ImagePart(
                name: program.name, image: image, command: prepared.command,
                environment: image.environment(hasState: configuration.hasState))
        )
    }

    /// resolv.conf and hosts are written to the instance's directory, and seen at their usual places.
    fileprivate mutating func addNameFiles() {
        for name in ["resolv.conf", "hosts"] {
            // The mount covers a link itself, so the link's target may change or be replaced.
            let entry: String = MaskPlan.unfollowed("/etc/" + name)
            let target: String = MaskPlan.resolved(entry)
            for path in masks.hides(target) ? [entry, target] : [entry] {
                masks.binds.append(MaskPlan.Bind("\(instanceDirectory)/\(name)", at: path, isReadOnly: true))
            }
        }
        if let notify {
            masks.binds.append(
                MaskPlan.Bind(notify.relay, at: MaskPlan.unfollowed(notify.inside), isReadOnly: false))
        }
    }
}
