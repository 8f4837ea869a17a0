// The planner's input: the deployment orders, the host statuses, and the answers to the planner's queries. Orders and statuses
// are given for two scopes: this host alone, and the whole domain.

import AgentLogic
import Identity
import Orders
import Placement
import Primitives
import Workloads

package struct PlannerInputFacts {
    /// The state of the workloads that are deployed to this host alone. For these workloads, the host is treated as a one-host domain.
    package var own: DeploymentScopeFacts
    /// The state of the workloads that are deployed to the whole domain, or nil if this host doesn't participate in a domain.
    package var domain: DeploymentScopeFacts?
    /// Whether this host has admitted other hosts or was admitted by one, but doesn't yet take part in running a domain's workloads.
    package var couldJoin: Bool = false
    /// The workload names that this host's operator key may deploy. Nil if the host has no operator key, or doesn't participate
    /// in a domain.
    package var operatorNames: [IdentityPattern]?
    /// The name patterns of the workloads that this host may run, as set by the invitation with which it joined. Nil if the names
    /// aren't checked, for example because this host has the domain's root key.
    package var invitedNames: [IdentityPattern]?
    package var isRoot: Bool = false
    /// Whether this host may run the gateway, the sidecar that opens published ports. False if a non-root user is using root's
    /// node, or if the host may not issue certificates for mesh's internal workloads.
    package var mayRunGateway: Bool = true
    package var answers: [PlannerQuery: PlannerQueryResult] = [:]
    package var now: WallTime
    /// At least 32 unpredictable bytes, from which salts and keys are derived.
    package var entropy: [UInt8]

    package init(own: DeploymentScopeFacts, domain: DeploymentScopeFacts?, now: WallTime, entropy: [UInt8]) {
        self.own = own
        self.domain = domain
        self.now = now
        self.entropy = entropy
    }

    package subscript(scope: DeploymentOrderScope) -> DeploymentScopeFacts? { scope == .host ? own : domain }

    /// Returns whether this host may issue domain-wide deployment orders for the workload.
    package func mayDeployDomainWide(_ name: WorkloadName) -> Bool {
        domain != nil && operatorNames?.contains { $0.matches(name) } == true
    }

    /// The specs of all deployed workloads. If a name is deployed both to this host alone and to the domain, this host's spec is used.
    var specs: [WorkloadSpec] {
        (domain?.orders ?? [:]).merging(own.orders) { $1 }.sorted { $0.key < $1.key }.compactMap(\.value.spec)
    }
}

package struct DeploymentScopeFacts {
    package let scope: DeploymentOrderScope
    package let view: VolumePlacementView
    /// Each workload's deployment order. Orders without a workload spec are omitted.
    package let orders: [WorkloadName: PlacementOrder]
    @Boxed private(set) var placer: HostPlacer
    /// For each workload, the instances that live hosts report as assigned to them. These may include instances that have exited.
    let assignments: [WorkloadName: [HostStatus.InstanceAssignment]]
    /// The workloads that still run although the host that deployed them has been removed from the domain.
    package let orphans: Set<WorkloadName>

    package init(
        _ scope: DeploymentOrderScope, _ view: VolumePlacementView, orders: [WorkloadName: PlacementOrder]
    ) {
        self.scope = scope
        self.view = view
        self.orders = orders
        placer = HostPlacer(viewing: view.list, view.hosts.map { ($0.hostStatus, $0.isAlive) })
        let living: [HostStatus] = view.hosts.filter(\.isAlive).map(\.hostStatus)
        var assignments: [WorkloadName: [HostStatus.InstanceAssignment]] = [:]
        for (slot, assignment) in living.flatMap(\.assignments) {
            assignments[slot.workload, default: []].append(assignment)
        }
        self.assignments = assignments
        orphans = Set(living.flatMap(\.setbacks).filter { $0.cause == .orphaned }.map(\.workload))
    }

    /// Returns the facts of a host that has no running runner and no workloads.
    package static func empty(forHost host: String) -> DeploymentScopeFacts {
        var list = DeployedWorkloadList()
        list.host = host
        return DeploymentScopeFacts(
            .host, VolumePlacementView(list, hosts: [], seen: [:], now: 0), orders: [:])
    }

    var localHostName: String { view.list.host }

    /// Returns whether an instance has exited and won't restart automatically, although its workload is meant to keep running.
    ///
    /// - Parameter includesJobs: whether an exited job counts too. Normally it doesn't, because a job runs once per change of its spec.
    func hasExitedInstanceNotRestarting(of spec: WorkloadSpec, includesJobs: Bool = false) -> Bool {
        guard !spec.schedule.isSet, let found = assignments[spec.workload] else { return false }
        let hasFailed: Bool = found.contains {
            $0.flags.contains(.failed) || $0.flags.contains(.ended) && spec.restart == .never
        }
        guard hasFailed || found.contains(where: { $0.standing == .completed }) else { return false }
        if includesJobs { return true }
        guard !spec.job.isDeclared else { return false }
        return hasFailed || !spec.published.isEmpty
            || spec.decodedConfiguration?.hasHealthChecksPortsOrSites(placement: spec.placement) == true
    }
}
