// The main loop of init: it reaps, passes signals on, and starts programs by order.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct InitLoop {
    let workload: pid_t
    let channel: Int32
    private var leftBehind: OrphanedProcesses
    private var agents: AgentNotices
    private let follower: HostFollower?
    /// The signal that the program gets in place of SIGTERM.
    private let stopSignal: Int32
    private let isOfImage: Bool
    private var ordered: OrderedPrograms
    private var direct = DirectSignals()
    /// The workload has been asked to end.
    private var isEnding = false
    /// Set if the workload's program is process 1.
    private var processOne: ProcessOne?
    /// When init suggests `init: true`, since process 1 hasn't ended.
    private var advisesAt: MonotonicTime?
    /// Until when a service that ends well has most likely put itself into the background.
    private var detachesUntil: MonotonicTime?

    /// Shorter than the default stop timeout, after which nobody is left to say it.
    private static let adviceSeconds: UInt64 = 8

    init(
        _ plan: LaunchPlan, workload: pid_t, channel: Int32, context: ExecutionContext,
        contexts: [String: ExecutionContext], agents: AgentNotices, follower: HostFollower?
    ) {
        self.agents = agents
        self.follower = follower
        stopSignal = plan.stopSignal
        isOfImage = plan.image != nil
        self.workload = workload
        self.channel = channel
        leftBehind = OrphanedProcesses(program: plan.command[0].description)
        ordered = OrderedPrograms(
            context: context, contexts: contexts, leader: plan.configuration.leader?.name)
        guard context.namespace != nil else { return }
        processOne = ProcessOne(workload)
        if plan.isService { detachesUntil = MonotonicTime.current() + .seconds(2) }
    }

    mutating func run() -> Never {
        guard let signals = try? InheritedSignals.descriptor() else { _exit(ExitCode.ownFailure) }
        while true {
            follower?.act()
            let listeners = agents.listeners
            let tables: [Int32] = follower?.mountTables ?? []
            var polled =
                ([signals, channel] + listeners + ordered.connections).map(Poll.Source.input)
                + tables.map { Poll.Source($0, events: POLLPRI) }
            IdlePoll.wait(for: &polled, milliseconds: timeout())
            // Signals first: an order may be the echo of one of them.
            takeSignals(signals)
            if polled[1].isReady { takeOrder(signals) }
            for entry in polled[2...] where entry.isReady {
                if tables.contains(entry.descriptor) {
                    follower?.requestUpdate()
                } else if listeners.contains(entry.descriptor) {
                    agents.tell(entry.descriptor)
                } else {
                    ordered.take(from: entry.descriptor)
                }
            }
            advise()
        }
    }

    private func timeout() -> Int32 {
        guard let due = MonotonicTime?.earlier(advisesAt, follower?.dueAt) else { return -1 }
        return Int32(clamping: (due - MonotonicTime.current()).milliseconds + 1)
    }

    /// node, for one, catches SIGTERM and raises it again, which the kernel then drops.
    private mutating func advise() {
        guard let due = advisesAt, due <= MonotonicTime.current() else { return }
        advisesAt = nil
        StandardStreams.printError(
            "\(leftBehind.program) is still running \(InitLoop.adviceSeconds) s after the stop signal; "
                + "if it ignores signals as PID 1, set init: true")
    }

    private mutating func takeSignals(_ descriptor: Int32) {
        var signal = mesh_signal()
        while mesh_read_signal(descriptor, &signal) == 0 {
            if signal.number == SIGCHLD, signal.code > 0 {
                reap()
            } else if follower?.take(signal) != true {
                noteEnd(signal.number)
                // The launcher doesn't pass on a terminal's signals.
                if signal.code <= 0 {
                    direct.note(signal.number, at: MonotonicTime.current().nanoseconds)
                } else if isInOurGroup {
                    processOne?.takeDefaultAction(of: signal.number)
                }
            }
        }
    }

    private mutating func takeOrder(_ signals: Int32) {
        switch Packet.receive(from: channel) {
        case .nothing: return
        // Without a launcher there is nobody left to run for.
        case .end: _exit(ExitCode.ownFailure)
        case .packet(let packet):
            takeSignals(signals)
            switch InitOrder(packet.bytes) {
            case .forward(let signal, let value):
                noteEnd(signal)
                if signal == SIGTERM, processOne != nil, advisesAt == nil {
                    advisesAt = MonotonicTime.current() + .seconds(InitLoop.adviceSeconds)
                }
                if direct.consume(signal, at: MonotonicTime.current().nanoseconds), isInOurGroup {
                    processOne?.takeDefaultAction(of: signal)
                    return
                }
                let meant = signal == SIGTERM ? stopSignal : signal
                guard processOne?.takeDefaultAction(of: meant) != true else { return }
                if let value {
                    mesh_queue_signal(workload, meant, Int(value))
                } else {
                    ProgramSignal.send(meant, to: workload)
                }
            case .hangUp(let signal):
                noteEnd(signal)
                if processOne?.takeDefaultAction(of: signal) != true, !isInOurGroup {
                    ProgramSignal.send(signal, to: workload)
                }
            case .followHost: follower?.requestUpdate()
            case .serve: for connection in packet.descriptors { ordered.admit(connection) }
            case nil: return
            }
        }
    }

    private mutating func noteEnd(_ signal: Int32) {
        if [SIGTERM, SIGINT, SIGQUIT, SIGHUP].contains(signal) { isEnding = true }
    }

    /// The group is the launcher's, which has no number in this namespace: getpgid(2) says 0.
    private var isInOurGroup: Bool { getpgid(workload) == getpgid(0) }

    private mutating func reap() {
        var status: Int32 = 0
        leftBehind.look(at: workload)
        // The label can be read only until the process is reaped.
        let label: SecurityModule.Label? = SecurityModule.label(of: workload)
        while true {
            let child = waitpid(-1, &status, WNOHANG | WUNTRACED | WCONTINUED)
            guard child > 0 else { return }
            guard child == workload else {
                // A stopped child is left to its terminal.
                if status & 0xFF != 0x7F, status != 0xFFFF { _ = ordered.ended(child, status) }
                continue
            }
            switch WaitStatus(raw: status) {
            case .stopped(let signal): report(.stopped(signal: signal))
            case .continued: report(.continued)
            case .exited, .killed:
                if status == 0, !isEnding { warnOfDaemons() }
                if status != 0, !isEnding, let label, label.canDeny { mention(label) }
                follower?.finish()
                report(.ended(waitStatus: processOne?.status(status) ?? status))
                _exit(0)
            }
        }
    }

    /// A program reports a denial as "Permission denied", which suggests a wrong owner or mode.
    private func mention(_ label: SecurityModule.Label) {
        StandardStreams.printError(
            "\(leftBehind.program) ran under the host's AppArmor profile \(label.profile); "
                + "check the kernel log for denials (journalctl -k)"
                + (isOfImage ? "; mesh check explains how to keep such profiles out of images" : ""))
    }

    /// The kernel has killed all that process 1 left behind, so there only the time tells.
    private func warnOfDaemons() {
        guard processOne != nil else { return leftBehind.warn(besides: ordered.processes) }
        if let until = detachesUntil, MonotonicTime.current() < until {
            StandardStreams.printError(leftBehind.textForEarlyEnd)
        }
    }

    private func report(_ report: InitReport) { Packet.send(report.encoded(), to: channel) }
}
