import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

/// A flow's record, as its sidecar reports it live or writes it to its records file.
package struct FlowRecordJSON {
    package let json: JSON

    package init(json: JSON) {
        self.json = json
    }

    package var id: String { json["flow_id"].text ?? "" }
    package var verdict: String { json["verdict"].text ?? "-" }
    package var event: String { json["event"].text ?? "-" }

    /// Describes an end of the flow: its workload, if it is in the mesh, and its address.
    package func describeFlowEnd(jsonKey key: String) -> String {
        let end = json[key]
        let identity: String? = end.peerName?.description ?? end["identity"].text
        let parts = [identity, end["addr"].text].compactMap { $0 }
        return parts.isEmpty ? "-" : parts.joined(separator: " ")
    }

    /// The end of the flow that is in another pool, if there is one.
    package var foreignPeer: PeerName? {
        ["src", "dst"].first { json[$0]["pool"] != .null }.flatMap { json[$0].peerName }
    }

    /// The port and protocol, such as `8080/tcp`.
    var service: String { "\(json["port"].integer ?? 0)/\(json["protocol"].text ?? "?")" }

    /// The name, port or HTTP request that was refused, if the record is about a refusal.
    var refusedTarget: String? { json["tried"].text }

    /// Returns the workload at one end of the flow, omitting the namespace `default`. Returns the address for an end outside the mesh.
    func flowEndName(jsonKey key: String) -> String {
        let end = json[key]
        let address = end["addr"].text ?? "?"
        let host = address.lastIndex(of: ":").map { String(address[..<$0]) } ?? address
        guard let identity = end["identity"].text, !identity.isEmpty else { return host }
        guard let name = end.peerName else { return identity }
        // If this end is the gateway, show the address of the outside client that it forwards, instead of the gateway's name.
        if name == .gateway, json["flow_id"].text != nil { return host }
        return name.text(relativeTo: "default")
    }

    /// Returns the record with the reporting workload and instance added.
    func jsonWithReporter(workload: String, instance: String) -> JSON {
        json.addingMembers(["workload": .text(workload), "instance": .text(instance)])
    }

    /// Returns the newest `count` records, oldest first.
    package static func newestRecords(_ count: Int, of records: [JSON]) -> [JSON] {
        records.map { ($0["time"].text ?? "", $0) }.sorted { $0.0 < $1.0 }.suffix(max(0, count)).map(\.1)
    }

    /// The workload that reported the flow: `shop/web`, or `shop/web@b` if it is on another host.
    package var reporter: String {
        (json["workload"].text ?? "-") + (json["host"].text.map { "@\($0)" } ?? "")
    }

    /// Returns the open flows of `instances`, each with the instance that reported it.
    package static func openFlows(of instances: [Instance]) -> [(instance: Instance, flow: FlowRecordJSON)] {
        let answers = AdminClient.send(instances.map { ($0.socket, .get("/flows")) })
        return zip(instances, answers).flatMap { instance, answer in
            let list = (try? answer.get())?.json?["flows"].list ?? []
            return list.map { (instance, FlowRecordJSON(json: $0)) }
        }
    }
}

/// A table of flows, one per line, with columns that fit a terminal.
package struct FlowTable {
    private let isEnded: Bool
    private var table: Table
    /// Today's date, which is omitted from times.
    private let today = WallTime.rfc3339(seconds: WallTime.currentSeconds()).prefix(10)

    /// - Parameter ended: whether the flows are closed, so that the table also shows when, how and why.
    package init(ended: Bool) {
        isEnded = ended
        let both = ["FROM", "TO", ">SENT", ">RECEIVED", ">AGE", "FLOW"]
        table = Table(ended ? ["TIME", "EVENT"] + both + ["REASON"] : both + ["SEEN BY"])
    }

    /// Adds a flow's row.
    ///
    /// - Parameter ends: the workloads whose sidecars report the flow.
    package mutating func add(_ flow: FlowRecordJSON, seenBy ends: [String]) {
        let cells = FlowTable.rowCells(flow, ends.first ?? "")
        // Swap the counts of an inbound record, so that SENT always means from FROM to TO.
        let amounts = flow.json["direction"].text == "inbound" ? [cells[7], cells[6]] : [cells[6], cells[7]]
        let row =
            [
                flow.flowEndName(jsonKey: "src"),
                flow.refusedTarget ?? "\(flow.flowEndName(jsonKey: "dst")):\(flow.service)",
            ]
            + amounts
            + [cells[8], String(flow.id.prefix(8))]
        table.addRow(
            isEnded
                ? [shortTimeText(cells[0]), cells[1]] + row + [cells[10]]
                : row + [ends.count > 1 ? "both ends" : ends.first ?? "-"])
    }

    /// Formats a time as `14:03:59`, or as `06-30 14:03` if it isn't today.
    private func shortTimeText(_ text: String) -> String {
        guard text.count >= 19 else { return text }
        let clock = text.dropFirst(11)
        return text.hasPrefix(today)
            ? String(clock.prefix(8)) : "\(text.dropFirst(5).prefix(5)) \(clock.prefix(5))"
    }

    package var text: String { table.text }

    /// Formats a flow as a standalone line, for streaming output.
    package static func streamingLine(_ flow: FlowRecordJSON, seenBy workload: String) -> String {
        if flow.event == "gap" { return formatLostFlowRecordsLine(flow, seenBy: workload) }
        let cells = rowCells(flow, workload).map(Table.sanitized)
        return
            "\(cells[0])  \(cells[1])  \(cells[2]): \(cells[3]) -> \(cells[4]) \(cells[5]), \(flow.verdict), "
            + "sent \(cells[6]), received \(cells[7]), \(cells[8]), flow \(cells[9])"
            + (cells[10].isEmpty ? "\n" : ", \(cells[10])\n")
    }

    /// Formats a line that reports lost records.
    static func formatLostFlowRecordsLine(_ flow: FlowRecordJSON, seenBy workload: String) -> String {
        let json = flow.json
        let text =
            "\(json["time"].text ?? "-")  gap  \(workload): \(json["lost"].integer ?? 0) records lost from "
            + "\(json["from"].text ?? "-") to \(json["until"].text ?? "-") (\(json["cause"].text ?? "-"))"
        return Table.sanitized(text) + "\n"
    }

    private static func rowCells(_ flow: FlowRecordJSON, _ workload: String) -> [String] {
        let json = flow.json
        // Show the rule for a denied flow, and otherwise the reason why the flow closed.
        let ending = json["reason"].text.flatMap { $0.isEmpty ? nil : $0 }
        let rule = json["rule"].text ?? ""
        let reason = flow.event == "denied" && !rule.isEmpty ? rule : ending ?? rule
        return [
            json["time"].text ?? "-", flow.event, workload, flow.describeFlowEnd(jsonKey: "src"),
            flow.describeFlowEnd(jsonKey: "dst"),
            json["protocol"].text ?? "-", HumanReadable.bytes(json["bytes_sent"].integer),
            HumanReadable.bytes(json["bytes_recv"].integer),
            HumanReadable.duration(milliseconds: json["duration_ms"].integer),
            String(flow.id.prefix(12)), reason,
        ]
    }
}
