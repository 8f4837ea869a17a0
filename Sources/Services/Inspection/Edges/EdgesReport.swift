// Reports the connections between workloads on all hosts, for `mesh edges` and the web page.

import HostClient
import HostSupport
import Identity
import Workloads

package enum EdgesReport {
    package enum Format { case table, json, dot, svg }

    package static func makeOutput(
        about workload: String?, hosts: HostQueryScope, recordDirectories: [String] = [], as format: Format,
        _ paths: MeshPaths
    ) throws -> CommandOutput {
        var table = ConnectionEdgeTable()
        let own = InspectionQueryHandler(paths: paths)
        var view = try DomainQuerySession(hosts, own.paths, about: workload) {
            own.knowsWorkload(workload ?? "")
        }
        let files = FlowRecordFile.all(in: paths, and: recordDirectories).filter {
            own.shouldReportWorkload($0.workload, requestedByName: false)
        }
        var reports = view.includesOwn ? [try own.callGraphReport(in: files)] : []
        reports += try view.queryRemoteHosts(HostToHostQuery(kind: .edges)).map(\.report)
        for report in reports { table.merge(report: report) }
        let unread = reports.flatMap { $0["unread"].list.compactMap(\.text) }
        let edges = table.sorted.filter { edge in
            workload.map { matchesName(edge.source, $0) || matchesName(edge.destination, $0) } ?? true
        }
        var warning = ""
        if !unread.isEmpty {
            warning +=
                "mesh: cannot read (permission denied or disk error): \(unread.joined(separator: ", "))\n"
        }
        if table.unreadable > 0 {
            warning += "mesh: \(table.unreadable) lines aren't valid records; run mesh records verify\n"
        }
        if table.omitted > 0 {
            warning +=
                "mesh: \(table.omitted) records omitted: more than \(ConnectionEdgeTable.edgesMaximum) edges\n"
        }
        return view.addingUnqueriedHostWarnings(
            to: CommandOutput(
                text: render(edges, table, format), exitCode: unread.isEmpty ? 0 : 1,
                warning: Table.sanitizedLines(warning)))
    }

    private static func matchesName(_ identity: String, _ name: String) -> Bool {
        // A workload of another pool matches only its full name.
        guard PeerName(written: identity)?.isForeign != true else { return identity == name }
        let own = ConnectionEdge.displayName(ofIdentity: identity)
        let name = InstanceName(name).workload
        return own == name || own.hasSuffix("/" + name) || identity == name
    }

    private static func render(_ edges: [ConnectionEdge], _ table: ConnectionEdgeTable, _ format: Format)
        -> String
    {
        switch format {
        case .dot: return EdgeGraph(edges).dot
        case .svg: return EdgeGraph(edges).svg
        case .table: break
        case .json:
            return "\(JSON.object(["edges": .list(edges.map(\.json)), "omitted": .number(table.omitted)]))\n"
        }
        guard !edges.isEmpty else { return "No flows recorded.\n" }
        var rows = Table([
            "FROM", "TO", "PORT", ">FLOWS", ">OPEN", ">TO CALLEE", ">TO CALLER", ">DENIED", ">REFUSED",
            "LAST",
        ])
        for edge in edges {
            rows.addRow([
                ConnectionEdge.displayName(ofIdentity: edge.source),
                ConnectionEdge.displayName(ofIdentity: edge.destination), edge.service, "\(edge.flows)",
                "\(edge.open)", HumanReadable.bytes(edge.bytesToCallee),
                HumanReadable.bytes(edge.bytesToCaller),
                "\(edge.denied)", "\(edge.refused)", edge.last,
            ])
        }
        return rows.text
    }
}

extension ConnectionEdge {
    var json: JSON {
        .object([
            "from": .text(source), "to": .text(destination), "outside": .bool(isOutside),
            "port": .number(port), "protocol": .text(flowProtocol), "flows": .number(flows),
            "open": .number(open), "bytes_to_callee": .number(bytesToCallee),
            "bytes_to_caller": .number(bytesToCaller), "denied": .number(denied),
            "refused": .number(refused), "seen_by": .list(seenBy.map(JSON.text)), "last": .text(last),
        ])
    }
}
