// Turns a command's intent and the facts of its domain into operations, or into a refusal. Performs no I/O.
//
// Theory of operation
//
//   Facts that are expensive to gather are requested through a `PlannerQuery`. The planner records each unanswered query,
//   and continues with a neutral value. If any query is unanswered at the end, the plan is discarded and the queries are
//   returned. The command then answers them and plans again.
//
//   No plan is stored. Operations are normally ordered as additions, deployment orders, waits and deletions, so that stopping
//   after any of them leaves a safe state. Running the same command again therefore normally completes an interrupted one.

package enum PlannerResult {
    case operations(ChangePlan)
    case refusal(PlanRefusal)
    case needs([PlannerQuery])
}

/// Known bugs that tests reintroduce, to show that their invariant checks detect them. A release build can't select one.
package enum InjectedPlannerBug: CaseIterable, Sendable {
    case none
    case choosesHomesByMember
    case ignoresSelection
    case refusesLate
    case restartsUnchanged
    case previewsCrashedAsSame
    case leavesCrashedInDomain
    case skipsHealthWait
    case stopsAtOnce
    case runsAppliedVersion
    case removesDataUnasked
    case ignoresLeftoverContainers
}

package struct OperationPlanner {
    #if DEBUG
        package var defect: InjectedPlannerBug = .none
    #else
        private let defect: InjectedPlannerBug = .none
    #endif

    package init() {}

    package func plan(_ intent: PlannerRequest, _ facts: PlannerInputFacts) -> PlannerResult {
        let draft = ChangePlanBuilder(facts, defect: defect)
        var refusal: PlanRefusal?
        do throws(PlanRefusal) { try OperationPlanner.addPlannedOperations(to: draft, for: intent) } catch {
            refusal = error
        }
        guard draft.openQuestions.isEmpty else { return .needs(draft.openQuestions) }
        return refusal.map(PlannerResult.refusal) ?? .operations(draft.plan)
    }

    private static func addPlannedOperations(to draft: ChangePlanBuilder, for intent: PlannerRequest)
        throws(PlanRefusal)
    {
        switch intent {
        case .apply(let project, let options): try ProjectPlanner(draft, project, options).plan()
        case .update(let specs, let scope): Rollout.planImageUpdate(specs, in: scope, draft)
        case .share: try StandaloneToDomainMigration(nil, draft).addTransferOperationsToPlan()
        case .rehome(let name, let movable, let refused):
            Rollout.planNewHomeHostIfRefused(
                for: name, movableWorkloads: movable, refusingHosts: refused, draft: draft)
        case .reset(let state): VolumeResetPlanner.planUnblockingIfReset(state, draft)
        case .start(let names, let named, let options):
            try LifecyclePlanner(draft, options).planStart(names, explicitlyNamed: named)
        case .change(let change, let selection, let options):
            try LifecyclePlanner(draft, options).plan(change, selection)
        case .down(let names, let volumes, let options):
            try LifecyclePlanner(draft, options).planDownCommand(names, removingVolumes: volumes)
        case .discard(let names, let data, let options):
            try ServiceRemovalPlanner(draft, names, options).planRemoval(discarding: data)
        case .run(let run): try RunPlanner(draft, run).plan()
        }
    }
}
