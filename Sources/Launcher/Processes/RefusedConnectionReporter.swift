// Reports the program's refused connections to the user at the terminal, or to the runner's history.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

/// Prints refused connections if standard error is a terminal. Without a terminal nothing is printed, because `mesh why` also
/// shows the refusals.
struct RefusedConnectionReporter {
    private let isTerminal = isatty(2) == 1
    private var told: Set<String> = []
    /// Messages deferred until exit, so that they don't disturb a full-screen program.
    private var kept: [String] = []

    /// The file through which refused connections are reported to mesh-runner, and the workload's name. Nil if mesh-runner
    /// doesn't manage the workload.
    private let history: (file: String, workload: WorkloadName)?
    private var allowance = TokenBucket(burst: Limits.refusalNoticesMaximum, perSecond: 1)

    init(_ plan: LaunchPlan) {
        let isKept = getenv(MeshPaths.instanceNumberName) != nil
        history = isKept ? (plan.paths.refusedCallsFile, plan.configuration.workload) : nil
    }

    /// Records a refusal. On a terminal, also prints each distinct refusal once, up to a limit: immediately, or at exit if the
    /// program has taken over the terminal.
    mutating func reportRefusal(_ what: String) {
        appendToHistory(what)
        guard isTerminal, told.count < Limits.refusalNoticesMaximum, told.insert(what).inserted else {
            return
        }
        if RefusedConnectionReporter.canPrintNow {
            StandardStreams.printError(what)
        } else {
            kept.append(what)
        }
    }

    private mutating func appendToHistory(_ what: String) {
        guard let (path, name) = history, allowance.tryTakeToken(at: MonotonicTime.current())
        else { return }
        let file = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard file >= 0 else { return }
        defer { close(file) }
        guard lseek(file, 0, SEEK_END) < Limits.refusedCallsBytesMaximum else { return }
        let text = what.prefix(400).filter { !$0.isNewline }
        _ = FileBytes.write(
            Array("\(WallTime.current().milliseconds) \(name.namespace) \(name.name) \(text)\n".utf8),
            to: file)
    }

    func printDeferredRefusals() { for what in kept { StandardStreams.printError(what) } }

    /// Whether the terminal is in canonical (line) mode and can be written without blocking the launcher.
    private static var canPrintNow: Bool {
        var settings = termios()
        return tcgetattr(2, &settings) == 0 && settings.c_lflag & tcflag_t(ICANON) != 0
            && Poll.pendingEvents(of: .output(2)) & POLLOUT != 0
    }
}

extension Limits {
    /// The maximum number of refusal messages that one launch prints to a terminal.
    package static let refusalNoticesMaximum = 16
    /// The maximum size of the file of refusals that the runner hasn't collected yet.
    static let refusedCallsBytesMaximum = 64 << 10
}
