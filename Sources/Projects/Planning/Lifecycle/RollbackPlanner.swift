// Plans `mesh rollback`. All deployment orders of one scope (this host alone, or the domain) are submitted in one atomic batch.
// Otherwise, repeating an interrupted rollback would roll some workloads back twice, which undoes their rollback.

import AgentLogic
import Identity
import Orders
import Primitives
import Workloads

struct RollbackPlanner {
    /// A port relay's deployment order counts as part of its workload's last change unless it is older than the workload's order
    /// by at least this duration.
    private static let togetherDuration: MonotonicTime.Duration = .seconds(5)

    private let draft: ChangePlanBuilder
    private let scope: DeploymentOrderScope

    init(_ draft: ChangePlanBuilder, _ scope: DeploymentOrderScope) {
        self.draft = draft
        self.scope = scope
    }

    /// Plans the rollback of each workload in `names` to its earlier version.
    ///
    /// - Parameter grouped: the workloads that the user selected by a file or a pattern. If such a workload has no earlier
    ///   version, that isn't an error.
    func planRollback(of names: [WorkloadName], skippableWorkloads grouped: Set<WorkloadName>)
        throws(PlanRefusal)
    {
        let current: [WorkloadSpec] = StartDependency.sorted(
            names.compactMap { draft.spec(of: $0, in: scope) }
        ) { $0 }
        let versions: [(earlier: WorkloadSpec, later: WorkloadSpec)] = current.compactMap { later in
            draft.queryPreviousDeploymentOrder(of: later.workload, in: scope)?.spec.map { ($0, later) }
        }
        let earlier: [WorkloadSpec] = try rollbackSpecs(versions)
        for spec in earlier {
            try draft.requireEnforceableHTTPRules(of: spec, plannedSpecs: earlier, in: scope)
        }
        let changed = Set(earlier.map(\.workload))
        for name in current.map(\.workload) where !changed.contains(name) {
            let text: String = "was never changed"
            draft.add(
                grouped.contains(name)
                    ? .report(name, OutcomeText("no earlier version, so nothing was rolled back", json: text))
                    : .fail(name, text, fix: "there is no version to roll back to"))
        }
        draft.plan.notes += VolumeProtectionLoss.losses(from: draft.facts.specs, to: earlier).map(\.warning)
        draft.plan.mayRepeat = false
        draft.addDeploymentOrders(earlier.flatMap(deploymentOrders), in: scope, isAtomic: true)
        for spec in earlier { draft.addWorkloadAndPortRelayWaits(for: spec, in: scope, .rolledBack) }
    }

    /// Returns the `earlier` spec of each pair, adjusted to replace the `later` spec. The result keeps the current roles of the
    /// mounts, such as `data`, and stays on the host that currently stores the workload's data.
    func rollbackSpecs(_ versions: [(earlier: WorkloadSpec, later: WorkloadSpec)]) throws(PlanRefusal)
        -> [WorkloadSpec]
    {
        guard scope == .domain, let domain = draft.facts.domain, let first = versions.first?.earlier else {
            return versions.map { earlier, later in
                var spec: WorkloadSpec = earlier
                spec.copyMissingMountRoles(fromNewerSpec: later)
                return spec
            }
        }
        let choice = HomeHostSelector(domain.view)
        do throws(HomeHostSelector.SelectionError) {
            return try choice.assignHomesForRollback(versions)
        } catch {
            let refused: WorkloadSpec? = versions.first { (try? choice.assignHomesForRollback([$0])) == nil }?
                .earlier
            throw .noHome(error, refused ?? first)
        }
    }

    private func deploymentOrders(rollingBackTo spec: WorkloadSpec) -> [PlannedDeploymentOrder] {
        let name: WorkloadName = spec.workload
        guard let last = draft.facts[scope]?.orders[name], case .run(_, _, let turn) = last.subject else {
            return []
        }
        let own = PlannedDeploymentOrder(name, .run(spec, isStopped: false, turn: turn), because: "rollback")
        // A separate workload, the port relay, may open this workload's published ports, for example on hosts of earlier
        // releases. Roll the relay back too, if it was changed together with this workload.
        guard let relay = draft.facts[scope]?.orders[name.portRelay],
            relay.issuedAt + RollbackPlanner.togetherDuration > last.issuedAt
        else { return [own] }
        let former: PlacementOrder.DeploymentAction? = draft.queryPreviousDeploymentOrder(
            of: name.portRelay, in: scope)?
            .subject
        return [
            PlannedDeploymentOrder(name.portRelay, former ?? .remove(name.portRelay), because: "rollback"),
            own,
        ]
    }
}

extension VolumeProtectionLoss {
    package var warning: String {
        "warning: \(volume) loses its \(protections.map(\.rawValue).joined(separator: " and ")), since "
            + (isMounted
                ? "no service that mounts it has that setting any more"
                : "\(workload) no longer mounts it as shared data")
            + "; the data stays, see mesh volume list"
    }
}
