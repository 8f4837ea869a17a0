// Init's main loop: reaps children, forwards signals, and starts additional programs on request.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct InitLoop {
    let workload: pid_t
    let channel: Int32
    private var orphans: OrphanedProcesses
    private var agents: DummyAgentSockets
    private let follower: HostChangeMonitor?
    /// The signal that the program gets in place of SIGTERM.
    private let stopSignal: Int32
    private let usesImage: Bool
    private var ordered: ExecRequestServer
    private var direct = RecentProcessGroupSignals()
    /// Whether the workload has been asked to stop.
    private var isStopping = false
    /// Emulates the default signal actions for a program that runs as PID 1. Nil if the workload's program isn't PID 1.
    private var processOne: PID1SignalEmulator?
    /// When to suggest `init: true` if the program, as PID 1, still hasn't exited.
    private var initHintAt: MonotonicTime?
    /// If the service exits with status 0 before this time, it has probably forked into the background as a daemon.
    private var daemonizeDeadline: MonotonicTime?

    /// How long after the stop signal to suggest `init: true`. The hint must come before the default stop timeout, when init is killed.
    private static let initHintSeconds: UInt64 = 8

    init(
        _ plan: LaunchPlan, workload: pid_t, channel: Int32, context: ProgramExecutionContext,
        contexts: [String: ProgramExecutionContext], agents: DummyAgentSockets, follower: HostChangeMonitor?
    ) {
        self.agents = agents
        self.follower = follower
        stopSignal = plan.stopSignal
        usesImage = plan.image != nil
        self.workload = workload
        self.channel = channel
        orphans = OrphanedProcesses(program: plan.command[0].description)
        ordered = ExecRequestServer(
            context: context, contexts: contexts, leader: plan.configuration.primaryProgram?.name)
        guard context.namespace != nil else { return }
        processOne = PID1SignalEmulator(workload)
        if plan.isService { daemonizeDeadline = MonotonicTime.current() + .seconds(2) }
    }

    mutating func run() -> Never {
        guard let signals = try? InheritedSignals.makeSignalDescriptor() else { _exit(ExitCode.ownFailure) }
        while true {
            follower?.updateMountsAndAnswerOpens()
            let listeners = agents.listeners
            let tables: [Int32] = follower?.mountTables ?? []
            let gates: [Int32] = [follower?.gate.descriptor ?? -1].filter { $0 >= 0 }
            var polled =
                ([signals, channel] + gates + listeners + ordered.connections).map(Poll.Source.input)
                + tables.map { Poll.Source($0, events: POLLPRI) }
            IdleMemoryReleasingPoll.wait(for: &polled, milliseconds: pollTimeoutMilliseconds())
            // Handle signals before the launcher's commands, because the launcher may forward a signal that this process has also
            // received directly.
            handleSignals(signals)
            if polled[1].isReady { handleLauncherCommand(signals) }
            for entry in polled[(2 + gates.count)...] where entry.isReady {
                if tables.contains(entry.descriptor) {
                    follower?.requestMountTreeUpdate()
                } else if listeners.contains(entry.descriptor) {
                    agents.printHintAndRemoveSocket(listener: entry.descriptor)
                } else {
                    ordered.readRequests(from: entry.descriptor)
                }
            }
            suggestInitOptionIfDue()
        }
    }

    private func pollTimeoutMilliseconds() -> Int32 {
        guard let due = MonotonicTime?.earlier(initHintAt, follower?.dueAt) else { return -1 }
        return Int32(clamping: (due - MonotonicTime.current()).milliseconds + 1)
    }

    /// Suggests `init: true` if the program runs as PID 1 and is still running some time after the stop signal. Node.js, for
    /// example, tries to exit by re-raising SIGTERM, but the kernel drops that signal for PID 1.
    private mutating func suggestInitOptionIfDue() {
        guard let due = initHintAt, due <= MonotonicTime.current() else { return }
        initHintAt = nil
        StandardStreams.printError(
            "\(orphans.program) is still running \(InitLoop.initHintSeconds) s after the stop signal; "
                + "if it ignores signals as PID 1, set init: true")
    }

    private mutating func handleSignals(_ descriptor: Int32) {
        var signal = mesh_signal()
        while mesh_read_signal(descriptor, &signal) == 0 {
            if signal.number == SIGCHLD, signal.code > 0 {
                reapChildren()
            } else if follower?.handleSignal(signal) != true {
                recordStopRequest(signal.number)
                // Remember a signal that a process sent, so that a copy forwarded by the launcher is recognized as a duplicate.
                // Handle a signal from the terminal right here, because the launcher doesn't forward terminal signals.
                if signal.code <= 0 {
                    direct.record(signal.number, at: MonotonicTime.current().nanoseconds)
                } else if isInOurGroup {
                    processOne?.emulateDefaultActionIfUnhandled(for: signal.number)
                }
            }
        }
    }

    private mutating func handleLauncherCommand(_ signals: Int32) {
        switch UnixSocketPacket.receive(from: channel) {
        case .nothing: return
        // The workload must not outlive its launcher.
        case .end: _exit(ExitCode.ownFailure)
        case .packet(let packet):
            handleSignals(signals)
            switch LauncherToInitCommand(packet.bytes) {
            case .forward(let signal, let value):
                recordStopRequest(signal)
                if signal == SIGTERM, processOne != nil, initHintAt == nil {
                    initHintAt = MonotonicTime.current() + .seconds(InitLoop.initHintSeconds)
                }
                if direct.consumeDuplicate(signal, at: MonotonicTime.current().nanoseconds), isInOurGroup {
                    processOne?.emulateDefaultActionIfUnhandled(for: signal)
                    return
                }
                let effectiveSignal = signal == SIGTERM ? stopSignal : signal
                guard processOne?.emulateDefaultActionIfUnhandled(for: effectiveSignal) != true else {
                    return
                }
                if let value {
                    mesh_queue_signal(workload, effectiveSignal, Int(value))
                } else {
                    ProgramSignal.send(effectiveSignal, to: workload)
                }
            case .hangUp(let signal):
                recordStopRequest(signal)
                if processOne?.emulateDefaultActionIfUnhandled(for: signal) != true, !isInOurGroup {
                    ProgramSignal.send(signal, to: workload)
                }
            case .followHost: follower?.requestMountTreeUpdate()
            case .serve: for connection in packet.descriptors { ordered.addClient(connection) }
            case nil: return
            }
        }
    }

    private mutating func recordStopRequest(_ signal: Int32) {
        if [SIGTERM, SIGINT, SIGQUIT, SIGHUP].contains(signal) { isStopping = true }
    }

    /// Whether the workload is in the launcher's process group, whose ID is 0 in this namespace.
    private var isInOurGroup: Bool { getpgid(workload) == getpgid(0) }

    private mutating func reapChildren() {
        var status: Int32 = 0
        orphans.recordWhetherProgramIsWrapper(process: workload)
        // Read the security label first, because it is unavailable once the process has been reaped.
        let label: LinuxSecurityModule.AppArmorLabel? = LinuxSecurityModule.appArmorLabel(of: workload)
        while true {
            let child = waitpid(-1, &status, WNOHANG | WUNTRACED | WCONTINUED)
            guard child > 0 else { return }
            guard child == workload else {
                // This child isn't the main program. Report its exit, but ignore its stop and continue events, which its terminal
                // handles.
                if status & 0xFF != 0x7F, status != 0xFFFF { _ = ordered.handleExit(child, status) }
                continue
            }
            switch WaitStatus(raw: status) {
            case .stopped(let signal): report(.stopped(signal: signal))
            case .continued: report(.continued)
            case .exited, .killed:
                if status == 0, !isStopping { warnIfDaemonized() }
                if status != 0, !isStopping, let label, label.canDeny { warnAboutAppArmorProfile(label) }
                follower?.propagateRunChangesToHost()
                if status == 0, follower?.hasLockConflict == true { status = ExitCode.ownFailure << 8 }
                report(.ended(waitStatus: processOne?.waitStatusWithOriginalSignal(status) ?? status))
                _exit(0)
            }
        }
    }

    /// Warns that AppArmor may have caused the program's failure. The program's own "Permission denied" would misleadingly
    /// suggest a wrong file owner or mode.
    private func warnAboutAppArmorProfile(_ label: LinuxSecurityModule.AppArmorLabel) {
        StandardStreams.printError(
            "\(orphans.program) ran under the host's AppArmor profile \(label.profile); "
                + "check the kernel log for denials (journalctl -k)"
                + (usesImage ? "; mesh check explains how to keep such profiles out of images" : ""))
    }

    /// Warns if the program seems to have daemonized. If it was PID 1, the kernel has already killed its
    /// children, so an early exit is the only evidence.
    private func warnIfDaemonized() {
        guard processOne != nil else {
            return orphans.warnAboutRemainingProcesses(ignoringSessions: ordered.processes)
        }
        if let until = daemonizeDeadline, MonotonicTime.current() < until {
            StandardStreams.printError(orphans.earlyExitWarning)
        }
    }

    private func report(_ report: InitToLauncherMessage) {
        UnixSocketPacket.send(report.encoded(), to: channel)
    }
}
