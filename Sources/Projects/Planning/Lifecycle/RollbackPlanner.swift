// Plans `mesh rollback`. All orders go in one batch, because a second rollback would undo half of an interrupted one.

import AgentLogic
import Identity
import Orders
import Primitives
import Workloads

struct RollbackPlanner {
    /// Orders of one `mesh apply` lie no further apart.
    private static let togetherDuration: MonotonicTime.Duration = .seconds(5)

    private let draft: PlanDraft
    private let scope: OrderScope

    init(_ draft: PlanDraft, _ scope: OrderScope) {
        self.draft = draft
        self.scope = scope
    }

    /// - Parameter grouped: workloads that a file or a pattern has named, and that needn't have an earlier version.
    func plan(_ names: [WorkloadName], grouped: Set<WorkloadName>) throws(PlanRefusal) {
        let current: [WorkloadSpec] = Need.sorted(names.compactMap { draft.spec(of: $0, in: scope) }) { $0 }
        let versions: [(earlier: WorkloadSpec, later: WorkloadSpec)] = current.compactMap { later in
            draft.formerOrder(of: later.workload, in: scope)?.spec.map { ($0, later) }
        }
        let earlier: [WorkloadSpec] = try returning(versions)
        for spec in earlier { try draft.refuseUnenforcedRules(of: spec, after: earlier, in: scope) }
        let changed = Set(earlier.map(\.workload))
        for name in current.map(\.workload) where !changed.contains(name) {
            let text: String = "was never changed"
            draft.add(
                grouped.contains(name)
                    ? .report(name, text) : .fail(name, text, fix: "there is no version to roll back to"))
        }
        draft.plan.notes += ProtectionLoss.all(from: draft.facts.specs, to: earlier).map(\.warning)
        draft.plan.mayRepeat = false
        draft.place(earlier.flatMap(orders), in: scope, isAtomic: true)
        for spec in earlier { draft.addWaits(for: spec, in: scope, .rolledBack) }
    }

    /// The earlier versions as they can replace the later ones: with the roles of their mounts, and on the homes of their data.
    func returning(_ versions: [(earlier: WorkloadSpec, later: WorkloadSpec)]) throws(PlanRefusal)
        -> [WorkloadSpec]
    {
        guard scope == .domain, let domain = draft.facts.domain, let first = versions.first?.earlier else {
            return versions.map { earlier, later in
                var spec: WorkloadSpec = earlier
                spec.inheritRoles(of: later)
                return spec
            }
        }
        let choice = HomeChoice(domain.view)
        do throws(HomeChoice.Refusal) { return try choice.settle(returning: versions) } catch {
            let refused: WorkloadSpec? = versions.first { (try? choice.settle(returning: [$0])) == nil }?
                .earlier
            throw .noHome(error, refused ?? first)
        }
    }

    private func orders(returningTo spec: WorkloadSpec) -> [PlannedOrder] {
        let name: WorkloadName = spec.workload
        guard let last = draft.facts[scope]?.orders[name], case .run(_, _, let turn) = last.subject else {
            return []
        }
        let own = PlannedOrder(name, .run(spec, isStopped: false, turn: turn), because: "rollback")
        // The port relay goes back too, if it was changed with the workload.
        guard let relay = draft.facts[scope]?.orders[name.portRelay],
            relay.issuedAt + RollbackPlanner.togetherDuration > last.issuedAt
        else { return [own] }
        let former: PlacementOrder.Subject? = draft.formerOrder(of: name.portRelay, in: scope)?.subject
        return [PlannedOrder(name.portRelay, former ?? .remove(name.portRelay), because: "rollback"), own]
    }
}

extension ProtectionLoss {
    package var warning: String {
        "warning: \(volume) loses its \(protections.map(\.rawValue).joined(separator: " and ")), since "
            + (isMounted
                ? "no service that mounts it has that setting any more"
                : "it is no longer the data of \(workload): its mount is gone, or belongs to each instance now")
            + "; the data stays, see mesh volume list"
    }
}
