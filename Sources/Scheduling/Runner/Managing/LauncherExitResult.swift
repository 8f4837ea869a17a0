import Primitives
import Workloads

/// How an instance's launcher exited, as far as is known.
package enum LauncherExitResult: Hashable, Sendable {
    /// The program exited with `code`. `said` is the last line of output of the program or its launcher, which may explain why.
    case exited(code: Int32, said: String)
    case killed(signal: Int32)
    /// The launcher's exit status is unknown, because an earlier runner process started the launcher.
    case unseen
    case notStarted(String)
    /// The runner stopped the instance because it was unhealthy.
    case unhealthy(String)
    /// The kernel killed the program for exceeding a resource limit. The value describes the limit.
    case exceeded(String)
    /// The runner stopped a job at its deadline.
    case expired
    /// The job started on `host`, but that host hasn't reported how the job ended.
    case lost(host: String)

    /// Decodes a status from wait(2) by hand, because Swift can't import the C macros. `said` is the last line of output of the
    /// program or its launcher.
    package init(waitStatus: Int32, said: String) {
        let signal = waitStatus & 0x7F
        if signal == 9 || signal == 0 && waitStatus != 0,
            let start = said.range(ofFirst: ResourceLimits.exceeded)?.lowerBound
        {
            self = .exceeded(String(said[start...]))
            return
        }
        self = signal == 0 ? .exited(code: waitStatus >> 8 & 0xFF, said: said) : .killed(signal: signal)
    }

    /// Whether the result comes from the program itself. False for exit codes 125 to 127, which mean that the launcher couldn't
    /// start the program, and for a failed start or an unknown status.
    var isProgramResult: Bool {
        switch self {
        case .exited(let code, _): !(125...127).contains(code)
        case .killed, .unhealthy, .exceeded, .expired, .lost: true
        case .unseen, .notStarted: false
        }
    }

    /// Whether the program exited with 0, or was asked to stop by SIGHUP, SIGINT, SIGPIPE or SIGTERM.
    package var isClean: Bool {
        switch self {
        case .exited(let code, _): code == 0
        case .killed(let signal): [1, 2, 13, 15].contains(signal)
        case .unseen, .notStarted, .unhealthy, .exceeded, .expired, .lost: false
        }
    }

    /// The exit code as a shell would report it; nil if it is unknown. The code is always 137 after a stop for bad health, a
    /// resource limit or a deadline, and 125 after a failed start.
    var exitCode: Int32? {
        switch self {
        case .exited(let code, _): code
        case .killed(let signal): 128 + signal
        case .unhealthy, .exceeded, .expired: 137
        case .notStarted: 125
        case .unseen, .lost: nil
        }
    }

    package var text: String {
        switch self {
        case .exited(let code, let said): "exit code \(code)" + (said.isEmpty || code == 0 ? "" : ": \(said)")
        case .killed(let signal):
            "signal \(signal)" + (LauncherExitResult.names[signal].map { " (\($0))" } ?? "")
        case .unseen: "unknown (not observed by the runner)"
        case .notStarted(let why): "not started: \(why)"
        case .unhealthy(let why): "stopped as unhealthy: \(why)"
        case .exceeded(let what): what
        case .expired: "its deadline"
        case .lost(let host): "an unknown result on \(host); mesh restart runs it again"
        }
    }

    private static let names: [Int32: String] = [
        1: "SIGHUP", 2: "SIGINT", 3: "SIGQUIT", 4: "SIGILL", 6: "SIGABRT", 7: "SIGBUS", 8: "SIGFPE",
        9: "SIGKILL", 11: "SIGSEGV", 13: "SIGPIPE", 15: "SIGTERM",
    ]
}
