import AgentLogic
import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Identity
import Inspection
import Placement
import Primitives
import SystemIO

struct Top: Command {
    static let configuration = CommandConfiguration(
        commandName: "top", abstract: "Show live flows, traffic, CPU and memory usage of workloads.",
        discussion: """
            Refreshes until interrupted; without a terminal, prints one table after another. Rates cover the \
            time since the last refresh, or with --once, since each sidecar started. CPU% and MEMORY show \
            the program's usage / limit; the two SIDECAR columns show the same for its sidecar. In a domain, \
            all hosts are shown. A second table shows the requests to http ports in the same period, by caller and \
            rule. ERRORS counts 5xx and missing responses, and REFUSED the requests that mesh rejected.

            Exit codes: 0 success, with --once or --json; 1 the instances cannot be read, a host did not \
            respond, or standard output is closed; otherwise runs until terminated by a signal.
            """)

    @OptionGroup var subject: SubjectOptions

    @Flag(help: "Print one table and exit.") var once = false

    @Option(help: "Seconds between refreshes.") var interval: Double = 2

    @OptionGroup var fold: FoldOptions
    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard (0.2...3600).contains(interval) else {
            throw ValidationError("--interval \(interval) is out of range; use 0.2 to 3600")
        }
    }

    private var workload: String? {
        subject.workload.map { WorkloadArgument.resolved($0, in: options.directories.paths) }
    }

    func run() throws {
        if once || options.json { return try makeOutput().emit() }
        let isTerminal = isatty(STDOUT_FILENO) == 1
        var view = try makeDomainQuerySession()
        var own = TopReportSampler(paths: view.paths, workload: workload)
        let milliseconds = Int(interval * 1_000)
        let query = HostToHostQuery(
            kind: .top, name: workload, details: .object(["milliseconds": .number(milliseconds)]))
        let calls = try view.startRemoteQuery(query, isLongRunning: true)
        var others: [String: JSON] = [:]
        var drawsAt = MonotonicTime.millisecondsExcludingSuspend()
        while true {
            repeat {
                guard let calls else { continue }
                calls.retryQueriesToLiveHosts { _ in query }
                for (host, event) in calls.pollEvents(from: calls.hostsWithOpenCalls) {
                    others[host] =
                        if case .bytes(let bytes) = event { JSON(parsing: bytes) ?? .null } else { .null }
                }
            } while calls != nil
                && (MonotonicTime.millisecondsExcludingSuspend() < drawsAt
                    || view.hosts.contains { others[$0] == nil })
            usleep(UInt32(max(0, drawsAt - MonotonicTime.millisecondsExcludingSuspend()) * 1_000))
            drawsAt = MonotonicTime.millisecondsExcludingSuspend() + milliseconds
            let reports = others.sorted { $0.key < $1.key }.map {
                (host: String?.some($0.key), report: $0.value)
            }
            let silent = view.known.map(\.hostStatus.host).filter {
                others[$0] == .null || others[$0] == nil && view.isUnreachable($0)
            }
            let table =
                tableText(
                    (view.includesOwn ? [(nil, try own.sampleReport())] : []) + reports, localHost: view.own)
                + silent.map { "\($0) is not responding\n" }.joined()
            // Move the cursor home, draw, and erase below: clearing the screen would flicker.
            let frame = isTerminal ? "\u{1B}[H" + Top.fittedToTerminal(table) + "\u{1B}[J" : table + "\n"
            if !isTerminal { view.printPendingWarning() }
            try StandardOutput.write(Array(frame.utf8))
        }
    }

    private func makeDomainQuerySession() throws -> DomainQuerySession {
        let paths = options.directories.paths
        if let error = workload.flatMap(PeerName.init(poolArgument:))?.otherPoolError { throw error }
        return try DomainQuerySession(hosts.value, paths, about: workload) {
            InspectionQueryHandler(paths: paths).knowsWorkload(workload ?? "")
        }
    }

    func makeOutput() throws -> CommandOutput {
        var view = try makeDomainQuerySession()
        let reports: [(host: String?, report: JSON)] = try TopReportSampler.collectReports(
            of: workload, in: &view)
        let list = JSON.list(
            reports.flatMap { host, report in report["instances"].list.map { $0.taggedWithHost(host) } })
        let json = JSON.object([
            "instances": list, "machine": reports.first?.report["machine"] ?? .null,
            "machines": .list(reports.map { $0.report["machine"] }),
            "requests": .list(RequestsReport.mergedRows(fromHostReports: reports)),
        ])
        return view.addingUnqueriedHostWarnings(
            to: CommandOutput(text: options.json ? "\(json)\n" : tableText(reports, localHost: view.own)))
    }

    /// Formats the table.
    ///
    /// - Parameter reports: each host's `TopReportSampler` report. Cells are looked up by column title, because another release may have
    ///   different columns.
    private func tableText(_ reports: [(host: String?, report: JSON)], localHost own: String) -> String {
        let hasHosts = reports.contains { $0.host != nil }
        let rows = reports.flatMap { host, report in
            report["rows"].list.map { $0.taggedWithHost(host ?? own) }
        }
        .sorted {
            ($0["WORKLOAD"].text ?? "", $0["host"].text ?? "") < (
                $1["WORKLOAD"].text ?? "", $1["host"].text ?? ""
            )
        }
        let troubles = Table.sanitizedLines(reports.first?.report["troubles"].text ?? "")
        guard !rows.isEmpty else {
            return troubles
                + (hasHosts ? "No such workload is running.\n" : "No workloads are running here.\n")
        }
        let machines = reports.map { $0.report["machine"] }.filter { $0 != .null }.map(
            HostMetrics.summaryLine
        )
        .joined()
        var table = Table(TopReportSampler.titles + (hasHosts ? ["HOST"] : []))
        let shown: [JSON] = rows.filter {
            workload != nil || !fold.hidesSystemWorkload($0["WORKLOAD"].text ?? "")
        }
        for row in shown {
            table.addRow((TopReportSampler.titles + (hasHosts ? ["host"] : [])).map { row[$0].text ?? "-" })
        }
        let open = reports.flatMap { $0.report["instances"].list }.reduce(0) {
            $0 &+ ($1["flows_open"].integer ?? 0)
        }
        return machines + troubles
            + "\(rows.count) instances, \(open) flows open, \(WallTime.rfc3339(seconds: WallTime.currentSeconds()))\n"
            + table.text + fold.hiddenWorkloadsFooter(count: rows.count - shown.count)
            + RequestsReport.tableText(
                RequestsReport.mergedRows(fromHostReports: reports), ownHost: hasHosts ? own : nil)
    }

    /// Crops the text to the terminal's size, and makes each line erase the rest of the previous frame's line.
    private static func fittedToTerminal(_ text: String) -> String {
        var size = winsize()
        let isKnown = ioctl(STDOUT_FILENO, UInt(TIOCGWINSZ), &size) == 0 && size.ws_row > 1
        let (rows, columns) = isKnown ? (Int(size.ws_row) - 1, Int(size.ws_col)) : (24, 0)
        return text.split(separator: "\n").prefix(rows).map { line in
            (columns > 0 ? String(line.prefix(columns)) : String(line)) + "\u{1B}[K\n"
        }.joined()
    }
}
