import Applications
import ArgumentParser
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import SystemIO
import Workloads

struct Logs: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "logs", abstract: "Show the output of workloads, and how they exited.",
        discussion: """
            Works for running and exited workloads that keep a log (log: 10mb in the config file, or --log \
            10mb). The program's stdout and stderr are printed unchanged; notes about lost output and exits \
            go to standard error. In a domain, logs from all hosts are merged by time. With several \
            workloads, each line is prefixed with the name and host.

            Exit codes: 0 success; 1 no such log, or a host did not respond.
            """)

    @Argument(
        help: ArgumentHelp(
            """
            NAME or NAMESPACE/NAME as listed by mesh ps, a project, a pattern such as 'shop/w*', or an \
            applied file (default: the compose project in the current directory, or all workloads).
            """, valueName: "workload"),
        completion: .workloads)
    var workloads: [String] = []

    @Flag(name: .shortAndLong, help: "Follow the output until the workload exits.") var follow = false

    @Option(
        name: [.customShort("n", allowingJoined: true), .customLong("tail"), .customLong("lines")],
        help: ArgumentHelp("Number of lines to show from the end of each log, or all.", valueName: "lines"))
    var tail: String?

    private var last: Int? { tail.flatMap { Int($0) } }

    @Option(
        help: ArgumentHelp(
            "Show logs since this time: relative (10m) or absolute (2026-03-01T12:30:00Z).", valueName: "time"
        ))
    var since: String?

    @Option(help: ProjectRequestOption.until.help) var until: String?
    @Option(help: ProjectRequestOption.index.help) var index: UInt32?

    @Flag(name: .shortAndLong, help: "Show timestamps.") var timestamps = false

    @Option(
        help: "Show only one stream: stdout or stderr.", completion: .list(["stdout", "stderr"]))
    var only: Stream?

    enum Stream: String, ExpressibleByArgument {
        case stdout
        case stderr
    }

    @Option(help: "Show only the output of this program in the workload.") var program: String?

    @Option(
        help: ArgumentHelp("Show only lines that match this pattern, as in grep -E.", valueName: "pattern"))
    var grep: String?

    @Flag(name: .shortAndLong, help: "With --grep: ignore case.") var ignoreCase =
        false

    @Flag(
        inversion: .prefixedNo,
        help: "Prefix each line with the name and host (the default for several workloads).")
    var prefix: Bool?

    /// Returns the `mesh logs` options that use docker compose's line prefixes, and show only the output of the current containers.
    static func composeStyleLogArguments(for services: [ComposeProjectSummary.Service]) -> [String] {
        ["--as-compose"]
            + services.map {
                "--container=\(ProgramName.sanitized($0.name))=\($0.containerName ?? $0.name + "-#")"
            }
    }

    @Flag(help: .hidden) var asCompose: Bool = false
    /// `NAME=LABEL` pairs that set each container's prefix in the output. See `LogsReport.containerLabels`.
    @Option(help: .hidden) var container: [String] = []
    @Flag(help: .hidden) var noLogPrefix: Bool = false
    @Flag(name: .ignoredComposeOptions("no-color"), help: .hidden) var ignored: Int
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    func validate() throws {
        if let tail, tail != "all", last ?? -1 < 0 {
            throw ValidationError("-n \(tail) is out of range; use 0 or more")
        }
        for case let text? in [since, until] { _ = try LogTime.timestampPrefix(text, now: .current()) }
    }

    func run() throws {
        _ = try grep.map { try LogFilter($0, ignoresCase: ignoreCase) }
        func time(_ text: String) throws -> String { try LogTime.timestampPrefix(text, now: .current()) }
        var selection = LogSelection(
            patterns: workloads.map { name in index.map { "\(name).\($0)" } ?? name }, last: last,
            since: try since.map(time),
            only: only.flatMap { OutputLine.Stream(rawValue: $0.rawValue) }, program: program, grep: grep,
            ignoresCase: ignoreCase,
            follows: follow)
        (selection.until, selection.isOfCurrentFiles) = (try until.map(time), asCompose)
        var report = LogsReport(
            selection, hosts: hosts.value, as: options.json ? .json : timestamps ? .timestamps : .text)
        report.isTerminal = isatty(STDOUT_FILENO) == 1 && isatty(STDERR_FILENO) == 1
        (report.namesWorkloads, report.followsCompose) = (noLogPrefix ? false : prefix, asCompose)
        for pair in container.map({ $0.split(separator: "=", maxSplits: 1) }) where pair.count == 2 {
            report.containerLabels[String(pair[0])] = String(pair[1])
        }
        report.workloadsOfFile = Logs.workloadNames(inProjectFile:)
        let exitCode: Int32 = try report.writeLogs(paths: options.directories.paths) { text, remarks in
            try StandardOutput.write(text)
            if !remarks.isEmpty { StandardError.write(remarks) }
        }
        if exitCode != 0 { throw ExitCode(exitCode) }
    }

    private static func workloadNames(inProjectFile file: String?) -> [String] {
        guard file.map({ FileStatus($0) != nil }) ?? true,
            let files = try? ComposeProjectFiles.filesToApply([file].compactMap { $0 }, nil)
        else { return [] }
        return (try? ApplyInputFiles(files, trustDomain: nil))?.workloads.map(\.spec.workload.description)
            ?? []
    }
}
