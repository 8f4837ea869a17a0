import ArgumentParser
import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import Workloads

struct Whois: Command {
    static let configuration = CommandConfiguration(
        commandName: "whois", abstract: "Look up the workload behind an address or flow.",
        discussion: """
            A mesh address is private to the sidecar that assigned it, so each result also shows which \
            workload sees that address. Flows that are no longer open are looked up in the records.

            Exit codes: 0 found; 1 not found on this host.
            """)

    @Argument(
        help: ArgumentHelp(
            "An address from a program's log, such as 10.198.3.4, or a flow ID prefix of at least 4 digits.",
            valueName: "subject"))
    var given: String

    @OptionGroup var options: ReportOptions

    /// The argument without a port, because programs usually log addresses with their ports.
    private var subject: String {
        NetworkAddressSyntax.isAddress(given) ? given : Whois.addressWithoutPort(given) ?? given
    }

    func makeOutput() throws -> CommandOutput {
        let instances = try Instance.allRunning(in: options.directories.paths)
        let isAddress = NetworkAddressSyntax.isAddress(subject)
        let isFlow =
            (4...32).contains(subject.utf8.count) && subject.allSatisfy { $0.isASCII && $0.isHexDigit }
        guard isAddress || isFlow else {
            throw CommandError(
                "\"\(subject)\" is neither an address nor a flow ID",
                fix: "specify an address such as 10.198.3.4, or 4 to 32 hexadecimal digits", exitCode: 64)
        }
        var found = isAddress ? findByAddress(instances) : findLiveFlows(instances)
        if found.isEmpty, isFlow { found = findClosedFlows() }
        if options.json {
            let list = JSON.list(found.map(\.json))
            return CommandOutput(text: "\(JSON.object(["found": list]))\n", exitCode: found.isEmpty ? 1 : 0)
        }
        guard !found.isEmpty else {
            throw CommandError(
                "no sidecar that runs here knows \(subject)",
                fix: isAddress
                    ? "see mesh status NAME for the addresses in use"
                    : "it is not in this host's records either; see mesh flows --ended")
        }
        return CommandOutput(text: found.map { $0.line + "\n" }.joined())
    }

    private typealias Finding = (line: String, json: JSON)

    private func findByAddress(_ instances: [Instance]) -> [Finding] {
        var found: [Finding] = []
        func addFinding(_ instance: Instance, _ identity: String, _ how: String) {
            found.append(
                (
                    Table.sanitized(
                        "\(subject) is \(identity) \(how) \(instance.workload) (\(instance.label))"),
                    .object([
                        "address": .text(subject), "identity": .text(identity),
                        "seen_by": .text(instance.workload),
                        "instance": .text(instance.id),
                    ])
                ))
        }
        for instance in instances {
            let report = instance.report
            if report["address"].text == subject {
                addFinding(instance, report["identity"].text ?? instance.workload, "itself, in")
            }
            for one in report["stand_ins"].list
            where [one["address"].text, one["address_v6"].text].contains(subject) {
                addFinding(instance, one["client"].text ?? "?", "outside the mesh, as seen by")
            }
            for call in report["calls"].list where call["address"].text == subject {
                addFinding(instance, call["target"].text ?? "?", "as called by")
            }
        }
        guard found.isEmpty else { return found }
        for instance in instances {
            if let name = instance.workload(at: subject) {
                addFinding(instance, name.description, "as seen by")
            }
        }
        if found.isEmpty, let address = IPAddress(literal: subject) {
            found = findByInstanceAddress(at: address, instances)
        }
        guard found.isEmpty else { return found }
        for (instance, flow) in FlowRecordJSON.openFlows(of: instances) {
            for end in [flow.json["src"], flow.json["dst"]]
            where Whois.addressWithoutPort(end["addr"].text) == subject {
                addFinding(instance, end.peerIdentityText ?? "not of the mesh", "in a flow of")
                return found
            }
        }
        return found
    }

    /// Finds the workload instance that has `address` as its own virtual IP. The last 16 bits of such an address are derived from
    /// the instance's deployment, and so are normally the same for all sidecars.
    private func findByInstanceAddress(at address: IPAddress, _ instances: [Instance]) -> [Finding] {
        guard let number = instances.lazy.compactMap({ $0.virtualIPv4Address(for: address) }).first else {
            return []
        }
        return (VirtualAddressDirectory(options.directories.paths)?.owners(of: number) ?? []).compactMap {
            holder in
            holder.label.map { label in
                (
                    "\(subject) is \(holder)",
                    .object([
                        "address": .text(subject), "identity": .text("\(holder.workload)"),
                        "label": .text(label),
                    ])
                )
            }
        }
    }

    private func findLiveFlows(_ instances: [Instance]) -> [Finding] {
        FlowRecordJSON.openFlows(of: instances).filter { $0.flow.id.hasPrefix(subject.lowercased()) }.map {
            instance, flow in
            (
                Table.sanitized(
                    "flow \(flow.id.prefix(16)) is \(flow.describeFlowEnd(jsonKey: "src")) -> \(flow.describeFlowEnd(jsonKey: "dst")), \(flow.verdict), "
                        + "\(flow.json["direction"].text ?? "?") of \(instance.workload) (\(instance.label))"),
                flow.json.addingMembers([
                    "workload": .text(instance.workload), "instance": .text(instance.id),
                ])
            )
        }
    }

    /// Searches the sidecars' connection logs for closed connections whose ID starts with `subject`. Uses the last line that each
    /// end of a connection has logged.
    private func findClosedFlows() -> [Finding] {
        let wanted = Array("\"flow_id\":\"\(subject.lowercased())".utf8)
        var last: [String: Finding] = [:]
        _ = Array(FlowRecordFile.all(in: options.directories.paths).reversed())
            .forEachLineReturningUnreadablePaths { file, line in
                guard wanted.withUnsafeBytes({ line.index(of: $0) }) != nil, last.count < Whois.flowsMaximum,
                    let flow = JSON(parsing: Array(line)).map(FlowRecordJSON.init)
                else { return }
                let told =
                    "flow \(flow.id.prefix(16)) was \(flow.describeFlowEnd(jsonKey: "src")) -> \(flow.describeFlowEnd(jsonKey: "dst")), "
                    + "\(flow.verdict), \(flow.event) at \(flow.json["time"].text ?? "-"), recorded by "
                    + "\(file.workload)"
                last[file.instance + flow.id] = (
                    Table.sanitized(told),
                    flow.json.addingMembers([
                        "workload": .text(file.workload), "instance": .text(file.instance),
                    ])
                )
            }
        return last.sorted { $0.key < $1.key }.map(\.value)
    }

    private static let flowsMaximum = 32

    /// Returns the address part of `address:port` or `[address]:port`.
    private static func addressWithoutPort(_ text: String?) -> String? {
        guard let text, let colon = text.lastIndex(of: ":") else { return text }
        return text[..<colon].filter { $0 != "[" && $0 != "]" }
    }
}
