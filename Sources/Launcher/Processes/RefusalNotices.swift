// Reports the mesh's refusals of the program: to the person who started it at a terminal, or to its runner's history.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

/// Lines for a terminal's user. Where standard error is anything else, nothing is written: the records have
/// it, and `mesh why` tells it.
struct RefusalNotices {
    private let isTerminal = isatty(2) == 1
    private var told: Set<String> = []
    /// Lines held until the end, for programs that draw on the terminal.
    private var kept: [String] = []

    /// Nil for a launch that no runner keeps.
    private let history: (file: String, workload: WorkloadName)?
    private var allowance = TokenBucket(burst: Limits.refusalNoticesMaximum, perSecond: 1)

    init(_ plan: LaunchPlan) {
        let isKept = getenv(MeshPaths.instanceNumberName) != nil
        history = isKept ? (plan.paths.refusedCallsFile, plan.configuration.workload) : nil
    }

    /// Reports each refusal once: at once, or at the end where the program has taken the terminal for itself.
    mutating func tell(_ what: String) {
        record(what)
        guard isTerminal, told.count < Limits.refusalNoticesMaximum, told.insert(what).inserted else {
            return
        }
        if RefusalNotices.isFree { StandardStreams.printError(what) } else { kept.append(what) }
    }

    private mutating func record(_ what: String) {
        guard let (path, name) = history, allowance.take(at: MonotonicTime.current())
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

    func finish() { for what in kept { StandardStreams.printError(what) } }

    /// Whether lines are shown as they come, and the terminal takes more: the launcher never waits for it.
    private static var isFree: Bool {
        var settings = termios()
        return tcgetattr(2, &settings) == 0 && settings.c_lflag & tcflag_t(ICANON) != 0
            && Poll.events(of: .output(2)) & POLLOUT != 0
    }
}

extension Limits {
    /// Lines about refusals that one launch writes to a terminal.
    package static let refusalNoticesMaximum = 16
    /// Bytes of the refusals that wait for a runner.
    static let refusedCallsBytesMaximum = 64 << 10
}
