import HostClient
import HostSupport

/// The state of running instances, as `mesh status` shows it.
package enum StatusReport {
    package static func json(_ instances: [Instance], _ host: HostMetrics) -> JSON {
        .list(
            instances.map { instance in
                let program = ProgramMetrics(instance, host)
                return program.isKnown
                    ? instance.asJSON.addingMembers(["program": program.json]) : instance.asJSON
            })
    }

    package static func text(_ instances: [Instance], _ host: HostMetrics, isDetailed: Bool) -> String {
        let programs = instances.map { ProgramMetrics($0, host) }
        let troubled = instances.filter { $0.stateStoreProblem?.stops == true || isDetailed }
        return StatusReport.instanceTable(instances, programs) + (isDetailed ? "" : host.troubleLines)
            + troubled.map(\.stateProblemText).joined() + instances.map(missingProtectionsText).joined()
            + (isDetailed ? zip(instances, programs).map(StatusReport.instanceDetailsText).joined() : "")
    }

    /// Returns a list, as text, of the protections that an instance lacks because it was started with `mesh-launch --beside`.
    /// Returns an empty string if the instance wasn't started that way.
    private static func missingProtectionsText(_ instance: Instance) -> String {
        let exposed: [String] = instance.report["exposed_ports"].list.compactMap(\.text).map {
            "port \($0) is open to the network now; make the program listen on 127.0.0.1"
        }
        let lines: [String] = instance.report["unprotected"].list.compactMap(\.text) + exposed
        guard !lines.isEmpty else { return "" }
        return "\n\(instance.workload) runs with --beside, so:\n"
            + lines.map { "  \(Table.sanitized($0))\n" }.joined()
    }

    private static func instanceTable(_ instances: [Instance], _ programs: [ProgramMetrics]) -> String {
        let hasPrograms = programs.contains(where: \.isKnown)
        var table = Table(
            [
                "WORKLOAD", "VERSION", "INSTANCE", "STATE", "DATAPATH", "SERVES", ">PEERS", ">FLOWS",
                ">UP", "CERTIFICATE",
            ] + (hasPrograms ? [">MEMORY", ">RESTARTS", "HEALTH"] : []))
        for (instance, program) in zip(instances, programs) {
            let report = instance.report
            let serves = report["serves"].list.compactMap(\.text).map { port -> String in
                let declared: String? = ["http", "grpc"].first { report[$0].list.contains(.text(port)) }
                return declared.map { "\(port.prefix { $0 != "/" })/\($0)" } ?? port
            }.joined(separator: ",")
            table.addRow(
                [
                    instance.workload, report["version"].text ?? "-", instance.label, instance.state,
                    report["datapath"].text ?? "-", serves.isEmpty ? "-" : serves,
                    "\(report["peers"].list.count)", report["flows_open"].integer.map(String.init) ?? "-",
                    HumanReadable.duration(seconds: report["uptime_seconds"].integer),
                    instance.certificateState,
                ] + (hasPrograms ? [program.memory, program.restarts, program.health] : []))
        }
        return table.text
    }

    private static func instanceDetailsText(_ instance: Instance, metrics program: ProgramMetrics) -> String {
        let report = instance.report
        var facts = Table(["", ""])
        facts.addRow(["identity", report["identity"].text ?? "-"])
        facts.addRow(["instance", instance.id])
        facts.addRow(["incarnation", report["incarnation"].integer.map(String.init) ?? "-"])
        let processes = ["launcher", "sidecar", "workload"].compactMap { name in
            report["\(name)_pid"].integer.map { "\(name) \($0)" }
        }
        facts.addRow(["processes", processes.joined(separator: ", ")])
        for fact in program.statusRows { facts.addRow(fact) }
        facts.addRow(["certificate until", report["certificate"]["not_after"].text ?? "-"])
        let head = report["policy_head"]
        let epochs = [
            head["epoch"].integer.map { "epoch \($0)" }, head["hash"].text.map { String($0.prefix(16)) },
            report["decision_epoch"].integer.map { "decision epoch \($0)" },
        ]
        facts.addRow(["policy", epochs.compactMap { $0 }.joined(separator: ", ")])
        if let state = instance.policyState { facts.addRow(["", state]) }
        if let address = report["address"].text {
            facts.addRow(["address", "\(address), reachable only from mesh workloads"])
        }
        let egress = report["egress"].list.compactMap(\.text)
        if !egress.isEmpty { facts.addRow(["may go out to", egress.joined(separator: ", ")]) }
        facts.addRow(["directory", instance.directory])
        // The columns of `facts` have no titles, so that table's header row is just a newline.
        return facts.text + publishedPortsTable(report["published"].list) + channelsTable(report)
            + callsTable(report["calls"].list) + calleeInstancesTable(report["calls"].list)
            + peersTable(report["peers"].list)
    }

    private static func publishedPortsTable(_ entries: [JSON]) -> String {
        guard !entries.isEmpty else { return "" }
        var table = Table(["PUBLISHED", "TO", "FOR", "STATE", ">CLIENTS"])
        for entry in entries {
            let name = entry["protocol"].text ?? "?"
            let address = entry["address"].text.map { $0.contains(":") ? "[\($0)]" : $0 } ?? "*"
            let from = entry["from"].list.compactMap(\.text).joined(separator: ", ")
            let callee = entry["workload"].text.map { $0 + ":" } ?? ""
            let why =
                entry["errno"].integer.map { errorText(Int32(clamping: $0)) } ?? entry["rule"].text ?? "?"
            table.addRow([
                "\(address):\(entry["port"].integer ?? 0)/\(name)", "\(callee)\(entry["to"].integer ?? 0)",
                from.isEmpty ? "any client that reaches this host" : from,
                entry["open"].bool == true ? "open" : "closed: \(why)",
                "\(entry["clients"].integer ?? 0)",
            ])
        }
        return "\n" + table.text
    }

    private static func channelsTable(_ report: JSON) -> String {
        let ends = [("to", report["publishes_to"].list), ("from", report["hears"].list)]
        guard ends.contains(where: { !$0.1.isEmpty }) else { return "" }
        var table = Table(["CHANNELS", ">MESSAGES", ">MISSED", ">DENIED"])
        for (end, entries) in ends {
            for entry in entries {
                table.addRow([
                    "\(end) \(entry["workload"].text ?? "?")", "\(entry["messages"].integer ?? 0)",
                    "\(entry["missed"].integer ?? 0)", "\(entry["denied"].integer ?? 0)",
                ])
            }
        }
        return "\n" + table.text
    }

    private static func callsTable(_ calls: [JSON]) -> String {
        guard !calls.isEmpty else { return "\nNo calls are configured.\n" }
        var table = Table(["CALLS", "STATE", "PORTS"])
        for call in calls {
            let verdicts = call["verdicts"].list.map { verdict in
                "\(verdict["port"].integer ?? 0)/\(verdict["protocol"].text ?? "?") \(verdict["verdict"].text ?? "?")"
            }
            table.addRow([
                call["target"].text ?? "?", call["state"].text ?? "-",
                verdicts.isEmpty ? "-" : verdicts.joined(separator: ", "),
            ])
        }
        return "\n" + table.text
    }

    /// Returns a table of the callee instances to which the workload's flows are balanced, or an empty string if there are none.
    private static func calleeInstancesTable(_ calls: [JSON]) -> String {
        var table = Table([
            "INSTANCE", "OF", "VERSION", "HOST", "ZONE", "NEAR", ">LATENCY", ">FLOWS", ">SHARE", "LEFT OUT",
        ])
        for call in calls {
            let known = call["instances"].list
            let all = known.reduce(0) { $0 + ($1["taken"].integer ?? 0) }
            for one in known {
                table.addRow([
                    String((one["instance"].text ?? "?").prefix(8)), call["target"].text ?? "?",
                    one["version"].text ?? "-", one["host"].text ?? "-", one["zone"].text ?? "-",
                    one["near"].text ?? "-",
                    one["latency_us"].integer.map { HumanReadable.milliseconds(microseconds: $0) + " ms" }
                        ?? "-",
                    "\(one["flows"].integer ?? 0)",
                    all > 0 ? "\((one["taken"].integer ?? 0) * 100 / all) %" : "-",
                    one["left_out"].text.map { "it \($0)" } ?? "",
                ])
            }
        }
        return calls.contains { !$0["instances"].list.isEmpty } ? "\n" + table.text : ""
    }

    private static func peersTable(_ peers: [JSON]) -> String {
        guard !peers.isEmpty else { return "" }
        var table = Table(["PEER", "STATE", "ENDPOINT", ">FLOWS", "PATH"])
        for peer in peers {
            table.addRow([
                peer.peerIdentityText ?? "?", peer["state"].text ?? "-", peer["endpoint"].text ?? "-",
                peer["flows"].integer.map(String.init) ?? "-",
                (peer["path"].text ?? "-") + (peer["obstacle"].text.map { ", since \($0)" } ?? ""),
            ])
        }
        return "\n" + table.text
    }
}
