// Describes a refused connection: what was attempted, why it was refused, and how to fix it.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

package struct RefusedConnectionReport {
    /// The workload whose sidecar reported the refusal: `namespace/name`.
    let workload: String
    let record: FlowRecordJSON
    /// The time of the newest occurrence.
    var time: String
    package var count = 1
    /// The callee's configuration, if the callee runs on this host or is managed by the domain.
    @Boxed package var callee: WorkloadConfiguration?
    /// Whether the destination workload was deployed with `mesh apply`, and so isn't started manually.
    var isCalleeManaged = false
    /// Whether the sidecars found the refusal themselves, for example by checking a `calls` entry in the config in advance. The
    /// records then show no attempt by a program to connect.
    var isForeseen = false
    /// The host that reported the refusal, or nil for the local host.
    var host: String?

    var isOutbound: Bool { record.json["direction"].text == "outbound" }

    /// The source, destination, port and rule. These fields are the same whichever end of the connection logged the refusal.
    var deduplicationKey: [String] {
        ["src", "dst"].map { record.json[$0].peerIdentityText ?? "" }
            + [record.json["port"].integer.map(String.init) ?? "", rule]
    }

    package func workloadName(ofFlowEnd end: String) -> PeerName? { record.json[end].peerName }

    /// The destination that the caller tried to reach, such as `web.mesh:81`, `example.com` or an address.
    package var attemptedDestination: String {
        if let tried = record.json["tried"].text { return tried }
        guard let callee = workloadName(ofFlowEnd: "dst") else {
            return record.json["dst"]["addr"].text ?? "?"
        }
        let own = workload.split(separator: "/").first.map(String.init) ?? ""
        return MeshDNSNames.dnsName(callee, namespace: own) + ":\(record.json["port"].integer ?? 0)"
    }

    package var rule: String {
        let rule = record.json["rule"].text ?? ""
        // Return the access rule only if it refused the connection. A rule that allowed the connection doesn't explain the
        // failure, so return the logged reason instead.
        guard record.verdict == "allow" || rule.isEmpty else { return rule }
        return switch record.json["reason"].text ?? "" {
        case "workload-refused": RefusalAdvice.down
        case "unreachable": RefusalAdvice.notRunning
        case "": "no reason recorded"
        case let reason: reason
        }
    }

    /// The suggested fix. Prefers a newly computed fix if the callee's configuration is known, and otherwise the fix stored in
    /// the flow record. If the preferred fix is missing, the other is used, so that older records get a fix too.
    var fix: String? {
        if isCalleeManaged, let callee = workloadName(ofFlowEnd: "dst"), rule == RefusalAdvice.notRunning {
            return "see where \(callee) runs, or why it doesn't: mesh why \(callee)"
        }
        var refusal = RefusalAdvice.RefusedAttempt(
            rule: rule, direction: isOutbound ? .outbound : .inbound, source: workloadName(ofFlowEnd: "src"),
            destination: workloadName(ofFlowEnd: "dst"), address: record.json["dst"]["addr"].text ?? "",
            port: UInt16(clamping: record.json["port"].integer ?? 0),
            flowProtocol: record.json["protocol"].text.flatMap(FlowProtocol.init(named:)) ?? .tcp)
        refusal.callee = callee
        refusal.ownPool = record.json["own_pool"].text.flatMap(PoolName.init(parsing:))
        let recorded = record.json["fix"].text
        let today = RefusalAdvice(refusal)?.description
        return callee == nil ? recorded ?? today : today ?? recorded
    }

    package func formattedMessage(at now: Int) -> String {
        let age = WallTime.seconds(rfc3339: time).map {
            HumanReadable.duration(seconds: max(0, now - $0)) + " ago"
        }
        let often = count > 1 ? " (\(count) times)" : ""
        let caller =
            workloadName(ofFlowEnd: "src").map(\.description)
            ?? (isOutbound ? workload : "\(WorkloadName.outsideClients)")
        let by = (isOutbound ? "" : ", by \(workload)") + (host.map { ", on \($0)" } ?? "")
        let lines =
            [
                "\(age ?? time): \(caller) \(isForeseen ? "would be" : "was") refused \(attemptedDestination)\(often)\(by): \(rule)"
            ]
            + (fix.map { ["    \($0)"] } ?? [])
        return lines.map { Table.sanitized($0) + "\n" }.joined()
    }

    package var json: JSON {
        .object([
            "time": .text(time), "workload": .text(workload), "direction": record.json["direction"],
            "from": record.json["src"].peerIdentityText.map(JSON.text) ?? .null,
            "to": record.json["dst"].peerIdentityText.map(JSON.text) ?? .null,
            "tried": .text(attemptedDestination), "rule": .text(rule), "fix": fix.map(JSON.text) ?? .null,
            "count": .number(count),
        ]).addingMembers(record.json["request"] == .null ? [:] : ["request": record.json["request"]])
            .taggedWithHost(
                host)
    }
}

extension RefusedConnectionReport {
    /// The refusal as `InspectionQueryHandler` transmits it.
    var report: JSON {
        .object([
            "workload": .text(workload), "record": record.json, "foreseen": .bool(isForeseen),
            "time": .text(time), "count": .number(count),
        ])
    }

    package init(_ report: JSON, of host: String?) {
        self.init(
            workload: report["workload"].text ?? "", record: FlowRecordJSON(json: report["record"]),
            time: report["time"].text ?? "",
            count: report["count"].integer ?? 1, isForeseen: report["foreseen"].bool == true, host: host)
    }
}
