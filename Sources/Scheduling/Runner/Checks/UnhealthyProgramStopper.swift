// Stops a single unhealthy program of a workload; the launcher then restarts the program.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

/// A stop in progress for one program. The stop uses a connection to the workload's init process. That connection is tied to the
/// program's current process, so a restarted process isn't signalled.
final class PendingProgramStop {
    let process: pid_t
    let program: String
    fileprivate let connection: Int32
    /// When the program is sent SIGKILL; nil once the signal was sent.
    fileprivate var killAt: MonotonicTime?

    /// Connects to the workload's init process and sends the program its stop signal, which is SIGTERM by default. Returns nil if
    /// the connection fails.
    init?(_ program: String, _ process: pid_t, at path: String, killAt: MonotonicTime) {
        connection = Socket.makeConnected(to: path, .packets, isBlocking: false) ?? -1
        self.program = program
        self.process = process
        self.killAt = killAt
        guard connection >= 0 else { return nil }
        send(.follow(program))
        send(.signal(SIGTERM, toGroup: false))
    }

    fileprivate func send(_ request: ProgramControlMessage) {
        let bytes = request.encoded()
        mesh_send(connection, bytes, bytes.count, nil, 0)
    }

    /// Returns whether the init process has replied or closed the connection, which means that the program has exited or doesn't exist.
    func hasExited() -> Bool {
        var buffer = [UInt8](repeating: 0, count: 4096)
        let count = recv(connection, &buffer, buffer.count, Int32(MSG_DONTWAIT))
        return count >= 0 || errno != EAGAIN && errno != EINTR
    }
}

final class UnhealthyProgramStopper {
    private let poller: EventPoller
    private let instances: RunningInstanceLocator
    private let log: (String) -> Void

    init(poller: EventPoller, instances: RunningInstanceLocator, log: @escaping (String) -> Void) {
        self.poller = poller
        self.instances = instances
        self.log = log
    }

    private var stops: [(token: UInt64, ending: PendingProgramStop)] {
        poller.sources.compactMap { token, source in
            if case .ending(let ending) = source { (token, ending) } else { nil }
        }
    }

    func stopProgram(_ program: String, of slot: Slot, _ process: pid_t, _ supervisor: InstanceSupervisor) {
        // Skip a program that is already being stopped.
        guard !stops.contains(where: { $0.ending.process == process && $0.ending.program == program }),
            let path = instances.commandSocketPath(of: process), let spec = supervisor.kept[slot]?.spec,
            let ending = PendingProgramStop(
                program, process, at: path, killAt: MonotonicTime.current() + spec.stopTimeout)
        else { return }
        log("stopping \(slot) (\(program)) for a restart")
        poller.watch(ending.connection, as: .ending(ending))
    }

    func finishStopIfProgramExited(_ ending: PendingProgramStop, pollerToken token: UInt64) {
        if ending.hasExited() { closeConnectionOfPendingStop(ending, pollerToken: token) }
    }

    private func closeConnectionOfPendingStop(_ ending: PendingProgramStop, pollerToken token: UInt64) {
        poller.removeToken(token)
        close(ending.connection)
    }

    /// Drops the pending stops of a launcher that has exited.
    func removePendingStops(ofLauncher process: pid_t) {
        for (token, ending) in stops where ending.process == process {
            closeConnectionOfPendingStop(ending, pollerToken: token)
        }
    }

    var nextKillDeadline: MonotonicTime? { stops.compactMap(\.ending.killAt).min() }

    func killOverduePrograms(at now: MonotonicTime) {
        for (_, ending) in stops {
            guard let killAt = ending.killAt, killAt <= now else { continue }
            ending.killAt = nil
            ending.send(.signal(SIGKILL, toGroup: true))
        }
    }
}
