// The recently refused connections of all hosts, for `mesh why` and the status page.

import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package struct RefusedConnectionsReport {
    package var view: DomainQuerySession
    private let workload: String?
    private let placed: PlacementExplanation?
    private let guests: [GuestInstance]
    private let reports: [(host: String?, report: JSON)]

    /// Queries the selected hosts for their refused connections.
    package init(about workload: String?, hosts: HostQueryScope, _ paths: MeshPaths) throws {
        self.workload = workload
        placed = try workload.flatMap { try PlacementExplanation($0, paths) }
        guests = workload.map { GuestInstance.instances(matching: $0, in: paths) } ?? []
        view = try DomainQuerySession(hosts, paths, about: workload) {
            InspectionQueryHandler(paths: paths).knowsWorkload(workload ?? "")
        }
        reports = try view.queryLocalAndRemoteHosts(HostToHostQuery(kind: .refusals, name: workload))
    }

    package var knowsWorkload: Bool {
        // This pool has no list of another pool's workloads.
        if workload.flatMap(PeerName.init(poolArgument:)) != nil { return true }
        return placed != nil || !guests.isEmpty || reports.contains { $0.report["known"].bool == true }
    }

    package func commandOutput(last: Int, isJSON: Bool) throws -> CommandOutput {
        let paths: MeshPaths = view.paths
        let refusals = reports.flatMap { host, report in
            report["refusals"].list.map { RefusedConnectionReport($0, of: host) }
        }
        let instances = try Instance.allRunning(in: paths)
        let told = RefusedConnectionList.deduplicated(refusals).prefix(last).map { refusal in
            guard let callee = refusal.workloadName(ofFlowEnd: "dst")?.local else { return refusal }
            var refusal = refusal
            refusal.isCalleeManaged = DeploymentOrderDiskReader.readWorkloadSpec(of: callee, in: paths) != nil
            refusal.callee =
                instances.first { $0.workload == callee.description }?.configuration
                ?? (view.shared.contains(callee)
                    ? DeploymentOrderDiskReader.readWorkloadSpec(of: callee, in: paths)?.readConfiguration()
                    : nil)
            return refusal
        }
        if isJSON {
            var members =
                [JSON.Member(key: "refusals", value: .list(told.map(\.json)))] + (placed?.jsonMembers ?? [])
                + guests.jsonMembers
            let troubles = reports.flatMap { host, report in
                report["states"].list.map { $0.taggedWithHost(host) }
            }
            if !troubles.isEmpty { members.append(.init(key: "states", value: .list(troubles))) }
            let egress: [JSON] = reports.flatMap { host, report in
                report["egress"].list.map { $0.taggedWithHost(host) }
            }
            if !egress.isEmpty { members.append(.init(key: "egress", value: .list(egress))) }
            return view.addingUnqueriedHostWarnings(to: CommandOutput(text: "\(JSON.object(members))\n"))
        }
        let states = Table.sanitizedLines(reports.compactMap { $0.report["text"].text }.joined())
        let scope: String = (workload.map { " for \($0)" } ?? "") + (guests.isEmpty ? "" : " on the hosts")
        let none: String = Table.sanitized("No refused connections recorded\(scope).") + "\n"
        let now = WallTime.currentSeconds()
        return view.addingUnqueriedHostWarnings(
            to: CommandOutput(
                text: (placed?.text ?? "") + guests.runsInGuestMessage("for its own refusals, run mesh why")
                    + states
                    + (told.isEmpty ? none : told.map { $0.formattedMessage(at: now) }.joined())))
    }
}
