import Primitives
import Workloads

/// How a launch ended, as far as that can be known.
package enum ProcessEnd: Hashable, Sendable {
    /// `said`: the last line that it wrote, where it may say why.
    case exited(code: Int32, said: String)
    case killed(signal: Int32)
    /// The launch ended while no runner was there to see it.
    case unseen
    case notStarted(String)
    /// The runner ended the launch because it was unhealthy.
    case unhealthy(String)
    /// The kernel killed the program because it exceeded its limit.
    case exceeded(String)
    /// The runner ended a job at its deadline.
    case expired
    /// A job had begun on this host, which hasn't reported its end.
    case lost(host: String)

    /// - Parameter waitStatus: of wait(2), whose macros can't be seen from Swift.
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

    /// Whether the program has run. A launch that can't start it ends with 125 to 127, and another host may do better.
    var isOfProgram: Bool {
        switch self {
        case .exited(let code, _): !(125...127).contains(code)
        case .killed, .unhealthy, .exceeded, .expired, .lost: true
        case .unseen, .notStarted: false
        }
    }

    /// Whether the program finished its work, or was asked to end: SIGHUP, SIGINT, SIGPIPE, SIGTERM.
    package var isClean: Bool {
        switch self {
        case .exited(let code, _): code == 0
        case .killed(let signal): [1, 2, 13, 15].contains(signal)
        case .unseen, .notStarted, .unhealthy, .exceeded, .expired, .lost: false
        }
    }

    /// As a shell would report the end; nil if it is unknown.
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
        case .killed(let signal): "signal \(signal)" + (ProcessEnd.names[signal].map { " (\($0))" } ?? "")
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
