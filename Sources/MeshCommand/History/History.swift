import ArgumentParser
import HostSupport
import Inspection
import Placement
import Primitives
import SystemIO
import Workloads

struct History: Command {
    static let configuration = CommandConfiguration(
        commandName: "history",
        abstract:
            "Show the events of all hosts: starts, ends and their reasons, moves, changes, refusals.",
        discussion: """
            The oldest comes first. Every host has the history of the whole domain, also that of a host that is lost. The \
            last output of programs on other hosts is shown on managers alone.

            Exit codes: 0 shown; 1 nothing has had that name, or the history can't be read.
            """)

    @Argument(
        help: "Only these: NAME, NAMESPACE/NAME, a namespace or project, or a host.", completion: .workloads)
    var names: [String] = []

    @Option(help: "Only newer entries: 10m, 7d, 2026-03-01 or 2026-03-01T12:30:00Z.") var since: String?

    @Option(help: "Only this kind: start, end, health, move, change, refusal, host, trouble or alert.")
    var kind: [String] = []

    @Option(help: "Only entries of this host.") var host: String?

    @Option(
        name: [.customShort("n", allowingJoined: true), .long],
        help: "At most this many, or all; 100 without --since.")
    var last: String?

    @OptionGroup var options: ReportOptions

    func validate() throws {
        if let since { _ = try LogTime.prefix(since, now: .current()) }
        let kinds = HistoryEntry.Kind.allCases.map(\.rawValue)
        if let wrong = kind.first(where: { !kinds.contains($0) }) {
            throw ValidationError("--kind \(wrong) isn't known; use one of: \(kinds.joined(separator: ", "))")
        }
        if let last, last != "all", Int(last) ?? 0 < 1 {
            throw ValidationError("--last \(last) is not possible; use 1 or more, or all")
        }
    }

    func answer() throws -> CommandOutput {
        let begin: String? = try since.map { try LogTime.prefix($0, now: .current()) }
        let report = HistoryReport(
            names: names, since: begin, kinds: kind, host: host, last: last.map { Int($0) ?? .max })
        return try report.answer(options.directories.paths, isJSON: options.json)
    }
}
