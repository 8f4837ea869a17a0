// mesh-launch: a program behind its own sidecar.
//
// Theory of operation
//
//   The launcher stays in its caller's namespaces, with one thread, and holds no key. It reads arguments and
//   config, starts the sidecar (EarlyLaunch.swift), plans the rest while that one loads itself, starts the
//   node if there is none, forks the builder (see Builder.swift), and then supervises (Supervisor.swift) until
//   the workload ends, as which it ends itself (LaunchShutdown.swift).
//
//   One thread is a rule of the kernel's: a process of several can't enter a user namespace. Its children
//   run Swift after fork(2), which is sound for the same reason: no other thread can hold a lock.

import Glibc
import SystemIO
import Workloads

package enum Launcher {
    /// Runs what the command line asks for, and ends the process.
    package static func run() -> Never {
        Descriptors.fillStreams()
        let words = SystemText.arguments.dropFirst()
        if words.first?.description == UserNamespaceIDs.subcommand {
            UserNamespaceIDs.run(Array(words.dropFirst()))
        }
        if words.first?.description == LimitSurvey.subcommand { LimitSurvey.run() }
        let handed = InheritedDescriptors.take()
        let signals = InheritedSignals.takeOver()
        do throws(LaunchFailure) {
            let arguments = try LaunchArguments(
                parsing: SystemText.arguments.dropFirst().map(\.description))
            try run(arguments, signals, handed)
        } catch {
            StandardStreams.printError(error.description)
            exit(error.exitCode)
        }
    }

    private static func run(
        _ arguments: LaunchArguments, _ signals: InheritedSignals, _ handed: InheritedDescriptors
    ) throws(LaunchFailure) -> Never {
        switch arguments.action {
        case .help: say(Usage.text)
        case .version: say("mesh-launch \(Usage.version)\n")
        case .launch, .dryRun, .printConfiguration: break
        }
        let programs = try Programs.beside()
        // Opened before the launcher may change to the workload's user.
        let exitNotice: ExitNoticeWriter? = ExitNoticeWriter()
        let preparation = LaunchPreparation(arguments: arguments, programs: programs, handed: handed.kept)
        let configuration = try preparation.configuration()
        if arguments.action == .printConfiguration {
            try ConfigurationCache.printAsYAML(configuration, programs: programs)
        }
        for warning in configuration.egressWarnings {
            StandardStreams.printError("warning: \(warning.error)")
        }
        // Before the sidecar, which is limited by nothing.
        let limited = arguments.action == .launch ? LimitedGroup.make(configuration) : nil
        defer { limited?.remove() }
        let supervisor: Supervisor
        do throws(LaunchFailure) {
            var plan = try preparation.plan(configuration)
            plan.limited = limited
            plan.exitNotice = exitNotice
            guard let directory = preparation.beginning.directory, let sidecar = preparation.beginning.sidecar
            else { say(plan.text) }
            handed.warn(to: plan)
            supervisor = try supervise(plan, signals, directory, sidecar)
        } catch {
            preparation.beginning.abandon()
            throw error
        }
        LaunchShutdown(of: supervisor, after: supervisor.run()).end()
    }

    private static func supervise(
        _ planned: LaunchPlan, _ signals: InheritedSignals, _ directory: InstanceDirectory,
        _ first: FirstSidecar
    ) throws(LaunchFailure) -> Supervisor {
        var plan = planned
        try directory.fill(plan)
        do throws(LaunchFailure) {
            try plan.image?.changes.start()
            for part in plan.parts { try part.image.changes.startBeside() }
            let log = try OutputLog.make(plan)
            plan.output = log?.writers ?? []
            plan.digest = plan.digest ?? plan.executable.granted(cache: plan.paths.cache)
            let sidecar = SidecarSupervision(
                plan: plan, first: first, log: plan.logsToStandardError ? nil : directory.log,
                digest: plan.digest)
            RootLimits.raise(for: plan)
            let launched = try Launched(plan, signals, directory, first, log)
            return Supervisor(
                launched, plan: plan, signals: signals, directory: directory, sidecar: sidecar, log: log)
        } catch {
            plan.image?.changes.finish(in: first.userNamespace)
            throw error
        }
    }

    private static func say(_ text: String) -> Never {
        StandardStreams.write(Array(text.utf8), to: 1)
        exit(0)
    }
}

/// The launch once the builder is forked: its process, and the launcher's end of every channel.
struct Launched {
    let signals: Int32
    let builder: pid_t
    let builderChannel: Int32
    let initChannel: Int32
    /// A byte here lets the workload begin.
    let start: Int32
    let notify: NotifyRelay?
    let docker: DockerSocket?

    init(
        _ plan: LaunchPlan, _ inherited: InheritedSignals, _ directory: InstanceDirectory,
        _ sidecar: FirstSidecar,
        _ log: OutputLog?
    ) throws(LaunchFailure) {
        signals = try InheritedSignals.descriptor()
        docker = try DockerSocket(plan)
        if plan.configuration.isGateway {
            builder = 0
            builderChannel = -1
            initChannel = -1
            start = -1
            notify = nil
            for descriptor in plan.handed + plan.output { close(descriptor) }
            return
        }
        notify = try plan.notify.map { (notify) throws(LaunchFailure) in try NotifyRelay(notify) }
        let (builderChannel, buildersEnd) = try Packet.pair()
        let (initChannel, initsEnd) = try Packet.pair()
        var start: [Int32] = [-1, -1]
        try checked(pipe(&start), "pipe")
        try checked(Socket.set(.general(SO_PASSCRED), on: initChannel) ? 0 : -1, "SO_PASSCRED")
        self.builderChannel = builderChannel
        self.initChannel = initChannel
        self.start = start[1]
        let builder = Builder(
            plan: plan, signals: inherited, channel: buildersEnd, userNamespace: sidecar.userNamespace,
            initChannel: initsEnd, initStart: start[0],
            foreign: [
                builderChannel, initChannel, sidecar.control, start[1], signals, directory.orders.listener,
            ]
                + plan.published + (docker.map { [$0.listener] } ?? [])
                + (log?.descriptors ?? []) + (plan.exitNotice.map { [$0.descriptor] } ?? []))
        self.builder = try Spawn.fork("the namespace setup process") { builder.run() }
        // The handed-on descriptors too, so that a process that waits for their close waits for the program alone.
        for descriptor in [buildersEnd, initsEnd, start[0]] + plan.handed + plan.output
            + (plan.limited?.entries ?? [])
        {
            close(descriptor)
        }
    }
}
