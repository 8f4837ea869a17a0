// The entry point of mesh-launch, which runs a program behind its own sidecar.
//
// Theory of operation
//
//   The launcher stays in its parent's namespaces and holds no key. It parses the arguments and config,
//   starts the sidecar (`EarlySidecarAndDirectory`) and, if none is running, the node. It plans the rest while the sidecar
//   loads, forks the `NamespaceBuilder`, and supervises the workload (`LaunchSupervisor`). Finally it exits
//   with the workload's status (`LauncherShutdownSequence`).
//
//   The launcher is single-threaded, because a multithreaded process cannot enter a user namespace. This also
//   makes it safe for its children to run Swift after fork(2): no other thread can hold a lock.

import Glibc
import SystemIO
import Workloads

package enum Launcher {
    /// Runs the action given on the command line, then exits.
    package static func run() -> Never {
        FileDescriptorCleanup.ensureStandardStreams()
        let words = OSString.arguments.dropFirst()
        if words.first?.description == SubordinateIDsCommand.subcommand {
            SubordinateIDsCommand.run(arguments: Array(words.dropFirst()))
        }
        if words.first?.description == LimitSupportReport.subcommand {
            LimitSupportReport.printReportAndExit()
        }
        let inherited = InheritedDescriptors.classifyAndCloseUnsafeDescriptors()
        let signals = InheritedSignals.saveAndBlockAll()
        do throws(LaunchFailure) {
            let arguments = try LaunchArguments(
                parsing: OSString.arguments.dropFirst().map(\.description))
            try run(arguments, signals, inherited)
        } catch {
            StandardStreams.printError(error.description)
            exit(error.exitCode)
        }
    }

    private static func run(
        _ arguments: LaunchArguments, _ signals: InheritedSignals, _ inherited: InheritedDescriptors
    ) throws(LaunchFailure) -> Never {
        switch arguments.action {
        case .help: printAndExit(LauncherUsageText.text)
        case .version: printAndExit("mesh-launch \(LauncherUsageText.version)\n")
        case .checkReadiness: try ContainerHook.ready.run()
        case .withdraw: try ContainerHook.withdraw.run()
        case .launch, .dryRun, .printConfiguration: break
        }
        if let input = try PersistentStandardInput.openStandardInput(forProgram: "") {
            dup2(input, STDIN_FILENO)
            close(input)
        }
        let programs = try ExecutableLocator.forCurrentExecutable()
        // Open the FIFO that reports the program's exit to the runner. This must happen before the launcher switches to the
        // workload's user.
        let exitNotice: ProgramExitNoticeWriter? = ProgramExitNoticeWriter()
        let preparation = LaunchPreparation(arguments: arguments, programs: programs, handed: inherited.kept)
        let configuration = try preparation.loadConfiguration()
        if arguments.action == .printConfiguration {
            try ConfigurationCache.printAsYAML(configuration, programs: programs)
        }
        for warning in configuration.egressWarnings {
            StandardStreams.printError("warning: \(warning.error)")
        }
        // Warn only if flags changed the access rules, because the config compiler warns about the file's entries when it
        // compiles the file.
        for warning in configuration.httpWarnings() where arguments.overrides.changesAccess {
            StandardStreams.printError("warning: \(warning.error)")
        }
        // The cgroup is set up before the sidecar starts. Its limits don't apply to the sidecar.
        let limited =
            arguments.action == .launch ? WorkloadCgroups.createIfLimitsConfigured(for: configuration) : nil
        defer { limited?.remove() }
        let supervisor: LaunchSupervisor
        do throws(LaunchFailure) {
            var plan = try preparation.makeLaunchPlan(configuration)
            plan.limited = limited
            plan.exitNotice = exitNotice
            guard let directory = preparation.earlyLaunch.directory,
                let sidecar = preparation.earlyLaunch.sidecar
            else { printAndExit(plan.text) }
            inherited.warnAboutClosedDescriptors(expectedBy: plan)
            supervisor = try makeSupervisor(plan, signals, directory, sidecar)
        } catch {
            preparation.earlyLaunch.cleanUpAfterFailure()
            throw error
        }
        LauncherShutdownSequence(of: supervisor, after: supervisor.run()).run()
    }

    private static func makeSupervisor(
        _ planned: LaunchPlan, _ signals: InheritedSignals, _ directory: InstanceDirectory,
        _ first: EarlySpawnedSidecar
    ) throws(LaunchFailure) -> LaunchSupervisor {
        var plan = planned
        try directory.populate(plan)
        do throws(LaunchFailure) {
            try plan.image?.changes.createAndLockTemporaryDirectories()
            for part in plan.parts { try part.image.changes.createExtraProgramDirectories() }
            let log = try ProgramOutputLogger.make(plan)
            plan.output = log?.writers ?? []
            plan.digest = plan.digest ?? plan.executable.digestsForCertificate(cache: plan.paths.cache)
            let sidecar = SidecarSupervisor(
                plan: plan, first: first, log: plan.logsToStandardError ? nil : directory.log,
                digest: plan.digest)
            RootResourceLimitRaiser.raiseLimits(for: plan)
            let handles = try LaunchChannels(plan, signals, directory, first, log)
            return LaunchSupervisor(
                handles, plan: plan, signals: signals, directory: directory, sidecar: sidecar, log: log)
        } catch {
            plan.image?.changes.deleteObsoleteChangeDirectories(inUserNamespace: first.userNamespace)
            throw error
        }
    }

    private static func printAndExit(_ text: String) -> Never {
        StandardStreams.write(Array(text.utf8), to: 1)
        exit(0)
    }
}

/// The process ID of the `NamespaceBuilder` child, and the launcher's end of every communication channel. The initializer forks
/// that child, unless the workload is a gateway.
struct LaunchChannels {
    let signals: Int32
    let builder: pid_t
    let builderChannel: Int32
    let initChannel: Int32
    /// Writing a byte to this pipe starts the workload.
    let startPipe: Int32
    let notify: SystemdNotifyRelay?
    let docker: EmulatedDockerSocket?

    init(
        _ plan: LaunchPlan, _ inherited: InheritedSignals, _ directory: InstanceDirectory,
        _ sidecar: EarlySpawnedSidecar,
        _ log: ProgramOutputLogger?
    ) throws(LaunchFailure) {
        signals = try InheritedSignals.makeSignalDescriptor()
        docker = try EmulatedDockerSocket(plan)
        if plan.configuration.isGateway {
            builder = 0
            builderChannel = -1
            initChannel = -1
            startPipe = -1
            notify = nil
            for descriptor in plan.handed + plan.output { close(descriptor) }
            return
        }
        notify = try plan.notify.map { (notify) throws(LaunchFailure) in try SystemdNotifyRelay(notify) }
        let (builderChannel, builderEnd) = try UnixSocketPacket.makeSocketPair()
        let (initChannel, initEnd) = try UnixSocketPacket.makeSocketPair()
        var start: [Int32] = [-1, -1]
        try checked(pipe(&start), "pipe")
        try checked(Socket.set(.socketLevel(SO_PASSCRED), on: initChannel) ? 0 : -1, "SO_PASSCRED")
        self.builderChannel = builderChannel
        self.initChannel = initChannel
        startPipe = start[1]
        let builder = NamespaceBuilder(
            plan: plan, signals: inherited, channel: builderEnd, userNamespace: sidecar.userNamespace,
            initChannel: initEnd, startPipe: start[0],
            launcherDescriptors: [
                builderChannel, initChannel, sidecar.control, start[1], signals, directory.orders.listener,
            ]
                + plan.published + (docker.map { [$0.listener] } ?? [])
                + (log?.descriptors ?? []) + (plan.exitNotice.map { [$0.descriptor] } ?? []))
        self.builder = try ProgramSpawner.fork("the namespace setup process") { builder.run() }
        // The launcher also closes its copies of the inherited descriptors. A process that waits for EOF on one of them then
        // waits only for the program.
        for descriptor in [builderEnd, initEnd, start[0]] + plan.handed + plan.output
            + (plan.limited?.entries ?? [])
        {
            close(descriptor)
        }
    }
}
