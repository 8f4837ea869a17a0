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
        let paths = options.place.paths
        _ = try grep.map { try LogFilter($0, ignoresCase: ignoreCase) }
        var view = try DomainView(knowing: hosts.value, paths)
        let running = Instance.folders(in: paths).map {
            Instance(folder: $0, status: .failure(.gone)).workload
        }
        let names = try LogNames(
            workloads, here: Set(OutputFolder.all(in: paths).map(\.workload) + running),
            shared: Set(view.shared.map(\.description)),
            applied: Logs.workloads(ofFile:))
        let time = try since.map { (text) throws(ValidationError) in try Logs.time(text, now: WallClock.now())
        }
        let selection = LogSelection(
            patterns: names.patterns, last: last, since: time.map { String(decoding: $0, as: UTF8.self) },
            only: only.flatMap { OutputLine.Stream(rawValue: $0.rawValue) }, program: program, grep: grep,
            ignoresCase: ignoreCase,
            follows: follow)
        if !names.isHere || hosts.host != nil {
            view.choose(for: view.shared.filter { selection.matches($0.description) }.sorted())
        }
        let printer = OutputPrinter(
            options.json ? .json : timestamps ? .timestamps : .text,
            isTerminal: isatty(STDOUT_FILENO) == 1 && isatty(STDERR_FILENO) == 1,
            namesWorkloads: prefix ?? names.isGroup)
        let logs = try DomainLogs(selection, view, printer)
        var kept = ManagedWatch(selection, paths, isActive: follow && (names.isGroup || !view.hosts.isEmpty))
        guard !logs.origins.isEmpty || kept.goesOn() else {
            StandardError.write(logs.view.warning)
            throw missing(logs.view, isGroup: names.isGroup)
        }
        try logs.print { kept.goesOn() }
        if logs.view.exitCode != 0 { throw ExitCode(logs.view.exitCode) }
    }

    private static func workloads(ofFile file: String?) -> [String] {
        guard file.map({ FileStatus($0) != nil }) ?? true,
            let files = try? ComposeFolder.named([file].compactMap { $0 }, nil)
        else { return [] }
        return (try? AppliedFiles(files, trustDomain: nil))?.workloads.map(\.spec.workload.description) ?? []
    }

    private func missing(_ view: DomainView, isGroup: Bool) -> Complaint {
        let name = workloads.joined(separator: " ")
        if let workload = view.workloads(called: name).first, program == nil {
            return Complaint("no host that was asked has a log of \(workload)", fix: "see mesh ps")
        }
        guard !isGroup else {
            return Complaint(
                "there is no log of \(name.isEmpty ? "any workload" : name)", fix: "mesh ps shows the names")
        }
        do {
            let programs = Set(
                try Logs.folders(of: InstanceName(name).workload, in: view.paths).compactMap(\.program)
            ).sorted()
            guard let program else {
                return Complaint("there is no log of \"\(name)\"", fix: "mesh ps shows the instances")
            }
            return Complaint(
                "\(name) has no log of a program \"\(program)\"",
                fix: programs.isEmpty
                    ? "leave --program out" : "use one of: \(programs.joined(separator: ", "))")
        } catch { return error }
    }

    /// What the log's times begin with at a time, or so long ago.
    static func time(_ text: String, now: Int) throws(ValidationError) -> [UInt8] {
        let seconds: Int
        if let span = try? PolicyGrammar.span(text) {
            seconds = now - Int(span.seconds)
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

    /// The folders of the one workload that is meant.
    static func folders(of name: String, in paths: MeshPaths) throws(Complaint) -> [OutputFolder] {
        let all = OutputFolder.all(in: paths)
        let found = all.filter { $0.workload == name || $0.workload.hasSuffix("/" + name) }
        let workloads = Set(found.map(\.workload)).sorted()
        guard workloads.count <= 1 else {
            throw Complaint(
                "\"\(name)\" means several workloads", fix: "use one of: \(workloads.joined(separator: ", "))"
            )
        }
        guard found.isEmpty else { return found }
        let instances = (try? Instance.all(in: paths)) ?? []
        if instances.contains(where: { $0.isCalled(name) }) {
            throw Complaint(
                "\(name) keeps no log: its output goes to where it was started",
                fix: "start it without a terminal and with --log 10mb, or log: 10mb in its file")
        }
        let near = Spelling.nearest(
            to: name, among: all.map { $0.workload.split(separator: "/").last.map(String.init) ?? "" })
        throw Complaint(
            "there is no log of \"\(name)\"",
            fix: near.map { "did you mean \($0)?" }
                ?? "a workload without a terminal keeps one with --log 10mb, or log: 10mb in its file")
    }
}
