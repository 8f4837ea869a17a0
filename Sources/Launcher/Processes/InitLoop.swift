// The main loop of init: it reaps, passes signals on, and starts programs by order.

import CLinuxShims
import Glibc
import Primitives
import SystemIO

struct InitLoop {
    let workload: pid_t
    let channel: Int32
    private var leftBehind: OrphanedProcesses
    private var agents: AgentNotices
    /// The signal that the program gets in place of SIGTERM.
    private let stopSignal: Int32
    private var ordered: OrderedPrograms
    private var direct = DirectSignals()
    /// The workload has been asked to end.
    private var isEnding = false

    init(
        workload: pid_t, channel: Int32, program: String, context: ExecutionContext,
        contexts: [String: ExecutionContext],
        stopSignal: Int32, agents: AgentNotices
    ) {
        self.agents = agents
        self.stopSignal = stopSignal
        self.workload = workload
        self.channel = channel
        leftBehind = OrphanedProcesses(program: program)
        ordered = OrderedPrograms(context: context, contexts: contexts)
    }

    mutating func run() -> Never {
        guard let signals = try? InheritedSignals.descriptor() else { _exit(ExitCode.ownFailure) }
        while true {
            let listeners = agents.listeners
            var polled = ([signals, channel] + listeners + ordered.connections).map(Poll.Source.input)
            IdlePoll.wait(for: &polled, milliseconds: -1)
            // Signals first: an order may be the echo of one of them.
            takeSignals(signals)
            if polled[1].isReady { takeOrder(signals) }
            for entry in polled[2...] where entry.isReady {
                if listeners.contains(entry.descriptor) {
                    agents.tell(entry.descriptor)
                } else {
                    ordered.take(from: entry.descriptor)
                }
            }
        }
    }

    private mutating func takeSignals(_ descriptor: Int32) {
        var signal = mesh_signal()
        while mesh_read_signal(descriptor, &signal) == 0 {
            if signal.number == SIGCHLD, signal.code > 0 {
                reap()
            } else {
                noteEnd(signal.number)
                // The launcher doesn't pass on a terminal's signals.
                if signal.code <= 0 { direct.note(signal.number, at: MonotonicTime.current().nanoseconds) }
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
                if direct.consume(signal, at: MonotonicTime.current().nanoseconds), isInOurGroup { return }
                let meant = signal == SIGTERM ? stopSignal : signal
                if let value {
                    mesh_queue_signal(workload, meant, Int(value))
                } else {
                    kill(workload, meant)
                }
            case .hangUp(let signal):
                noteEnd(signal)
                if !isInOurGroup { kill(workload, signal) }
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
                if status == 0, !isEnding { leftBehind.warn(besides: ordered.processes) }
                report(.ended(waitStatus: status))
                _exit(0)
            }
        }
    }

    private func report(_ report: InitReport) { Packet.send(report.encoded(), to: channel) }
}
