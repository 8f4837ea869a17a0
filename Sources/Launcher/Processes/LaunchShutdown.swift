// The end of a launch: everything that it started is ended, and then the launcher exits as its workload did.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct LaunchShutdown {
    /// How long a sidecar may take to close its flows and records, in nanoseconds.
    static let timeout: UInt64 = 3_000_000_000

    let supervisor: Supervisor

    func end(_ outcome: Outcome) -> Never {
        stopStarting()
        let exceeded = supervisor.finishLog(outcome)
        let waitStatus: Int32 =
            if case .workload(let status, _) = outcome { status } else { ExitCode.ownFailure << 8 }
        supervisor.sidecar.finish(waitStatus)
        supervisor.tidy(isLast: true)
        reapAll()
        supervisor.takeLastRefusals()
        supervisor.sidecar.leaveTAP()
        supervisor.directory.remove()
        supervisor.plan.limited?.remove()
        supervisor.plan.image?.changes.finish(in: supervisor.sidecar.userNamespace)
        JobControl.takeTerminalBack()
        switch outcome {
        case .failure(let failure):
            StandardStreams.printError(failure.description)
            exit(failure.exitCode)
        case .signal(let signal): LaunchShutdown.die(by: signal)
        case .workload(let status, let failure):
            if let failure { StandardStreams.printError(failure.description) }
            if let exceeded { StandardStreams.printError("the program \(exceeded)") }
            switch WaitStatus(raw: status) {
            case .exited(let code): exit(code)
            case .killed(let signal): LaunchShutdown.die(by: signal)
            case .stopped, .continued: exit(ExitCode.ownFailure)
            }
        }
    }

    /// Whatever is still being made ends by itself once the launcher's ends are closed; what is known is
    /// killed right away.
    private func stopStarting() {
        if supervisor.start >= 0 { close(supervisor.start) }
        supervisor.docker?.end()
        for process in [supervisor.builder, supervisor.initial] where process > 0 {
            kill(process, SIGKILL)
        }
    }

    private func reapAll() {
        var deadline = MonotonicTime.current().nanoseconds &+ LaunchShutdown.timeout
        if supervisor.sidecar.children.has(.state) { deadline &+= Limits.stateClosingDuration.nanoseconds }
        var wasKilled = false
        var status: Int32 = 0
        while true {
            let child = waitpid(-1, &status, WNOHANG | Int32(bitPattern: UInt32(__WALL)))
            if child > 0 {
                _ = supervisor.sidecar.children.reaped(child)
                // The workload's last bytes leave by the stack, so that runs as long as its sidecar lives.
                if child == supervisor.sidecar.processID { supervisor.sidecar.children.end(nil) }
                continue
            }
            if child < 0 { return }
            let now = MonotonicTime.current().nanoseconds
            if now >= deadline {
                // A process that even SIGKILL doesn't end hangs in the kernel, and is left to it.
                guard !wasKilled else { return }
                wasKilled = true
                deadline = now &+ 1_000_000_000
                let process = supervisor.sidecar.processID
                if process > 0 { kill(process, SIGKILL) }
            }
            Poll.wait(
                for: .input(supervisor.signalDescriptor),
                milliseconds: Int((deadline &- min(now, deadline)) / 1_000_000 + 1))
            var signal = mesh_signal()
            while mesh_read_signal(supervisor.signalDescriptor, &signal) == 0 {}
        }
    }

    /// Dies as the workload died, but without a core file of its own.
    static func die(by signal: Int32) -> Never {
        var none = rlimit(rlim_cur: 0, rlim_max: 0)
        setrlimit(__rlimit_resource_t(RLIMIT_CORE.rawValue), &none)
        mesh_set_dumpable(0)
        ChildProcess.resetSignals()
        kill(getpid(), signal)
        // A signal that ended the workload, and doesn't end this process, has no better answer.
        exit(128 + signal)
    }
}
