// The rows of `mesh ps`: this host's instances, and the stopped or waiting workloads that have no instance.

import AgentLogic
import HostClient
import HostSupport
import Orders
import Placement
import Primitives
import Workloads

struct LocalPsTableRows {
    private(set) var rows: [ManagedWorkload] = []
    /// The reason why each pending instance hasn't been started or updated yet. Printed after the word `waits`.
    private(set) var waits: [Slot: String] = [:]
    /// Descriptions of the deployment changes that failed, one line each.
    private(set) var setbacks: [String] = []

    /// - Parameter scopes: the deployment scopes to list, starting with this host's local scope.
    init(_ scopes: [DomainHosts]) throws(CommandError) {
        rows = try scopes[0].runner.listInstances()
        var works: [DeployedWorkloadList.PlacedWorkload] = []
        for hosts in scopes {
            let list = try hosts.placedWorkloads()
            try addRowsAndWaitReasons(for: list, in: hosts)
            works += list.works
        }
        // Hide mesh's internal workloads unless they are in the `waiting` state, which indicates a problem.
        let intruders = ReservedNamespaceChecks.userWorkloadsInNamespace(among: works)
        rows = rows.filter {
            !$0.workload.isHiddenSystemWorkload(userWorkloads: intruders) || $0.state == .waiting
        }
        .sorted { $0.slot < $1.slot }
    }

    private mutating func addRowsAndWaitReasons(for list: DeployedWorkloadList, in hosts: DomainHosts)
        throws(CommandError)
    {
        let view = try hosts.schedulerSnapshot()
        setbacks += view.setbacks.map { host, setback in
            "\(setback.workload) \(setback.textAfterWorkloadName(reportingHost: hosts.scope == .host ? nil : host))"
        }
        let here = Dictionary(
            grouping: rows.filter { $0.isPlaced == (hosts.scope == .domain) }, by: \.workload)
        for work in list.works {
            let known = here[work.workload] ?? []
            guard work.shouldRun else {
                if known.isEmpty { rows.append(ManagedWorkload(work, .stopped)) }
                continue
            }
            // List the instances that no host runs only if the workload was deployed to this host alone. For a workload that was
            // deployed to the whole domain, `WaitingWorkload` reports the case in which no instance runs at all.
            let missing = hosts.scope == .domain ? [] : view.unassignedSlots(of: work.workload)
            rows.removeAll { !$0.isPlaced && missing.contains($0.slot) }
            rows += missing.map { ManagedWorkload(work, .waiting, number: $0.number) }
            let waiting = missing + known.filter { isAwaitingStartOrSpecUpdate($0, placer: view) }.map(\.slot)
            guard !waiting.isEmpty else { continue }
            if let waitReason = view.waitReason(of: work.workload, in: hosts.scope) {
                let text = try hosts.waitDescription(for: try hosts.lookUpUnknownDependency(in: waitReason))
                for slot in waiting { waits[slot] = text }
            } else if let answer = view.placementReports(for: work.workload).first(where: {
                $0.host == list.host
            }
            ) {
                for slot in missing { waits[slot] = "for a host: \(answer.host) \(answer.wording)" }
            }
        }
    }

    /// Returns whether the instance is due to start, or still runs a previous version of its spec.
    private func isAwaitingStartOrSpecUpdate(_ row: ManagedWorkload, placer view: HostPlacer) -> Bool {
        if row.state == .waiting { return row.duration.nanoseconds == 0 }
        return view.hostStatus.assignments[row.slot].map { $0.version != view.specs[row.workload]?.version }
            ?? false
    }
}

extension ManagedWorkload {
    fileprivate init(_ work: DeployedWorkloadList.PlacedWorkload, _ state: State, number: UInt32 = 0) {
        self.init(
            workload: work.workload, source: work.source, state: state, process: 0, duration: .seconds(0),
            restarts: 0,
            lastEnd: "")
        self.number = number
    }
}
