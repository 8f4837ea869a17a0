// Specifies what the launcher does with a signal that it receives.
//
// Theory of operation
//
//   The launcher, init and the workload share a process group, so terminal signals (^C, ^Z, resize) reach all three and must not
//   be forwarded. A signal that kill(2) sends to the launcher alone is meant for the program. A kill(2) of the whole group looks
//   the same to the launcher, but init detects it because it receives the same signal. See `RecentProcessGroupSignals` and `InitProcessTitle`.

import Glibc

package enum LauncherSignalAction: Equatable, Sendable {
    /// Reap children, because one has changed state.
    case reap
    /// Do nothing, because the whole process group has already received the signal.
    case ignore
    /// Forward the signal to the program.
    case forward
    /// Forward the signal only if the program has left the launcher's process group. A program in the group is assumed to have
    /// received the signal already.
    case forwardToOutsider

    /// Chooses the action for a signal. `code` is the signal's `si_code`: SI_KERNEL if the kernel sent it, and 0 or less for kill(2).
    package init(signal: Int32, code: Int32) {
        let isFromKernel = code > 0
        switch signal {
        case SIGCHLD: self = isFromKernel ? .reap : .forward
        case SIGHUP where isFromKernel: self = .forwardToOutsider
        case SIGINT, SIGQUIT, SIGTSTP, SIGTTIN, SIGTTOU, SIGCONT, SIGWINCH:
            self = isFromKernel ? .ignore : .forward
        // Forward all other signals. These include signals from timers and resource limits that this process had before it
        // executed mesh-launch.
        default: self = .forward
        }
    }

    /// Returns whether the default action of `signal` terminates a process.
    package static func terminatesByDefault(_ signal: Int32) -> Bool {
        ![SIGCHLD, SIGCONT, SIGURG, SIGWINCH, SIGTSTP, SIGTTIN, SIGTTOU].contains(signal)
    }

    package static func stopsByDefault(_ signal: Int32) -> Bool {
        [SIGTSTP, SIGTTIN, SIGTTOU].contains(signal)
    }
}

/// The signals that init has recently received directly, rather than through the launcher. Init assumes that such a signal was
/// sent to the whole process group, so that the workload has received it too.
package struct RecentProcessGroupSignals: Sendable {
    /// How long a forwarded signal is treated as a duplicate of a direct one, in nanoseconds. On a busy host the launcher may
    /// wait that long for a CPU.
    package static let window: UInt64 = 1_000_000_000

    private var times: [Int32: UInt64] = [:]

    package init() {}

    package mutating func record(_ signal: Int32, at nanoseconds: UInt64) { times[signal] = nanoseconds }

    /// Returns whether `signal`, which the launcher forwarded, duplicates a signal that init has just received directly. Each
    /// directly received signal matches only once.
    package mutating func consumeDuplicate(_ signal: Int32, at nanoseconds: UInt64) -> Bool {
        guard let time = times.removeValue(forKey: signal) else { return false }
        return nanoseconds &- time <= RecentProcessGroupSignals.window
    }
}
