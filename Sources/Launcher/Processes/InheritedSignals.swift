// The signal mask and ignored signals that the launcher inherited, which it passes on to the workload.

import CLinuxShims
import Glibc

struct InheritedSignals {
    let mask: sigset_t
    let ignored: sigset_t

    /// Blocks all signals so that they can be read from a signalfd, and returns the previous signal state.
    static func saveAndBlockAll() -> InheritedSignals {
        var all = sigset_t()
        var mask = sigset_t()
        var ignored = sigset_t()
        sigfillset(&all)
        sigprocmask(SIG_SETMASK, &all, &mask)
        sigemptyset(&ignored)
        for signal: Int32 in 1...64 {
            var action = sigaction()
            guard sigaction(signal, nil, &action) == 0 else { continue }
            if unsafeBitCast(action.__sigaction_handler.sa_handler, to: Int.self) == 1 {
                sigaddset(&ignored, signal)
            }
        }
        // Reset SIGCHLD: if it were ignored, the kernel would reap children and their exit statuses would be lost.
        signal(SIGCHLD, SIG_DFL)
        return InheritedSignals(mask: mask, ignored: ignored)
    }

    func ignores(_ signal: Int32) -> Bool {
        var ignored = ignored
        return sigismember(&ignored, signal) == 1
    }

    static func makeSignalDescriptor() throws(LaunchFailure) -> Int32 {
        var all = sigset_t()
        sigfillset(&all)
        return try checked(mesh_signal_descriptor(&all), "signalfd")
    }

    /// Restores the inherited signal state. The workload's process calls this just before exec.
    func restore() {
        var mask = mask
        var ignored = ignored
        mesh_reset_signals(&mask, &ignored)
    }

    static func signalSet(containing signal: Int32) -> sigset_t {
        var set = sigset_t()
        sigemptyset(&set)
        sigaddset(&set, signal)
        return set
    }
}
