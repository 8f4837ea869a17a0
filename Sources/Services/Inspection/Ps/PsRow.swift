// An instance in `mesh ps`, as reported by this host's runner or by another host's status.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package struct PsRow {
    package var kept: ManagedWorkload
    /// The host that runs the instance; nil for the local host.
    package var host: String?
    /// The reason why the instance hasn't been started or updated yet.
    var waits: String?
    /// Whether the instance's host isn't responding. Such a row is listed only if no other host has taken the instance over.
    package var isLost = false

    static func makeRows(localEntries list: LocalPsTableRows, session view: DomainQuerySession) -> [PsRow] {
        var rows = view.includesOwn ? list.rows.map { PsRow(kept: $0, waits: list.waits[$0.slot]) } : []
        let others = view.known.filter { $0.hostStatus.host != view.own }
        guard !others.isEmpty else { return rows }
        let files = Dictionary(
            ((try? view.domain?.placedWorkloads().works) ?? []).map { ($0.workload, $0.source) }
        ) {
            $1
        }
        let now = WallTime.current()
        let intruders = ReservedNamespaceChecks.userWorkloadsInNamespace(sourceFiles: files)
        let told = others.flatMap { other in
            instances(reportedIn: other.hostStatus, reservedNamespaceUsers: intruders, at: now).map { kept in
                var row = PsRow(kept: kept, host: other.hostStatus.host, isLost: !other.isAlive)
                row.kept.source =
                    other.hostStatus.details.own.contains(kept.workload) ? "" : files[kept.workload] ?? ""
                return row
            }
        }
        let taken = Set((rows + told).filter { !$0.isLost && !$0.isStoppedWithoutInstance }.map(\.kept.slot))
        rows += told.filter {
            !$0.isLost
                || !taken.contains($0.kept.slot) && $0.kept.state != .stopped
                    && $0.isStillDeployed(files, others)
        }
        let placed = Set(rows.filter { $0.host != nil }.map(\.kept.workload))
        rows.removeAll { $0.isStoppedWithoutInstance && placed.contains($0.kept.workload) }
        return rows.sorted { ($0.kept.slot, $0.host ?? "") < ($1.kept.slot, $1.host ?? "") }
    }

    /// Returns whether the row's workload is still deployed, either to the whole domain or to the row's host alone. Used for a
    /// row whose host is unreachable.
    private func isStillDeployed(_ files: [WorkloadName: String], _ hosts: [DomainHosts.Host]) -> Bool {
        files[kept.workload] != nil
            || hosts.contains {
                $0.hostStatus.host == host && $0.hostStatus.details.own.contains(kept.workload)
            }
    }

    /// Returns the instances that a host's status report describes. Adds any other instance that the report merely lists as
    /// assigned to the host, because hosts of earlier releases report only those assignments.
    private static func instances(
        reportedIn status: HostStatus, reservedNamespaceUsers intruders: Set<WorkloadName>, at now: WallTime
    )
        -> [ManagedWorkload]
    {
        let told = status.details.instances?.map { $0.makeManagedWorkloadRow(at: now) } ?? []
        let slots = Set(told.map(\.slot))
        return told
            + status.assignments.filter {
                !slots.contains($0.key) && !$0.key.workload.isHiddenSystemWorkload(userWorkloads: intruders)
            }.map { slot, claim in
                let state: ManagedWorkload.State =
                    claim.standing == .completed ? .ended : claim.standing == .ending ? .ending : .running
                var kept = ManagedWorkload(
                    workload: slot.workload, source: "", state: state, process: 0, duration: .seconds(0),
                    restarts: 0, lastEnd: "")
                kept.number = slot.number
                kept.isUnready = claim.standing == .starting
                return kept
            }
    }

    /// Whether the row is a placeholder for a stopped workload, rather than an actual instance on this host.
    package var isStoppedWithoutInstance: Bool {
        host == nil && kept.state == .stopped && kept.duration.nanoseconds == 0
    }

    /// Whether the instance is waiting to start or is unhealthy. False if the instance's host is unreachable. In that case,
    /// `WaitingWorkload` reports the workload if it was deployed to the whole domain and no reachable host runs it.
    var hasProblem: Bool { !isLost && (kept.state == .waiting || kept.health?.state == .unhealthy) }

    var stateAndDuration: [String] {
        if isLost { return ["host doesn't answer", "-"] }
        if kept.state == .ended, let duration = HumanReadable.duration(until: kept.nextRun) {
            return ["runs next", "in \(duration)"]
        }
        let duration = HumanReadable.duration(seconds: Int(kept.duration.milliseconds / 1000))
        if kept.state == .waiting, waits == nil, host == nil || kept.duration.nanoseconds > 0 {
            return ["starts again", "in " + duration]
        }
        return [
            kept.state.rawValue + (kept.health.map { " (\($0.state))" } ?? "")
                + (kept.isUnready ? " (not ready)" : ""), duration,
        ]
    }

    /// A description of the instance's problem, printed below the table, or nil if there is none.
    var problemDescription: String? {
        if let waits { return "\(kept.slot) waits \(waits)" }
        guard let health = kept.health, !health.reason.isEmpty else { return nil }
        return "\(kept.workload) is \(health.state): \(health.reason)"
    }

    func addingHostAndReachability(to json: JSON) -> JSON {
        (isLost ? json.addingMembers(["state": .text("unknown"), "ready": .bool(false)]) : json)
            .taggedWithHost(host)
    }
}
