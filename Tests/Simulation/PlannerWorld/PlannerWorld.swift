// Runs generated commands through the real planner, and checks its invariants.
//
// Theory of operation
//
//   A seed gives two projects with the same names of services and volumes, and a sequence of commands with edits and crashes
//   between them. Each command runs in a domain, where it may be killed and repeated, and unbroken on a lone host, where its files
//   may come by ssh. Both must end alike. The last command of a seed races with another manager's.

import AgentLogic
import Identity
import Orders
import Planning
import Primitives
import SeededInput
import Workloads

package struct PlannerViolation: Error, CustomStringConvertible {
    package enum Invariant: CaseIterable, Sendable {
        case oneHome, staysInSelection, refusalChangesNothing, previewHolds, seesWhatItReplaces, finishes
        case oneEffect, runsTheFile, reachesState, stopsInOrder, keepsData, movesAllOfDocker
    }

    package let invariant: Invariant
    package fileprivate(set) var description: String

    init(_ invariant: Invariant, _ text: String) {
        self.invariant = invariant
        description = "\(invariant): \(text)"
    }
}

package struct PlannerWorld {
    package enum Event: CaseIterable, Sendable {
        case success, refusal, kill, race, crash, moveFromDocker
    }

    package var planner = OperationPlanner()
    /// False imitates release 0.3.0, whose runner took an order whichever one it replaced.
    package var checksExpectations: Bool = true
    package private(set) var counts: [Event: Int] = [:]
    private var numbers = SeededNumbers(state: 0)
    private var domain = PlannerDomain(.domain)
    private var lone = PlannerDomain(.host)

    package init() {}

    package mutating func run(seed: UInt64) throws(PlannerViolation) {
        (numbers, domain, lone) = (SeededNumbers(state: seed), PlannerDomain(.domain), PlannerDomain(.host))
        var files: [ProjectFile] = [ProjectFile("shop", &numbers), ProjectFile("test", &numbers)]
        var trace: [PlannerCommand] = []
        do throws(PlannerViolation) {
            for step in 0..<8 {
                let index: Int = step == 1 || step > 1 && numbers.below(6) == 0 ? 1 : 0
                if step > 1, numbers.below(2) == 0 { files[index].edit(&numbers) }
                if step > 1, numbers.below(4) == 0 { crash(in: files[index]) }
                let command: PlannerCommand = draw(for: files[index], isFirst: step < 2)
                trace.append(command)
                if step == 7 { try race(command) } else { try run(command) }
            }
        } catch {
            var violation: PlannerViolation = error
            violation.description += "\nseed \(seed):\n" + trace.map { "  \($0)\n" }.joined()
            throw violation
        }
    }

    private mutating func draw(for file: ProjectFile, isFirst: Bool) -> PlannerCommand {
        let up = PlannerCommand.Verb.up(waits: numbers.below(2) == 0, removesOrphans: numbers.below(2) == 0)
        let later: [PlannerCommand.Verb] =
            [up, up, up, .start, .run, .down(removesVolumes: false), .down(removesVolumes: true)]
            + LifecycleAction.allCases.map { .change($0) }
        let verb: PlannerCommand.Verb =
            isFirst ? (numbers.below(5) == 0 ? .moveFromDocker : up) : later[numbers.below(later.count)]
        let isNamed: Bool = verb == .run || verb != .down(removesVolumes: true) && numbers.below(2) == 0
        // A running service of a profile is outside the selection of later commands, which makes it worth naming often.
        let profiled: [ProjectFile.Service] = file.services.filter(\.hasProfile)
        let choices: [ProjectFile.Service] =
            profiled.isEmpty || numbers.below(3) == 0 ? file.services : profiled
        var command = PlannerCommand(
            verb: verb, file: file, names: isNamed ? [choices[numbers.below(choices.count)].name] : [])
        if verb == .moveFromDocker { command.docker = file.inDocker(&numbers) }
        return command
    }

    private mutating func crash(in file: ProjectFile) {
        let name: WorkloadName = file.services[numbers.below(file.services.count)].name
        guard domain.isRunning(name) else { return }
        domain.instances[name]?.state = .crashed
        lone.instances[name]?.state = .crashed
        counts[.crash, default: 0] += 1
    }

    // MARK: Commands

    private mutating func run(_ command: PlannerCommand) throws(PlannerViolation) {
        let before: (domain: PlannerDomain, lone: PlannerDomain) = (domain, lone)
        var (first, changed): (CommandRun, PlannerDomain) = (CommandRun(command, in: self), domain)
        // A second rollback undoes the first by design, and docker's move has a record of its own.
        if ![.change(.rollback), .moveFromDocker].contains(command.verb), numbers.below(3) == 0 {
            first.operationsLeft = numbers.below(8)
        }
        var result: CommandRun.Result = try first.run(on: &changed)
        if result == .killed {
            counts[.kill, default: 0] += 1
            var again = CommandRun(command, in: self)
            result = try again.run(on: &changed)
            // A repeated `mesh rm` finds no such name, and its programs end by themselves.
            if command.verb == .change(.remove) { changed.settle() }
        }
        counts[result == .refused ? .refusal : .success, default: 0] += 1
        if first.move != nil { counts[.moveFromDocker, default: 0] += 1 }
        try check(first, result, from: before.domain, to: changed)
        domain = changed
        domain.settle()
        // Only a domain has constraints, and volumes on other hosts.
        guard result != .refused else { return }

        var alone = CommandRun(command, in: self)
        (alone.isStaged, changed) = (numbers.below(2) == 0, lone)
        let loneResult: CommandRun.Result = try alone.run(on: &changed)
        try check(alone, loneResult, from: before.lone, to: changed)
        lone = changed
        lone.settle()
        let effects: [[String]] = [domain.effect(since: before.domain), lone.effect(since: before.lone)]
        guard result == loneResult, effects[0] == effects[1] else {
            throw PlannerViolation(
                .oneEffect,
                "the domain has \(result) with \(effects[0]), and the lone host \(loneResult) with \(effects[1])"
            )
        }
        guard result == .succeeded,
            ![.change(.restart), .change(.rollback), .moveFromDocker].contains(command.verb)
        else {
            return
        }
        for case .place(let batch, _) in CommandRun(command, in: self).plan(
            numbers.below(2) == 0 ? domain : lone)?.flattened ?? []
        {
            throw PlannerViolation(.finishes, "the repeated command changes \(batch.map(\.name))")
        }
    }

    private mutating func race(_ command: PlannerCommand) throws(PlannerViolation) {
        var edited: ProjectFile = command.file
        let verbs: [PlannerCommand.Verb] = [
            .change(.stop), .change(.restart), .up(waits: false, removesOrphans: false),
        ]
        let verb: PlannerCommand.Verb = verbs[numbers.below(verbs.count)]
        edited.raiseTags()
        var run = CommandRun(command, in: self)
        run.rival = PlannerCommand(verb: verb, file: edited, names: command.names)
        var changed: PlannerDomain = numbers.below(2) == 0 ? domain : lone
        _ = try run.run(on: &changed)
        counts[.race, default: 0] += 1
    }

    // MARK: Checks

    private func check(
        _ run: CommandRun, _ result: CommandRun.Result, from before: PlannerDomain, to after: PlannerDomain
    )
        throws(PlannerViolation)
    {
        let command: PlannerCommand = run.command
        guard result != .refused || after == before else {
            throw PlannerViolation(.refusalChangesNothing, "the command was refused after a change")
        }
        if let split = SplitHomeVolume.conflicts(in: after.works).first {
            throw PlannerViolation(.oneHome, "\(split.volume) is on \(split.hosts)")
        }
        let allowed = Set(command.selection + command.departed(in: before))
        for (name, order) in after.orders where order != before.orders[name] && !allowed.contains(name) {
            throw PlannerViolation(.staysInSelection, "the order of \(name) has changed")
        }
        let removable: [String] = command.verb == .down(removesVolumes: true) ? command.file.volumes : []
        for (volume, hosts) in before.volumes
        where !hosts.isSubset(of: after.volumes[volume] ?? []) && !removable.contains(volume) {
            throw PlannerViolation(.keepsData, "\(volume) is gone")
        }
        guard command.verb != .change(.rollback) || run.batches <= 1 else {
            throw PlannerViolation(.finishes, "a rollback can be interrupted between \(run.batches) batches")
        }
        guard result == .succeeded else { return }
        try checkState(after: command, from: before, to: after)
        for (name, preview) in run.previews {
            let isStarted: Bool = after.instances[name]?.run != before.instances[name]?.run
            guard isStarted != (preview == "nothing changes" || preview.hasPrefix("would update")) else {
                throw PlannerViolation(
                    .previewHolds, "\(name) \(preview), and was\(isStarted ? "" : " not") started")
            }
        }
        for container in command.docker?.containers ?? [] where !container.isOneOff {
            let name: WorkloadName? = command.file.services.first { $0.name.name == container.service }?.name
            guard !container.isRunning || name.map(after.isRunning) == true,
                container.mounts.allSatisfy({ run.move?.volumes.values.contains($0.source) == true })
            else {
                throw PlannerViolation(
                    .movesAllOfDocker, "docker's \(container.service) hasn't arrived whole")
            }
        }
    }

    private func checkState(
        after command: PlannerCommand, from before: PlannerDomain, to after: PlannerDomain
    )
        throws(PlannerViolation)
    {
        for name in command.selection {
            let instance: PlannerDomain.Instance? = after.instances[name]
            let isReached: Bool
            switch command.verb {
            case .up(let waits, _):
                let tag: String? = command.file.services.first { $0.name == name }.map { "TAG=\($0.tag)" }
                isReached =
                    after.isRunning(name) && instance?.spec.tag == tag
                    && (!waits || instance?.state == .healthy)
            case .start, .change(.restart):
                isReached = after.isRunning(name) || before.orders[name]?.spec == nil
            case .change(.stop): isReached = instance == nil
            case .change(.remove), .down: isReached = instance == nil && after.orders[name]?.spec == nil
            case .moveFromDocker, .change(.rollback), .run: isReached = true
            }
            guard isReached else {
                throw PlannerViolation(
                    .reachesState, "\(name) is \(instance.map { "\($0.state)" } ?? "absent") after a success")
            }
        }
    }
}

extension PlannerDomain {
    /// The state that a user sees, and the programs that were started since an earlier state.
    fileprivate func effect(since earlier: PlannerDomain) -> [String] {
        works.map(\.workload).map { name in
            guard let instance = instances[name] else { return "\(name) stopped" }
            let isNew: Bool = instance.run != earlier.instances[name]?.run
            return "\(name) \(instance.state) \(instance.spec.tag ?? "")\(isNew ? " started" : "")"
        } + volumes.keys.sorted()
    }
}
