// `mesh-runner hold -- COMMAND`: the first process of a workload whose program daemonizes, which would otherwise stop the workload.
//
// The process runs the command, adopts its orphans, and exits with the status of the last child once none is left. Signals are
// forwarded with `kill(-1)`, because the workload's PID namespace contains no unrelated processes.

import CLinuxShims
import Glibc
import SystemIO

enum DaemonizingProgramReaper {
    static func run(_ command: [String]) -> Int32 {
        mesh_adopt_orphans()
        var all = sigset_t()
        var former = sigset_t()
        sigfillset(&all)
        sigprocmask(SIG_SETMASK, &all, &former)
        let signals = mesh_signal_descriptor(&all)
        guard signals >= 0 else { return 125 }
        let child: pid_t? = ChildProcess.fork {
            var none = sigset_t()
            sigemptyset(&none)
            mesh_reset_signals(&former, &none)
            _ = mesh_execute(command[0], CStringArray(command).pointers, mesh_environment())
            return errno == ENOENT ? 127 : 126
        }
        guard child != nil else { return 125 }
        var last: Int32 = 0
        while true {
            Poll.wait(for: .input(signals))
            var signal = mesh_signal()
            while mesh_read_signal(signals, &signal) == 0 {
                if signal.number != SIGCHLD { kill(-1, signal.number) }
            }
            while true {
                var status: Int32 = 0
                let ended = waitpid(-1, &status, WNOHANG)
                if ended < 0 { return last & 0x7F == 0 ? last >> 8 & 0xFF : 128 + (last & 0x7F) }
                if ended == 0 { break }
                last = status
                // If the command itself fails, terminate the processes that it left behind instead of waiting for them.
                if ended == child, status != 0 { kill(-1, SIGTERM) }
            }
        }
    }
}
