// Produces this host's response to an inspection query, in the same format for local commands and for other hosts.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

package struct InspectionQueryHandler {
    package let paths: MeshPaths
    /// Returns whether the requester is authorized to see a workload, given as `NAMESPACE/NAME`.
    package var covers: (String) -> Bool

    package init(paths: MeshPaths, covers: @escaping (String) -> Bool = { _ in true }) {
        self.paths = paths
        self.covers = covers
    }

    package func response(to query: HostToHostQuery) throws -> JSON {
        switch query.kind {
        case .flows: return try openFlows(FlowSelection(query.name))
        case .endedFlows:
            return endedFlows(FlowSelection(query.name), last: query.details["last"].integer ?? 100)
        case .refusals: return try refusalsReport(of: query.name)
        case .edges: return try callGraphReport(in: visibleRecordFiles(nil))
        case .status:
            let found = try visibleInstances(query.name, includingInternal: true)
            let host = HostMetrics(paths)
            return .object([
                "instances": StatusReport.json(found, host), "ready": .bool(found.allSatisfy(\.isReady)),
                "text": .text(StatusReport.text(found, host, isDetailed: query.name != nil)),
            ])
        case .ends:
            let name = query.name ?? ""
            let found = try visibleInstances(nil).filter { $0.matchesName(name) }
            return .object([
                "ends": .list(InspectionQueryHandler.instanceReports(for: found)),
                "ended": .list(lastSavedAccessRules(ofWorkload: name).map { .text($0.hex) }),
            ])
        case .processes: return try InstanceProcesses.answerProcessQuery(query, paths, mayOperate: covers)
        case .logs, .watch, .top, .exec, .run, .ports, .ownFiles, .discard, .runs, .upgrade:
            throw HostMessage.unexpected
        }
    }

    /// Returns whether to report `workload`. The internal workloads that transport queries are hidden unless requested by name.
    package func shouldReportWorkload(_ workload: String, requestedByName named: Bool) -> Bool {
        covers(workload) && (named || !HostAgentSocketProvider.isHelperWorkload(workload))
    }

    private func visibleInstances(
        _ name: String?, from all: [Instance]? = nil, includingInternal withCarriers: Bool = false
    )
        throws(CommandError) -> [Instance]
    {
        let instances = if let all { all } else { try Instance.allRunning(in: paths) }
        return instances.filter {
            shouldReportWorkload($0.workload, requestedByName: withCarriers || name != nil)
                && name.map($0.matchesName) ?? true
        }
    }

    func visibleRecordFiles(_ name: String?, from all: [FlowRecordFile]? = nil) -> [FlowRecordFile] {
        (all ?? FlowRecordFile.all(in: paths)).filter {
            shouldReportWorkload($0.workload, requestedByName: name != nil)
                && name.map($0.matchesName) ?? true
        }
    }

    /// Returns whether a workload of this name runs on this host or has flow records here.
    package func knowsWorkload(_ name: String) -> Bool {
        !visibleRecordFiles(name).isEmpty || (try? visibleInstances(name).isEmpty) == false
    }

    // MARK: Flows

    private func openFlows(_ selection: FlowSelection) throws(CommandError) -> JSON {
        let instances: [Instance] = try visibleInstances(selection.reporter)
        let silent = instances.filter { (try? $0.status.get()) == nil }
        return .object([
            "flows": .list(
                FlowRecordJSON.openFlows(of: instances).filter { selection.includes($0.flow) }.map {
                    $0.flow.jsonWithReporter(workload: $0.instance.workload, instance: $0.instance.id)
                }),
            "silent": .list(silent.map { .text("\($0.workload) (\($0.label))") }),
        ])
    }

    /// Returns the final records of up to `last` recent flows that were closed, denied or refused. Only the end of each file is
    /// searched, and the search stops once it has found enough records.
    private func endedFlows(_ selection: FlowSelection, last: Int) -> JSON {
        var found: [JSON] = []
        for file in visibleRecordFiles(selection.reporter) where found.count < last {
            found += file.readLastFlows(bytes: InspectionQueryHandler.tailBytes).filter {
                ["close", "denied", "refused"].contains($0.event) && selection.includes($0)
            }
            .map { $0.jsonWithReporter(workload: file.workload, instance: file.instance) }
        }
        return .object(["flows": .list(FlowRecordJSON.newestRecords(last, of: found))])
    }

    /// Returns the caller-to-callee edges seen in the records `files` and in the currently open flows.
    package func callGraphReport(in files: [FlowRecordFile]) throws(CommandError) -> JSON {
        var table = ConnectionEdgeTable()
        let unread = files.forEachLineReturningUnreadablePaths { _, line in table.addRecordLine(line) }
        for (_, flow) in FlowRecordJSON.openFlows(of: try visibleInstances(nil)) {
            flow.json.bytes.withUnsafeBytes { table.addRecordLine($0, isLive: true) }
        }
        return table.report.addingMembers(["unread": .list(unread.map(JSON.text))])
    }

    // MARK: Refusals

    private func refusalsReport(of name: String?) throws(CommandError) -> JSON {
        let kept = FlowRecordFile.all(in: paths)
        let running = try Instance.allRunning(in: paths)
        let files = visibleRecordFiles(name, from: kept)
        let instances = try visibleInstances(name, from: running)
        var refusals = RefusedConnectionList()
        for file in files {
            for flow in file.readLastFlows(bytes: InspectionQueryHandler.tailBytes) {
                refusals.addIfRefused(flow, from: file)
            }
        }
        if let name {
            // A workload of another pool has no records here, so the files of its peers are the only source.
            let share: Int = PeerName(poolArgument: name) == nil ? 8 : 1
            for file in visibleRecordFiles(nil, from: kept).filter({ !$0.matchesName(name) }).prefix(
                InspectionQueryHandler.callersMaximum)
            {
                refusals.addRefusedCalls(
                    involving: name, from: file, bytes: InspectionQueryHandler.tailBytes / share)
            }
        }
        for instance in try self.visibleInstances(nil, from: running) {
            refusals.updateCountsFromSidecar(of: instance)
        }
        var configurations: [WorkloadConfiguration] = instances.compactMap(\.configuration)
        // If no instance is running, use its last saved configuration, because a program whose egress fails often exits before
        // the user investigates.
        if let name, instances.isEmpty {
            configurations = lastSavedAccessRules(ofWorkload: name).compactMap {
                try? WorkloadConfiguration(canonical: $0)
            }
        }
        let egress: [UnusableEgressRule] = UnusableEgressRule.problems(in: configurations)
        return .object([
            "known": .bool(!files.isEmpty || !instances.isEmpty),
            "refusals": .list(refusals.all.prefix(2_000).map(\.report)),
            "states": .list(instances.compactMap(\.stateProblemJSON)),
            "egress": .list(egress.map(\.json)),
            "text": .text(instances.map(\.stateProblemText).joined() + egress.map(\.text).joined()),
        ])
    }

    private func lastSavedAccessRules(ofWorkload name: String) -> [[UInt8]] {
        let workloads = Set(
            FlowRecordFile.all(in: paths).filter { covers($0.workload) && $0.matchesName(name) }.map(
                \.workload))
        return workloads.sorted().compactMap { workload in
            try? FileContent.read(paths.accessRulesFile(workload), atMost: 1 << 20)
        }
    }

    /// The number of bytes read from the end of each records file, which covers a few hundred records.
    private static let tailBytes = 1 << 18
    /// The maximum number of other workloads' flow log files to search for refused calls to the named workload. The newest files
    /// are searched first.
    private static let callersMaximum = 64

    /// Returns each instance's status, configuration and leaf certificate, in the format that `FlowParticipant` reads.
    package static func instanceReports(for instances: [Instance]) -> [JSON] {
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
