// Reports for each host whether it runs a workload, could run the workload, or why it can't. The CLI formats these reports.

import Identity
import Orders
import Primitives
import Workloads

package struct HostPlacementDiagnosis: Hashable, Sendable {
    /// A rule that keeps a workload off a host.
    package enum ExclusionReason: Hashable, Sendable {
        case duty(HostStatus.SchedulingStatus)
        /// The workload must never run on two hosts at once, and is bound to one host (its home). The string names that host.
        case home(String)
        case condition(PlacementSettings.HostConstraint)
        case volume(String, on: [String])
    }

    package enum PlacementOutcome: Hashable, Sendable {
        case silent
        case runs([Slot])
        /// The host is starting these instances, at least one of which isn't ready yet.
        case starts([Slot])
        /// The host refuses to run the workload, for the reason in `refusal`.
        case refuses
        /// The workload is bound to this host (its home), but must first stop on the host that the string names. This host will
        /// then start the workload.
        case follows(String, isAlive: Bool)
        case barred(ExclusionReason)
        case could
    }

    package let host: String
    package let verdict: PlacementOutcome
    /// The host's reason for refusing to run the workload's newest version, or nil if the host doesn't refuse it.
    package let refusal: HostStatus.WorkloadRefusal?
    package let waits: [BudgetBlockedDisruption]
    package var pressure: HostResourcePressure?

    package var isStarting: Bool { if case .starts = verdict { true } else { false } }
    /// Whether the host has no instance of the workload, but could run one.
    package var isCandidate: Bool {
        if case .follows(_, let isAlive) = verdict { isAlive } else { verdict == .could }
    }
    /// Whether the host has an instance of the workload, or could run one.
    package var runsOrCouldRun: Bool {
        if case .runs = verdict { true } else { isStarting || isCandidate }
    }
}

extension HostPlacer {
    /// Creates a read-only scheduler from the workloads and host statuses that a runner has reported, in order to answer queries.
    package init(viewing list: DeployedWorkloadList, _ hosts: [(hostStatus: HostStatus, isAlive: Bool)]) {
        let past = MonotonicTime(nanoseconds: 0)
        let now = MonotonicTime(nanoseconds: 0) + .seconds(86_400)
        self.init(host: list.host, begun: 0)
        for work in list.works { knowledge.storeSpec(SchedulingSpec(work)) }
        for (status, isAlive) in hosts {
            guard status.host != list.host else {
                hostStatus = status
                continue
            }
            knowledge.storeHostStatusIfNewer(status, at: past)
            if isAlive { _ = knowledge.recordHeartbeat(status.host, beat: 1, of: nil, [:], at: now) }
        }
        knowledge.updateLiveness(at: now)
        updateAutoscaledCounts(hasJustConnected: true, at: now)
    }

    /// Returns each host's placement status for the workload. Hosts count as alive if they were at the last placement decision.
    package func placementReports(for name: WorkloadName) -> [HostPlacementDiagnosis] {
        guard let spec = specs[name] else { return [] }
        return allHosts.map { host in
            guard isHostAlive(host.host) else {
                return HostPlacementDiagnosis(host: host.host, verdict: .silent, refusal: nil, waits: [])
            }
            let slots = host.assignments.keys.filter { $0.workload == name }.sorted()
            let refusal = host.refusals[name].flatMap { $0.version == spec.version ? $0 : nil }
            let verdict: HostPlacementDiagnosis.PlacementOutcome =
                if slots.contains(where: { host.assignments[$0]?.standing == .starting }) {
                    .starts(slots)
                } else if !slots.isEmpty {
                    .runs(slots)
                } else {
                    refusal == nil ? placementOutcome(on: host, for: spec) : .refuses
                }
            return HostPlacementDiagnosis(
                host: host.host, verdict: verdict, refusal: refusal,
                waits: slots.compactMap { budgetBlockedDisruption(of: $0, onHost: host.host) },
                pressure: host.details.pressure
            )
        }
    }

    func isHostAlive(_ host: String) -> Bool { host == hostStatus.host || knowledge.living.contains(host) }

    private func placementOutcome(on host: HostStatus, for spec: SchedulingSpec)
        -> HostPlacementDiagnosis.PlacementOutcome
    {
        if host.host == spec.placement.home,
            let last = allHosts.first(where: { other in
                other.assignments.contains { $0.key.workload == spec.workload }
            })
        {
            return .follows(last.host, isAlive: isHostAlive(last.host))
        }
        return exclusionReason(of: host, for: spec).map { .barred($0) } ?? .could
    }
}
