import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Inspection

struct Trace: Command {
    static let configuration = CommandConfiguration(
        commandName: "trace",
        abstract: "Compare both ends' records of a flow: times, peers, bytes and differences.",
        discussion: """
            Searches all flow records that you have access to, and queries the running sidecars. Use \
            --records to include the records of other users or hosts. For a flow between two pools, only this \
            pool's end is found.

            Exit codes: 0 both ends agree; 3 they differ, or one end has no record; 1 the ID does not match \
            exactly one flow.
            """)

    @Argument(help: "Flow ID from mesh flows, or a prefix of at least 4 digits.")
    var flow: String

    @OptionGroup var records: RecordsOptions
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        guard (4...32).contains(flow.utf8.count), flow.allSatisfy({ $0.isASCII && $0.isHexDigit }) else {
            throw CommandError(
                "\"\(flow)\" is not a valid flow ID", fix: "specify 4 to 32 hexadecimal digits", exitCode: 64)
        }
        let (search, unread) = try findFlowsMatchingIDPrefix()
        let traces = search.traces.values.sorted { $0.id < $1.id }
        guard let trace = traces.first else {
            throw CommandError(
                "no flow here has an ID that starts with \(flow)" + Trace.unreadFilesSuffix(unread),
                fix: "see mesh flows and mesh flows --ended")
        }
        guard traces.count == 1 else {
            let ids = traces.prefix(8).map { String($0.id.prefix(16)) }.joined(separator: ", ")
            throw CommandError(
                "\(search.isCrowded ? "more than " : "")\(traces.count) flow IDs start with \(flow): \(ids)",
                fix: "specify more digits")
        }
        let report = TraceReport(trace)
        let warning = unread.isEmpty ? "" : "mesh: not read\(Trace.unreadFilesSuffix(unread))\n"
        return CommandOutput(
            text: options.json ? "\(report.json)\n" : report.text, exitCode: report.exitCode,
            warning: warning)
    }

    private static func unreadFilesSuffix(_ unread: [String]) -> String {
        unread.isEmpty ? "" : " (\(unread.prefix(3).joined(separator: ", ")))"
    }

    /// Searches for the flows whose id starts with the given prefix. Also returns the files that couldn't be read.
    private func findFlowsMatchingIDPrefix() throws -> (search: FlowSearch, unread: [String]) {
        var search = FlowSearch(prefix: flow)
        let wanted = Array("\"flow_id\":\"\(flow.lowercased())".utf8)
        let unread = records.flowRecordFiles(options.directories.paths).forEachLineReturningUnreadablePaths {
            file, line in
            let isWanted = wanted.withUnsafeBytes { line.index(of: $0) != nil }
            guard isWanted, let json = JSON(parsing: Array(line)) else { return }
            search.addRecordIfFlowIDMatches(json, workload: file.workload, instance: file.instance)
        }
        for (instance, flow) in FlowRecordJSON.openFlows(
            of: try Instance.allRunning(in: options.directories.paths))
        {
            search.addRecordIfFlowIDMatches(
                flow.json, workload: instance.workload, instance: instance.id, isLive: true)
        }
        return (search, unread)
    }
}
