import Applications
import ArgumentParser
import ConfigFiles
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import Workloads

struct Logs: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "logs", abstract: "Print the output of workloads, and how they ended.",
        discussion: """
            Covers workloads that keep a log (log: 10mb in the config file, or --log 10mb), whether they run or have \
            ended. Both of the program's streams are printed unchanged; notes on losses and its end \
            go to standard error. In a domain all hosts are asked, and their lines are merged by time. With several workloads each \
            line begins with the name and the host.

            Exit codes: 0 printed; 1 there is no such log, or a host doesn't answer.
            """)

    @Argument(
        help: ArgumentHelp(
            "NAME or NAMESPACE/NAME as mesh ps shows it, a project, a pattern such as 'shop/w*', or a file that was applied. "
                + "Without any: the compose project of this directory, or all.", valueName: "workload"),
        completion: .workloads)
    var workloads: [String] = []

    @Flag(name: .shortAndLong, help: "Follow the output until the workload ends.") var follow = false

    @Option(
        name: [.customShort("n", allowingJoined: true), .customLong("tail"), .customLong("lines")],
        help: ArgumentHelp("Only the last lines of each workload.", valueName: "lines"))
    var last: Int?

    @Option(help: ArgumentHelp("Only from then on: 10m ago, or 2026-03-01T12:30:00Z.", valueName: "time"))
    var since: String?

    @Flag(name: .shortAndLong, help: "Begin each line with its time.") var timestamps = false

    @Option(
        help: "Only one stream: stdout or stderr.", completion: .list(["stdout", "stderr"]))
    var only: Stream?

    enum Stream: String, ExpressibleByArgument {
        case stdout
        case stderr
    }

    @Option(help: "Only this one of a workload's programs.") var program: String?

    @Option(help: ArgumentHelp("Only lines that match, as for grep -E.", valueName: "pattern")) var grep:
        String?

    @Flag(name: .shortAndLong, help: "With --grep: ignore case.") var ignoreCase =
        false

    @Flag(
        inversion: .prefixedNo,
        help: "Begin each line with name and host; the default for several workloads.")
    var prefix: Bool?

    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard last ?? 0 >= 0 else { throw ValidationError("-n \(last ?? 0) is not possible; use 0 or more") }
        if let since { _ = try Logs.time(since, now: 0) }
    }

    func run() throws {
        _ = try grep.map { try LogFilter($0, ignoresCase: ignoreCase) }
        let time = try since.map { (text) throws(ValidationError) in try Logs.time(text, now: WallClock.now())
        }
        let selection = LogSelection(
            patterns: workloads, last: last, since: time.map { String(decoding: $0, as: UTF8.self) },
            only: only.flatMap { OutputLine.Stream(rawValue: $0.rawValue) }, program: program, grep: grep,
            ignoresCase: ignoreCase,
            follows: follow)
        var report = LogsReport(
            selection, hosts: hosts.value, as: options.json ? .json : timestamps ? .timestamps : .text)
        report.isTerminal = isatty(STDOUT_FILENO) == 1 && isatty(STDERR_FILENO) == 1
        report.namesWorkloads = prefix
        report.workloadsOfFile = Logs.workloads(ofFile:)
        let exitCode: Int32 = try report.write(options.directories.paths) { text, remarks in
            try StandardOutput.write(text)
            if !remarks.isEmpty { StandardError.write(remarks) }
        }
        if exitCode != 0 { throw ExitCode(exitCode) }
    }

    private static func workloads(ofFile file: String?) -> [String] {
        guard file.map({ FileStatus($0) != nil }) ?? true,
            let files = try? ComposeDirectory.named([file].compactMap { $0 }, nil)
        else { return [] }
        return (try? AppliedFiles(files, trustDomain: nil))?.workloads.map(\.spec.workload.description) ?? []
    }

    /// The prefix of log timestamps for a given time, or for a duration before now.
    static func time(_ text: String, now: Int) throws(ValidationError) -> [UInt8] {
        let seconds: Int
        if let duration = try? PolicyGrammar.duration(text) {
            seconds = now - Int(duration.seconds)
        } else if let time = WallClock.seconds(rfc3339: text)
            ?? WallClock.seconds(rfc3339: text + "T00:00:00Z")
        {
            seconds = time
        } else {
            throw ValidationError(
                "--since \(text) is no time; write 90s, 10m, 2h or 7d, 2026-03-01 or 2026-03-01T12:30:00Z")
        }
        return Array(WallClock.rfc3339(seconds).utf8.dropLast())
    }
}
