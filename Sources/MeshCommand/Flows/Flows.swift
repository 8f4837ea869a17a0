import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Inspection

struct Flows: Command {
    static let configuration = CommandConfiguration(
        commandName: "flows",
        abstract: "List open or ended flows, or watch them live.",
        discussion: """
            A flow inside the mesh is reported by both sidecars under the same flow ID; --json includes both \
            reports. In a domain, all hosts are queried.

            Exit codes: 0 success, even if there are no flows; 1 a host or instance did not respond, or the \
            records cannot be read.
            """)

    @Flag(help: "Print each record as it is written, until interrupted.") var watch = false
    @Flag(help: "Show ended flows from the records, newest last.") var ended = false

    @OptionGroup var subject: SubjectOptions

    @Option(
        name: [.customShort("n", allowingJoined: true), .long],
        help: "With --ended: maximum number of flows to show.")
    var last: Int = 100

    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    private var workload: String? {
        subject.workload.map { WorkloadArgument.resolved($0, in: options.directories.paths) }
    }

    func validate() throws {
        guard !(watch && ended) else { throw ValidationError("--watch can't be combined with --ended") }
        guard (1...100_000).contains(last) else {
            throw ValidationError("--last \(last) is out of range; use 1 to 100000")
        }
    }

    func run() throws {
        guard watch else { return try makeOutput().emit() }
        var view = try self.makeDomainQuerySession()
        var own = FlowRecordFollower(paths: view.paths, workload: workload)
        let query = HostToHostQuery(kind: .watch, name: workload)
        let calls = try view.startRemoteQuery(query, isLongRunning: true)
        // Loop until interrupted, or until the reader of standard output closes it.
        while true {
            var records = view.includesOwn ? own.readNewFlowRecords() : []
            if let calls {
                calls.retryQueriesToLiveHosts { _ in query }
                for (host, event) in calls.pollEvents(from: calls.hostsWithOpenCalls, milliseconds: 200) {
                    if case .failed(let failure) = event { view.recordFailure(host, failure) }
                    if case .bytes(let bytes) = event {
                        records += JSON(parsing: bytes)?.list.map { $0.taggedWithHost(host) } ?? []
                    }
                }
            }
            view.printPendingWarning()
            let lines = records.map(FlowRecordJSON.init).map {
                options.json ? "\($0.json)\n" : FlowTable.streamingLine($0, seenBy: $0.reporter)
            }
            try StandardOutput.write(Array(lines.joined().utf8))
            if calls == nil { usleep(200_000) }
        }
    }

    private func makeDomainQuerySession() throws -> DomainQuerySession {
        let paths = options.directories.paths
        return try DomainQuerySession(hosts.value, paths, about: workload) {
            InspectionQueryHandler(paths: paths).knowsWorkload(workload ?? "")
        }
    }

    func makeOutput() throws -> CommandOutput {
        var view = try makeDomainQuerySession()
        let reports = try view.queryLocalAndRemoteHosts(
            HostToHostQuery(
                kind: ended ? .endedFlows : .flows, name: workload, details: .object(["last": .number(last)]))
        )
        let flows = reports.flatMap { host, report in report["flows"].list.map { $0.taggedWithHost(host) } }
        let silent = reports.flatMap { host, report in
            report["silent"].list.compactMap(\.text).map { name in
                Table.sanitized(
                    "mesh: \(name)\(host.map { " on \($0)" } ?? "") is not responding; see mesh status")
                    + "\n"
            }
        }
        return view.addingUnqueriedHostWarnings(
            to: CommandOutput(
                text: formattedFlows(ended ? FlowRecordJSON.newestRecords(last, of: flows) : flows),
                exitCode: silent.isEmpty ? 0 : 1,
                warning: silent.joined()
                    + subject.omittedGuestRecordsWarning(command: "flows", paths: options.directories.paths)))
    }

    private func formattedFlows(_ records: [JSON]) -> String {
        if options.json { return "\(JSON.object(["flows": .list(records)]))\n" }
        guard !records.isEmpty else { return ended ? "No ended flows recorded.\n" : "No open flows.\n" }
        let flows = records.map(FlowRecordJSON.init)
        var table = FlowTable(ended: ended)
        // If both ends report a flow, show it only once. Use the caller's record, or the first record if none is the caller's.
        let ends = Dictionary(grouping: flows.filter { !$0.id.isEmpty }, by: \.id)
        var shown: Set<String> = []
        for flow in flows {
            let told = ends[flow.id] ?? [flow]
            let isCallers = { (one: FlowRecordJSON) in one.json["direction"].text == "outbound" }
            guard
                told.count == 1
                    || (isCallers(flow) || !told.contains(where: isCallers)) && shown.insert(flow.id).inserted
            else { continue }
            table.add(flow, seenBy: told.map(\.reporter))
        }
        return table.text
    }
}
