// The signals that the launcher receives: it forwards them to the program, or acts on them if there is no program.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

extension LaunchSupervisor {
    func handleSignals() {
        var signal = mesh_signal()
        while mesh_read_signal(signalDescriptor, &signal) == 0 {
            // Ignore the launcher's own SIGXFSZ, raised when the log reaches the file size limit. The signal isn't meant for the
            // program.
            if signal.number == SIGXFSZ, signal.process == launcher { continue }
            if recovery.handleSignal(signal) { continue }
            switch LauncherSignalAction(signal: signal.number, code: signal.code) {
            case .reap: reapChildren()
            case _
            where isRunning && plan.configuration.isBeside && [SIGTERM, SIGINT].contains(signal.number):
                if leaveDeadline == nil { beginGracefulStop() } else { finishGracefulStop() }
            case _ where !isRunning || plan.configuration.isGateway: applyDefaultSignalAction(signal.number)
            case _
            where signal.number == SIGTERM && signal.code == -1
                && signal.value == LaunchProtocolVersion.leaveValue:
                beginGracefulStop()
            case let route where group != nil: forwardToPrograms(signal, route)
            case .ignore: continue
            case .forward:
                // A signal sent with sigqueue(3) (SI_QUEUE) carries a value.
                let value = signal.code == -1 ? Int64(signal.value) : nil
                sendToInit(.forward(signal: signal.number, value: value))
            case .forwardToOutsider: sendToInit(.hangUp(signal: signal.number))
            }
        }
    }

    /// Has the sidecar notify the workload's clients before the program is stopped. If the program only shares the sidecar's
    /// network (`mesh-launch --beside`), the sidecar also waits for its connections to end.
    private func beginGracefulStop() {
        guard leaveDeadline == nil else { return }
        let timeout: MonotonicTime.Duration =
            plan.configuration.isBeside ? StandaloneSidecarMode.drainTimeout : Limits.leavingDuration
        leaveDeadline = MonotonicTime.current().nanoseconds &+ timeout.nanoseconds
        if !sidecar.announceShutdownToClients() { finishGracefulStop() }
    }

    func finishGracefulStop() {
        guard leaveDeadline != nil else { return }
        leaveDeadline = nil
        if plan.configuration.isBeside {
            stopGateway()
        } else if group != nil {
            group?.forwardSignal(SIGTERM, preventsFurtherStarts: true)
        } else {
            sendToInit(.forward(signal: SIGTERM, value: nil))
        }
    }

    func stopGateway() {
        if outcome == nil { outcome = .workload(waitStatus: 0, failure: nil) }
    }

    /// Forwards a signal to all programs. They run in separate sessions, so the terminal's signals don't reach them directly. Of
    /// the terminal's signals, only SIGINT, SIGQUIT and SIGHUP are forwarded.
    private func forwardToPrograms(_ signal: mesh_signal, _ route: LauncherSignalAction) {
        guard route == .forward || [SIGINT, SIGQUIT, SIGHUP].contains(signal.number) else { return }
        // SIGHUP from kill(1) requests a reload, but SIGHUP from a closed terminal requests a stop.
        let isLast = [SIGTERM, SIGINT, SIGQUIT].contains(signal.number) || route == .forwardToOutsider
        group?.forwardSignal(signal.number, preventsFurtherStarts: isLast)
    }

    /// Applies a signal's default action to the launcher while there is no program to receive it.
    private func applyDefaultSignalAction(_ signal: Int32) {
        guard outcome == nil, !signals.ignores(signal) else { return }
        if LauncherSignalAction.terminatesByDefault(signal) {
            outcome = .signal(signal)
        } else if LauncherSignalAction.stopsByDefault(signal) {
            JobControl.suspendLauncher(with: signal, untilReadable: initChannel)
        }
    }
}
