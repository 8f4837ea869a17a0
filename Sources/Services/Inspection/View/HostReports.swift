// Produces this host's response to an inspection query, in the same format for local commands and for other hosts.

import HostClient
import HostSupport
import Primitives
import SidecarProtocol
import Workloads

package struct HostReports {
    package let paths: MeshPaths
    /// Returns whether the requester is authorized to see a workload, given as `NAMESPACE/NAME`.
    package var covers: (String) -> Bool

    package init(paths: MeshPaths, covers: @escaping (String) -> Bool = { _ in true }) {
        self.paths = paths
        self.covers = covers
    }

    package func answer(_ query: HostQuery) throws -> JSON {
        switch query.kind {
        case .flows: return openFlows(of: try instances(query.name))
        case .endedFlows:
            return endedFlows(in: records(query.name), last: query.details["last"].integer ?? 100)
        case .refusals: return try refusals(of: query.name)
        case .edges: return try edges(in: records(nil))
        case .status:
            let found = try instances(query.name, withCarriers: true)
            let host = HostMetrics(paths)
            return .object([
                "instances": StatusReport.json(found, host), "ready": .bool(found.allSatisfy(\.isReady)),
                "text": .text(StatusReport.text(found, host, isDetailed: query.name != nil)),
            ])
        case .ends:
            let name = query.name ?? ""
            let found = try instances(nil).filter { $0.matchesName(name) }
            return .object([
                "ends": .list(HostReports.instanceReports(by: found)),
                "ended": .list(lastSavedConfigurations(of: name).map { .text($0.hex) }),
            ])
        case .processes: return try InstanceProcesses.answer(query, paths, covers: covers)
        case .logs, .watch, .top, .exec, .run, .ports, .ownFiles, .discard, .runs, .upgrade:
            throw HostMessage.unexpected
        }
    }

    /// Returns whether to report `workload`. The internal workloads that transport queries are hidden unless requested by name.
    package func isShown(_ workload: String, named: Bool) -> Bool {
        covers(workload) && (named || !HostAgentSocketProvider.isHelperWorkload(workload))
    }

    private func instances(_ name: String?, among all: [Instance]? = nil, withCarriers: Bool = false)
        throws(CommandError) -> [Instance]
    {
        let instances = if let all { all } else { try Instance.all(in: paths) }
        return instances.filter {
            isShown($0.workload, named: withCarriers || name != nil) && name.map($0.matchesName) ?? true
        }
    }

    func records(_ name: String?, among all: [StoredRecords]? = nil) -> [StoredRecords] {
        (all ?? StoredRecords.all(in: paths)).filter {
            isShown($0.workload, named: name != nil) && name.map($0.matchesName) ?? true
        }
    }

    /// Returns whether a workload of this name runs on this host or has flow records here.
    package func knowsWorkload(_ name: String) -> Bool {
        !records(name).isEmpty || (try? instances(name).isEmpty) == false
    }

    // MARK: Flows

    private func openFlows(of instances: [Instance]) -> JSON {
        let silent = instances.filter { (try? $0.status.get()) == nil }
        return .object([
            "flows": .list(
                Flow.live(of: instances).map { $0.flow.json(toldBy: $0.instance.workload, $0.instance.id) }),
            "silent": .list(silent.map { .text("\($0.workload) (\($0.label))") }),
        ])
    }

    /// Returns the final records of the newest `last` flows that were closed, denied or refused. Only the end of each file is searched.
    private func endedFlows(in files: [StoredRecords], last: Int) -> JSON {
        var found: [JSON] = []
        for file in files where found.count < last {
            found += file.tail(bytes: HostReports.tailBytes).filter {
                ["close", "denied", "refused"].contains($0.event)
            }
            .map { $0.json(toldBy: file.workload, file.instance) }
        }
        return .object(["flows": .list(Flow.newest(last, of: found))])
    }

    /// Returns the caller-to-callee edges seen in the records `files` and in the currently open flows.
    package func edges(in files: [StoredRecords]) throws(CommandError) -> JSON {
        var table = EdgeTable()
        let unread = files.forEachLine { _, line in table.add(line) }
        for (_, flow) in Flow.live(of: try instances(nil)) {
            flow.json.bytes.withUnsafeBytes { table.add($0, isLive: true) }
        }
        return table.report.addingMembers(["unread": .list(unread.map(JSON.text))])
    }

    // MARK: Refusals

    private func refusals(of name: String?) throws(CommandError) -> JSON {
        let kept = StoredRecords.all(in: paths)
        let running = try Instance.all(in: paths)
        let files = records(name, among: kept)
        let instances = try instances(name, among: running)
        var refusals = RefusalList()
        for file in files {
            for flow in file.tail(bytes: HostReports.tailBytes) { refusals.add(flow, from: file) }
        }
        if let name {
            for file in records(nil, among: kept).filter({ !$0.matchesName(name) }).prefix(
                HostReports.callersMaximum)
            {
                refusals.add(callsTo: name, from: file, bytes: HostReports.tailBytes / 8)
            }
        }
        for instance in try self.instances(nil, among: running) { refusals.updateCounts(instance) }
        var configurations: [WorkloadConfiguration] = instances.compactMap(\.configuration)
        // If no instance is running, use its last saved configuration, because a program whose egress fails often exits before
        // the user investigates.
        if let name, instances.isEmpty {
            configurations = lastSavedConfigurations(of: name).compactMap {
                try? WorkloadConfiguration(canonical: $0)
            }
        }
        let egress: [EgressProblem] = EgressProblem.all(in: configurations)
        return .object([
            "known": .bool(!files.isEmpty || !instances.isEmpty),
            "refusals": .list(refusals.all.prefix(2_000).map(\.report)),
            "states": .list(instances.compactMap(\.stateProblemJSON)),
            "egress": .list(egress.map(\.json)),
            "text": .text(instances.map(\.stateProblemText).joined() + egress.map(\.text).joined()),
        ])
    }

    private func lastSavedConfigurations(of name: String) -> [[UInt8]] {
        let workloads = Set(
            StoredRecords.all(in: paths).filter { covers($0.workload) && $0.matchesName(name) }.map(
                \.workload))
        return workloads.sorted().compactMap { workload in
            try? FileContent.read(paths.accessRulesFile(workload), atMost: 1 << 20)
        }
    }

    /// The number of bytes read from the end of each records file, which covers a few hundred records.
    private static let tailBytes = 1 << 18
    /// The maximum number of other workloads' records files searched for calls to the named workload, newest first.
    private static let callersMaximum = 64

    /// Returns each instance's status, configuration and leaf certificate, in the format that `FlowParticipant` reads.
    package static func instanceReports(by instances: [Instance]) -> [JSON] {
        let configurations = AdminClient.send(instances.map { ($0.socket, .get("/config")) })
        let certificates = AdminClient.send(instances.map { ($0.socket, .get("/certificates")) })
        return instances.indices.map { index in
            .object([
                "instance": .text(instances[index].id), "status": instances[index].report,
                "config": (try? configurations[index].get())?.json ?? .null,
                "leaf": (try? certificates[index].get())?.json?["leaf"] ?? .null,
            ])
        }
    }
}
