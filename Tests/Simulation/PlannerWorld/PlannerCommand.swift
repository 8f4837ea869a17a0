// A generated command, and its run on a `PlannerDomain`. The checks that concern single operations are made during that run.

import Applications
import Identity
import Orders
import Planning
import Primitives
import SeededInput
import Workloads

struct PlannerCommand: CustomStringConvertible {
    enum Verb: Equatable {
        case up(waits: Bool, removesOrphans: Bool)
        case moveFromDocker
        case change(LifecycleAction)
        case start
        case down(removesVolumes: Bool)
        case run
    }

    let verb: Verb
    let file: ProjectFile
    /// Empty for the whole project.
    let names: [WorkloadName]
    var docker: ComposeProjectToImport?

    var description: String { "\(file.namespace): \(verb) \(names)" }

    /// The workloads that the command is about.
    var selection: [WorkloadName] {
        switch verb {
        case .up, .moveFromDocker, .start: file.chosen(names, withNeeds: true)
        case .change, .down, .run: file.chosen(names, withNeeds: false)
        }
    }

    func departed(in domain: PlannerDomain) -> [WorkloadName] {
        domain.works.map(\.workload).filter { name in
            name.namespace == file.namespace && !file.services.contains { $0.name == name }
        }
    }

    func intent(in domain: PlannerDomain, isStaged: Bool, hasMoved: Bool) -> PlannerRequest {
        var project = ResolvedProject(file.services.map(file.workload))
        (project.isStaged, project.departed) = (isStaged, departed(in: domain))
        var options = ApplyOptions()
        options.selection = Set(selection)
        switch verb {
        case .up(let waits, let removesOrphans):
            (options.lifecycle.awaitsHealth, options.removesOrphans) = (waits, removesOrphans)
            return .apply(project, options)
        case .moveFromDocker:
            options.docker = hasMoved ? nil : docker
            return .apply(project, options)
        case .change(let change): return .change(change, WorkloadSelection(groups: [selection]))
        case .start: return .start(selection, named: Set(names))
        case .down(let removesVolumes): return .down(selection, volumes: removesVolumes ? file.volumes : [])
        case .run:
            let index: Int = file.services.firstIndex { $0.name == names[0] } ?? 0
            return .run(OneOffRunRequest(project.workloads[index], of: project))
        }
    }
}

struct CommandRun {
    enum Result: Equatable { case succeeded, failed, refused, killed }

    private enum Progress: Equatable {
        case next, planAgain
        case end(Result)
    }

    let command: PlannerCommand
    let world: PlannerWorld
    var manager: String = "a"
    /// Whether the files come by ssh.
    var isStaged: Bool = false
    /// The command is killed after this many operations.
    var operationsLeft: Int = .max
    /// Another manager's command, which runs between the first plan and its operations.
    var rival: PlannerCommand?
    /// The lines that `--diff` would have printed for the first plan.
    private(set) var previews: [WorkloadName: String] = [:]
    private(set) var batches: Int = 0
    private(set) var move: DockerMigrationPlan?
    /// The orders as this command last saw or wrote them.
    private var seen: [WorkloadName: PlacementOrder.DeploymentAction] = [:]

    init(_ command: PlannerCommand, in world: PlannerWorld) {
        self.command = command
        self.world = world
    }

    mutating func run(on domain: inout PlannerDomain) throws(PlannerViolation) -> Result {
        for round in 0..<8 {
            guard let plan = plan(domain) else { return .refused }
            seen = domain.orders.mapValues(\.subject)
            for case .awaitState(let state) in plan.flattened where round == 0 {
                previews[state.name] = state.preview
            }
            if let other = rival {
                rival = nil
                var run = CommandRun(other, in: world)
                run.manager = domain.scope == .host ? "a" : "b"
                _ = try run.run(on: &domain)
                domain.settle()
            }
            switch try run(plan.operations, mayRepeat: plan.mayRepeat, &domain) {
            case .next: return .succeeded
            case .planAgain: continue
            case .end(let result): return result
            }
        }
        throw PlannerViolation(.finishes, "the command plans again without end")
    }

    /// Nil for a refusal.
    func plan(_ domain: PlannerDomain) -> ChangePlan? {
        let intent: PlannerRequest = command.intent(in: domain, isStaged: isStaged, hasMoved: move != nil)
        var facts: PlannerInputFacts = domain.facts(on: manager)
        while true {
            switch world.planner.plan(intent, facts) {
            case .operations(let plan): return plan
            case .refusal: return nil
            case .needs(let questions):
                for question in questions { facts.answers[question] = domain.answer(question, on: manager) }
            }
        }
    }

    private mutating func run(
        _ operations: [PlannedOperation], mayRepeat: Bool, _ domain: inout PlannerDomain
    )
        throws(PlannerViolation) -> Progress
    {
        for operation in operations {
            guard operationsLeft > 0 else { return .end(.killed) }
            operationsLeft -= 1
            switch operation {
            case .planAgain: return .planAgain
            case .place(let batch, _):
                guard try place(batch, &domain) else { return mayRepeat ? .planAgain : .end(.failed) }
            case .awaitState(let state):
                guard domain.isRunning(state.name) else { return .end(.failed) }
                if state.awaitsHealth { domain.instances[state.name]?.state = .healthy }
            case .awaitEnd(let names, _):
                for name in names where domain.instances[name]?.state == .ending {
                    domain.instances[name] = nil
                }
            case .project(let step): guard try perform(step, &domain) else { return .end(.refused) }
            case .unlessFailed(_, _, let inner):
                let progress: Progress = try run(inner, mayRepeat: mayRepeat, &domain)
                guard progress == .next else { return progress }
            default: continue
            }
        }
        return .next
    }

    private mutating func place(_ batch: [PlannedDeploymentOrder], _ domain: inout PlannerDomain)
        throws(PlannerViolation) -> Bool
    {
        let before: PlannerDomain = domain
        guard domain.place(batch, checksExpectations: world.checksExpectations) else { return false }
        batches += 1
        for order in batch {
            guard
                before.orders[order.name]?.subject.spec == nil && seen[order.name]?.spec == nil
                    || before.orders[order.name]?.subject == seen[order.name]
            else {
                throw PlannerViolation(.seesWhatItReplaces, "the order of \(order.name) was replaced unseen")
            }
            seen[order.name] = order.subject
            guard before.isRunning(order.name), !domain.isRunning(order.name) else { continue }
            for name in command.selection where command.selection.contains(order.name) {
                guard let user = before.instances[name], user.state != .crashed,
                    user.spec.needs.contains(where: { $0.workload == order.name })
                else { continue }
                throw PlannerViolation(.stopsInOrder, "\(order.name) ends before \(name), which needs it")
            }
        }
        return true
    }

    /// - Returns: false if the operation refuses.
    private mutating func perform(_ step: ProjectOperation, _ domain: inout PlannerDomain)
        throws(PlannerViolation) -> Bool
    {
        domain.otherEffects += 1
        switch step {
        case .installFiles: isStaged = false
        case .copyFromDocker(let plan): move = plan
        case .removeData(let titles):
            guard
                !domain.instances.values.contains(where: {
                    $0.state != .crashed && $0.spec.volumes.contains(where: titles.contains)
                })
            else { return false }
            for title in titles { domain.volumes[title]?.remove(manager) }
            domain.volumes = domain.volumes.filter { !$0.value.isEmpty }
        case .runOnce(let run):
            let tag: String? = (run.spec ?? domain.orders[run.name]?.spec)?.tag
            guard tag == command.file.services.first(where: { $0.name == run.name }).map({ "TAG=\($0.tag)" })
            else {
                throw PlannerViolation(.runsTheFile, "\(run.name) runs with \(tag ?? "nothing")")
            }
        default: break
        }
        return true
    }
}
