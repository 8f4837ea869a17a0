// A flow event, such as an open or a close, formatted as one line of output.

import HostSupport

package struct FlowEventLine {
    /// The connection event's JSON, as the sidecar wrote it.
    let record: JSON

    package var flow: FlowRecordJSON { FlowRecordJSON(json: record) }

    /// Returns nil unless the line is an `open`, `close`, `denied`, `refused` or `gap` record.
    package init?(_ line: [UInt8]) {
        guard let json = JSON(parsing: line),
            ["open", "close", "denied", "refused", "gap"].contains(json["event"].text)
        else { return nil }
        record = json
    }

    /// - Parameter workload: the workload whose sidecar reported this connection event.
    package func text(reportedBy workload: String) -> String {
        if flow.event == "gap" { return FlowTable.formatLostFlowRecordsLine(flow, seenBy: workload) }
        let event = flow.event + String(repeating: " ", count: max(0, 7 - flow.event.count))
        var parts = [
            "\(record["time"].text ?? "-")  \(event)  \(flow.workloadNameOrAddress(ofFlowEnd: "src")) -> "
                + (flow.refusedTarget ?? "\(flow.workloadNameOrAddress(ofFlowEnd: "dst")) \(flow.service)")
        ]
        switch flow.event {
        case "close":
            parts.append(
                "sent \(HumanReadable.bytes(record["bytes_sent"].integer)), "
                    + "received \(HumanReadable.bytes(record["bytes_recv"].integer)) in "
                    + HumanReadable.duration(milliseconds: record["duration_ms"].integer))
            parts.append(record["reason"].text ?? "")
        case "refused":
            parts.append(record["reason"].text ?? "")
        default:
            parts.append(record["rule"].text ?? "")
        }
        if !flow.id.isEmpty { parts.append("flow \(flow.id.prefix(12))") }
        parts.append("reported by \(workload)")
        return Table.sanitized(parts.filter { !$0.isEmpty }.joined(separator: "  ")) + "\n"
    }

    package func json(reportedBy workload: String, instance: String) -> String {
        "\(record.addingMembers(["workload": .text(workload), "instance": .text(instance)]))\n"
    }
}
