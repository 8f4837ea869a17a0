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
        abstract: "Show events from all hosts: starts, exits and their causes, moves, changes and refusals.",
        discussion: """
            Events are listed oldest first. Every host stores the history of the whole domain, including \
            lost hosts. The last output of programs on other hosts is shown only on managers.

            Exit codes: 0 success; 1 unknown name, or the history cannot be read.
            """)

    @Argument(
        help: "Filter by NAME, NAMESPACE/NAME, namespace, project or host.", completion: .workloads)
    var names: [String] = []

    @Option(help: "Show events since this time: 10m, 7d, 2026-03-01 or 2026-03-01T12:30:00Z.") var since:
        String?

    @Option(help: "Filter by kind: start, end, health, move, change, refusal, host, trouble or alert.")
    var kind: [String] = []

    @Option(help: "Filter by host.") var host: String?

    @Option(
        name: [.customShort("n", allowingJoined: true), .long],
        help: "Maximum number of events, or all (default: 100, unless --since is given).")
    var last: String?

    @OptionGroup var options: ReportOptions

    func validate() throws {
        if let since { _ = try LogTime.timestampPrefix(since, now: .current()) }
        let kinds = HistoryEntry.Kind.allCases.map(\.rawValue)
        if let wrong = kind.first(where: { !kinds.contains($0) }) {
            throw ValidationError("unknown --kind \(wrong); use one of: \(kinds.joined(separator: ", "))")
        }
        if let last, last != "all", Int(last) ?? 0 < 1 {
            throw ValidationError("invalid --last \(last); use 1 or more, or all")
        }
    }

    func makeOutput() throws -> CommandOutput {
        let begin: String? = try since.map { try LogTime.timestampPrefix($0, now: .current()) }
        let report = HistoryReport(
            names: names, since: begin, kinds: kind, host: host, last: last.map { Int($0) ?? .max })
        return try report.makeOutput(options.directories.paths, isJSON: options.json)
    }
}
