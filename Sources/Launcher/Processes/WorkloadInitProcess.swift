// Init: the first process of the workload's PID namespace.
//
// Theory of operation
//
//   Init sets up the mounts and starts the workload in the inner of two nested user namespaces, B. Init then reaps children and
//   executes the launcher's commands (`InitLoop`). Init receives SIGKILL when the launcher dies, and its exit kills every process
//   in the PID namespace.
//
//   Init also tracks changes to the host's files (`HostChangeMonitor`). For that, it uses a mount namespace without the mounts
//   that hide host paths from the workload.
//
//   Init stays in the outer user namespace, A, where B's root has no privileges, and becomes non-dumpable before the workload
//   starts. As PID 1, init can't be stopped by the workload or the terminal.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct WorkloadInitProcess {
    @Boxed private(set) var plan: LaunchPlan
    let signals: InheritedSignals
    /// The socket to the launcher, for sending reports and receiving commands.
    let channel: Int32
    /// A pipe that yields a byte when the workload may start, or EOF if the launch is aborted.
    let start: Int32
    /// The descriptor on which `RunDirectoryOpenInterceptor` receives file events for /run, or -1.
    let fileEvents: Int32

    func run() -> Never {
        mesh_set_parent_death_signal(SIGKILL)
        plan.limited?.addCurrentProcess()
        FileDescriptorCleanup.closeAll(
            but: [channel, start] + [fileEvents, plan.volumeServer?.tree ?? -1].filter { $0 >= 0 }
                + plan.executable.descriptors
                + plan.handed + plan.output)
        let workload: pid_t
        let contexts: [String: ProgramExecutionContext]
        let context: ProgramExecutionContext
        var agents = DummyAgentSockets()
        let follower: HostChangeMonitor?
        do throws(LaunchFailure) {
            let mounts = try WorkloadMounts(plan, gate: RunDirectoryOpenInterceptor(fileEvents))
            if plan.image == nil { agents = DummyAgentSockets(plan.masks.agents) }
            (workload, context, contexts) = try startWorkload(mountNamespaces: mounts.parts)
            follower = try mounts.makeMaskUpdateMonitor()
        } catch {
            UnixSocketPacket.send(InitToLauncherMessage.failed(error.description).encoded(), to: channel)
            _exit(ExitCode.ownFailure)
        }
        // Redirect stderr, so that init's messages about the program also go to the program's log.
        if let stream = plan.output.last { dup2(stream, 2) }
        for descriptor in [start] + plan.handed + plan.output { close(descriptor) }
        LinuxSecurityModule.dropUnconfinedModeAppArmorProfile()
        var loop = InitLoop(
            plan, workload: workload, channel: channel, context: context, contexts: contexts, agents: agents,
            follower: follower)
        loop.run()
    }

    /// Forks the workload's first process. Returns its PID, its execution context, and the contexts for starting more programs,
    /// by program name.
    ///
    /// - Parameter parts: the mount namespaces of the programs in `plan.parts`.
    private func startWorkload(
        mountNamespaces parts: [Int32]
    ) throws(LaunchFailure) -> (pid_t, ProgramExecutionContext, [String: ProgramExecutionContext]) {
        var mapped: [Int32] = [-1, -1]
        try checked(pipe(&mapped), "pipe")
        let (child, namespace) = try fork {
            close(mapped[1])
            WorkloadProcess(plan: plan, signals: signals, channel: channel, mapped: mapped[0], start: start)
                .run()
        }
        close(mapped[0])
        try plan.identity.writeInnerNamespaceIDMaps(for: child)
        let context = try ProgramExecutionContext(plan, workload: child, namespace: namespace)
        var contexts: [String: ProgramExecutionContext] = [:]
        for program in plan.configuration.programs {
            contexts[program.name] = context
            if program.hasImage { contexts[program.name]?.tree = try mountTreeIfProgramRunsAsPID1() }
        }
        for (part, unlocked) in zip(plan.parts, parts) {
            var own = ProgramExecutionContext(
                part,
                mounts: try part.makeLockedMountNamespace(copying: unlocked, inUserNamespace: context.user),
                beside: context)
            if plan.isProcessOne {
                own.tree = ProgramPIDNamespace.UnlockedImageMounts(part.image, mounts: unlocked)
            }
            contexts[part.name] = own
        }
        InitProcessTitle.setProcessTitle()
        // Make init non-dumpable. The workload's processes then can't read init's memory, and root owns init's files in /proc.
        mesh_set_dumpable(0)
        _ = write(mapped[1], [1], 1)
        close(mapped[1])
        return (child, context, contexts)
    }

    /// Forks the workload's first process into the inner user namespace. With several programs, that process only keeps the
    /// namespaces alive, and never runs as PID 1.
    private func fork(_ body: () -> Never) throws(LaunchFailure) -> (pid_t, ProgramPIDNamespace?) {
        if plan.configuration.programs.isEmpty, let tree = try mountTreeIfProgramRunsAsPID1() {
            let (child, namespace) = try ProgramPIDNamespace.forkAsPID1(in: tree, userNamespace: nil, body)
            return (child, namespace)
        }
        let flags = UInt64(MESH_NEW_USER | MESH_NEW_MOUNTS)
        let child = try checked(mesh_clone(flags, SIGCHLD), "cannot start the workload's process") {
            $0 == ENOSPC
                ? "raise the sysctl user.max_user_namespaces"
                : ProcessLimitAdvice.advice(forErrno: $0) + adviceIfDeniedByContainer(errorCode: $0)
        }
        if child == 0 { body() }
        return (child, nil)
    }

    /// Returns the workload's image together with init's current mount namespace, for a program that must run as PID 1. Returns
    /// nil if the workload has no image, or if its programs don't run as PID 1.
    private func mountTreeIfProgramRunsAsPID1() throws(LaunchFailure)
        -> ProgramPIDNamespace.UnlockedImageMounts?
    {
        guard plan.isProcessOne, let image = plan.image else { return nil }
        return ProgramPIDNamespace.UnlockedImageMounts(
            image, mounts: try ProgramPIDNamespace.openOwnNamespace(ofType: "mnt"))
    }
}
