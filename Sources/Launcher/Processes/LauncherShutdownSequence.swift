// Shutdown: stops everything that the launcher started, then exits with the workload's status.
//
// Theory of operation
//
//   The sidecar may still be draining the program's last bytes, and reports its progress every second. The
//   launcher waits for it, but first releases everything that a new instance or a pipeline waits for:
//   published ports, standard input and output, the cgroup and the image's writable layer. It also reports
//   the exit to the runner. A stop signal aborts the drain.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

final class LauncherShutdownSequence {
    /// How long a sidecar may take to close its connections and records, or to report its progress, in nanoseconds.
    static let timeout: UInt64 = 3_000_000_000
    /// How long a drain may last before it is reported on standard error, in nanoseconds.
    private static let noticeDelay: UInt64 = 1_000_000_000

    private let supervisor: LaunchSupervisor
    private let outcome: LaunchOutcome
    private let startedAt: UInt64 = MonotonicTime.current().nanoseconds
    /// When an unresponsive sidecar is killed, in nanoseconds.
    private var deadline: UInt64 = 0
    private var isReleased = false
    private var hasReportedDrain = false

    init(of supervisor: LaunchSupervisor, after outcome: LaunchOutcome) {
        self.supervisor = supervisor
        self.outcome = outcome
    }

    private var waitStatus: Int32 {
        if case .workload(let status, _) = outcome { status } else { ExitCode.ownFailure << 8 }
    }

    func run() -> Never {
        stopChildProcesses()
        let exceeded = supervisor.flushLogsAndRecordOutcome(outcome)
        supervisor.closeListeners()
        supervisor.sidecar.sendProgramExit(waitStatus)
        // Reclaim the terminal, so that Ctrl-C reaches this process while the sidecar drains.
        JobControl.reclaimTerminal()
        supervisor.runPostStartupCleanup(isExiting: true)
        reapAllChildren()
        readSidecarMessages()
        supervisor.refusals.printDeferredRefusals()
        supervisor.sidecar.makeTAPPersistent()
        supervisor.directory.remove()
        RunViewBackingDirectory.removeBackingDirectories(of: supervisor.plan.instance)
        releaseResources()
        switch outcome {
        case .failure(let failure):
            StandardStreams.printError(failure.description)
            exit(failure.exitCode)
        case .signal(let signal): LauncherShutdownSequence.die(by: signal)
        case .workload(let status, let failure):
            if let failure { StandardStreams.printError(failure.description) }
            if let exceeded { StandardStreams.printError("the program \(exceeded)") }
            switch WaitStatus(raw: status) {
            case .exited(let code): exit(code)
            case .killed(let signal): LauncherShutdownSequence.die(by: signal)
            case .stopped, .continued: exit(ExitCode.ownFailure)
            }
        }
    }

    /// Stops the process that builds the namespaces, init and the Docker API server, and cancels any renewal of a joined
    /// container's certificate. A process whose PID isn't known yet exits when the launcher closes its channels.
    private func stopChildProcesses() {
        if supervisor.startPipe >= 0 { close(supervisor.startPipe) }
        supervisor.docker?.stopServer()
        supervisor.guest?.cancel()
        for process in [supervisor.builder, supervisor.initProcess] where process > 0 {
            kill(process, SIGKILL)
        }
    }

    // MARK: Waiting for child processes

    private func reapAllChildren() {
        if supervisor.sidecar.processID == 0 { stopNodeIfLauncherIsPID1() }
        resetSidecarKillDeadline()
        var wasKilled = false
        var status: Int32 = 0
        while true {
            let child = waitpid(-1, &status, WNOHANG | Int32(bitPattern: UInt32(__WALL)))
            if child > 0 {
                _ = supervisor.sidecar.children.handleChildExit(child)
                if child == supervisor.sidecar.processID { handleSidecarExit(status) }
                continue
            }
            if child < 0 { return }
            let now = MonotonicTime.current().nanoseconds
            if now >= deadline {
                // A process that survives SIGKILL is stuck in the kernel, so stop waiting.
                guard !wasKilled else { return }
                wasKilled = true
                deadline = now &+ 1_000_000_000
                let process = supervisor.sidecar.processID
                if process > 0 { kill(process, SIGKILL) }
            }
            supervisor.lease?.refreshDeadlineAndCheckLease(at: now)
            let due: UInt64 = min(deadline, supervisor.lease?.next ?? .max)
            var sources: [Poll.Source] = [
                .input(supervisor.signalDescriptor), .input(supervisor.sidecar.control),
            ]
            Poll.wait(for: &sources, milliseconds: Int((due &- min(now, due)) / 1_000_000 + 1))
            readSidecarMessages()
            handleSignals()
        }
    }

    private func resetSidecarKillDeadline() {
        deadline = MonotonicTime.current().nanoseconds &+ LauncherShutdownSequence.timeout
        if supervisor.sidecar.children.isRunning(.state) {
            deadline &+= Limits.stateClosingDuration.nanoseconds
        }
    }

    private func handleSidecarExit(_ status: Int32) {
        readSidecarMessages()
        supervisor.sidecar.closeControlSocket()
        // The user-space stack carries the workload's last bytes, so it is stopped only after the sidecar.
        supervisor.sidecar.children.killAll(nil)
        stopNodeIfLauncherIsPID1()
        guard isReleased, status != 0 else { return }
        StandardStreams.printError(
            "mesh-sidecar ended with \(WaitStatus(raw: status).text) before the program's last bytes were "
                + "delivered; the affected connections were reset")
    }

    /// Stops the node if the launcher is PID 1 of a container. The launcher has then adopted the node, and would wait for it
    /// until the shutdown times out. The node can't outlive PID 1 anyway.
    private func stopNodeIfLauncherIsPID1() {
        guard supervisor.launcher == 1,
            let node = NodeStarter.pidOfListeningProcess(socketPath: supervisor.plan.paths.topicsSocket),
            node > 1
        else { return }
        kill(node, SIGTERM)
    }

    private func handleSignals() {
        var signal = mesh_signal()
        while mesh_read_signal(supervisor.signalDescriptor, &signal) == 0 {
            // Keep draining if the signal is the runner's request for a graceful stop. The runner signals again after the stop timeout.
            let isLeaving: Bool = signal.code == -1 && signal.value == LaunchProtocolVersion.leaveValue
            guard [SIGINT, SIGTERM, SIGHUP, SIGQUIT].contains(signal.number), !isLeaving,
                !supervisor.signals.ignores(signal.number)
            else { continue }
            supervisor.sidecar.askSidecarToStopDraining()
        }
    }

    private func readSidecarMessages() {
        while supervisor.sidecar.control >= 0 {
            switch UnixSocketPacket.receive(from: supervisor.sidecar.control) {
            case .nothing: return
            case .end: supervisor.sidecar.closeControlSocket()
            case .packet(let packet):
                handle(try? SidecarMessage(canonical: packet.bytes), packet.descriptors)
                for descriptor in packet.descriptors { close(descriptor) }
            }
        }
    }

    private func handle(_ message: SidecarMessage?, _ descriptors: [Int32]) {
        switch message {
        case .draining(let bytes): handleDrainProgress(bytes)
        case .undelivered(let text): StandardStreams.printError(text)
        case .refused(let what): supervisor.refusals.reportRefusal(what)
        // Start the network stack even during shutdown, because a short-lived program may exit before its first packet is seen.
        case .startStack:
            supervisor.sidecar.startChildRequestedBySidecar(
                .stack, descriptors: descriptors, launcherPID: supervisor.launcher)
        case .endStack: supervisor.sidecar.children.killAll(.stack)
        case .endState: supervisor.sidecar.children.killAll(.state)
        default: break
        }
    }

    // MARK: Draining

    private func handleDrainProgress(_ bytes: UInt64) {
        resetSidecarKillDeadline()
        if !isReleased {
            supervisor.directory.markDraining()
            StandardStreams.redirectStdinAndStdoutToNull()
            releaseResources()
            supervisor.plan.exitNotice?.sendExitNotice(waitStatus: waitStatus)
        }
        guard !hasReportedDrain,
            MonotonicTime.current().nanoseconds &- startedAt >= LauncherShutdownSequence.noticeDelay
        else { return }
        hasReportedDrain = true
        StandardStreams.printError(
            "the program has exited; delivering the last \(bytes) bytes that it sent (press Ctrl-C to abort)")
    }

    private func releaseResources() {
        guard !isReleased else { return }
        isReleased = true
        supervisor.plan.limited?.remove()
        supervisor.plan.image?.changes.deleteObsoleteChangeDirectories(
            inUserNamespace: supervisor.sidecar.userNamespace)
        for part in supervisor.plan.parts { part.image.changes.unlock() }
        supervisor.plan.image?.changes.unlock()
    }

    /// Terminates this process with the given signal, without dumping core.
    static func die(by signal: Int32) -> Never {
        var none = rlimit(rlim_cur: 0, rlim_max: 0)
        setrlimit(__rlimit_resource_t(RLIMIT_CORE.rawValue), &none)
        mesh_set_dumpable(0)
        ChildProcess.resetSignals()
        kill(getpid(), signal)
        // If the signal didn't terminate this process, use the shell's convention.
        exit(128 + signal)
    }
}
