// Formats a flow's trace as text or as JSON.

import HostClient
import HostSupport
import Identity

package struct TraceReport {
    let trace: FlowTrace
    private let differences: [FlowTrace.CallerCalleeMismatch]

    package init(_ trace: FlowTrace) {
        self.trace = trace
        differences = trace.differences
    }

    /// The exit code: 0 if both ends' records agree, or 3 if they differ or either end has no records.
    package var exitCode: Int32 { differences.isEmpty && trace.sidesWithoutRecords.isEmpty ? 0 : 3 }

    // MARK: Text

    package var text: String {
        Table.sanitized(title) + "\n" + endsSummary + "\n" + timeline + "\n" + conclusionText
    }

    private var title: String {
        guard let entry = trace.latestEntry(.caller) ?? trace.latestEntry(.callee) else {
            return "flow \(trace.id)"
        }
        let flow = FlowRecordJSON(json: entry.record)
        let port = "\(entry.record["port"].integer ?? 0)/\(entry.record["protocol"].text ?? "?")"
        return
            "flow \(trace.id): \(flow.workloadNameOrAddress(ofFlowEnd: "src")) -> \(flow.workloadNameOrAddress(ofFlowEnd: "dst")) \(port)"
    }

    /// A summary of the connection: the source and destination identities, listed once, then the addresses and the authorization
    /// decision that each end recorded. If the ends disagree on an identity, the report's list of differences shows that.
    private var endsSummary: String {
        guard let any = trace.latestEntry(.caller) ?? trace.latestEntry(.callee) else { return "" }
        var facts = Table(["", ""])
        for (title, key) in [("from", "src"), ("to", "dst")] {
            let end = any.record[key]
            let version = end["version"].text.flatMap { $0.isEmpty ? nil : ", version \($0)" } ?? ""
            let identity = end.peerIdentityText.flatMap { $0.isEmpty ? nil : $0 } ?? "outside the mesh"
            facts.addRow([title, identity + version])
        }
        for side in FlowTrace.Side.allCases {
            guard let entry = trace.latestEntry(side) else { continue }
            func recordedAddress(_ key: String) -> String { entry.record[key]["addr"].text ?? "?" }
            facts.addRow([
                side.rawValue,
                "\(entry.workload) (\(entry.instance.prefix(8))) saw \(recordedAddress("src")) -> \(recordedAddress("dst")), "
                    + "\(entry.record["verdict"].text ?? "?") by \(entry.record["rule"].text ?? "?")",
            ])
        }
        // Drop the table's header line, which is empty because the columns have no titles.
        return String(facts.text.drop { $0 == "\n" })
    }

    private var timeline: String {
        var table = Table(["TIME", "END", "EVENT", ">SENT", ">RECEIVED", ">AGE", "REASON"])
        for entry in trace.entries {
            table.addRow([
                entry.time, entry.side.rawValue, entry.event, HumanReadable.bytes(entry.bytesSent),
                HumanReadable.bytes(entry.bytesReceived),
                HumanReadable.duration(milliseconds: entry.record["duration_ms"].integer),
                entry.record["reason"].text ?? "",
            ])
        }
        let more = trace.omitted == 0 ? "" : "and \(trace.omitted) more per-minute records\n"
        return table.text + more
    }

    private var conclusionText: String {
        var lines = trace.sidesWithoutRecords.map { side in
            if let pool = trace.otherPool {
                return "Only the local end is shown: the \(side.rawValue)'s records are in the pool \(pool). "
                    + "Run mesh trace \(trace.id) on the \(side.rawValue)'s host."
            }
            return
                "The \(side.rawValue)'s records were not found: it runs on another host or as another user, its"
                + " files were deleted, or it recorded nothing."
        }
        if !differences.isEmpty { lines.append("The two ends differ:") }
        for difference in differences {
            lines.append(
                "  \(difference.what): \(difference.caller) at the caller, \(difference.callee) at the callee"
            )
        }
        if lines.isEmpty { lines.append("Both ends agree.") }
        return lines.map { Table.sanitized($0) + "\n" }.joined()
    }

    // MARK: JSON

    package var json: JSON {
        let timeline = trace.entries.map { entry in
            entry.record.addingMembers([
                "end": .text(entry.side.rawValue), "workload": .text(entry.workload),
                "instance": .text(entry.instance), "live": .bool(entry.isLive),
            ])
        }
        let differing = differences.map { difference in
            JSON.object([
                "what": .text(difference.what), "caller": .text(difference.caller),
                "callee": .text(difference.callee),
            ])
        }
        return .object([
            "flow_id": .text(trace.id), "agrees": .bool(exitCode == 0),
            "missing": .list(trace.sidesWithoutRecords.map { .text($0.rawValue) }),
            "differences": .list(differing),
            "timeline": .list(timeline), "omitted": .number(trace.omitted),
        ]).addingMembers(trace.otherPool.map { ["other_pool": .text($0.description)] } ?? [:])
    }
}

extension FlowRecordJSON {
    /// Returns the workload name of the flow's `src` or `dst` end, or its address if that end is outside the mesh.
    func workloadNameOrAddress(ofFlowEnd key: String) -> String {
        json[key].peerNameText ?? json[key]["addr"].text ?? "?"
    }
}
