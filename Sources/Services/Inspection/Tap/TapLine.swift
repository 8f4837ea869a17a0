// A flow's beginning or end, on one line.

import HostSupport

package struct TapLine {
    /// As the sidecar wrote it.
    let record: JSON

    /// Nil for what isn't a beginning, an end or a refusal.
    package init?(_ line: [UInt8]) {
        guard let json = JSON(parsing: line),
            ["open", "close", "denied", "refused", "gap"].contains(json["event"].text)
        else { return nil }
        record = json
    }

    /// - Parameter workload: whose sidecar tells it.
    package func text(toldBy workload: String) -> String {
        let flow = Flow(json: record)
        if flow.event == "gap" { return FlowTable.gapLine(flow, seenBy: workload) }
        let event = flow.event + String(repeating: " ", count: max(0, 7 - flow.event.count))
        var parts = [
            "\(record["time"].text ?? "-")  \(event)  \(flow.name("src")) -> "
                + (flow.tried ?? "\(flow.name("dst")) \(flow.service)")
        ]
        switch flow.event {
        case "close":
            parts.append(
                "sent \(Amount.bytes(record["bytes_sent"].integer)), "
                    + "received \(Amount.bytes(record["bytes_recv"].integer)) in "
                    + Amount.duration(milliseconds: record["duration_ms"].integer))
            parts.append(record["reason"].text ?? "")
        case "refused":
            parts.append(record["reason"].text ?? "")
        default:
            parts.append(record["rule"].text ?? "")
        }
        if !flow.id.isEmpty { parts.append("flow \(flow.id.prefix(12))") }
        parts.append("reported by \(workload)")
        return Table.visible(parts.filter { !$0.isEmpty }.joined(separator: "  ")) + "\n"
    }

    package func json(toldBy workload: String, instance: String) -> String {
        "\(record.adding(["workload": .text(workload), "instance": .text(instance)]))\n"
    }
}
