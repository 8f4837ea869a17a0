// Gets a command's operations from the planner, and runs them in order. The planner decides what changes.
//
// Theory of operation
//
//   Each batch of deployment orders names the orders that the planner saw. If another command has changed one of them, the
//   runner rejects the whole batch. The executor then plans again with the new facts, if the plan may be repeated.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Orders
import Planning
import Primitives
import SystemIO
import Volumes
import Workloads

package struct PlanExecutor {
    private enum StepResult {
        case done
        case needsNewPlan
        /// The runner rejected a batch of deployment orders, because another command had changed one of these workloads.
        case outdated([WorkloadName])
    }

    private static let conflictsMaximum: Int = 3
    /// The maximum number of times that a command is planned again after a preparatory step. Each of these steps needs a new
    /// plan: installing files, joining the domain, importing from docker, inviting hosts, and transferring standalone workloads
    /// to the domain.
    private static let preparationsMaximum: Int = 8
    /// How long to keep retrying a command that the planner may have rejected because of a host's outdated status. A host
    /// normally reports a restored or moved volume within a second or two.
    private static let statusMilliseconds: Int = 3_000

    package var outcomes = WorkloadOutcomes()
    /// The deadline for all waits for services, in `MonotonicTime.millisecondsExcludingSuspend`.
    package var deadline: Int?
    /// The plan that was executed most recently.
    package private(set) var plan: ChangePlan?
    /// Messages to print on standard error, in addition to those in `plan.notes`.
    package private(set) var remarks: [String] = []
    private let directories: MeshDirectories
    private let source: (any ProjectFileProvider)?
    private var archives: [String: [UInt8]] = [:]
    private var scopes: [DeploymentOrderScope: DomainHosts] = [:]
    /// The PIDs that each workload had running on this host before the executor submitted the plan's first deployment order.
    private var processes: [WorkloadName: Set<Int32>]?

    package init(_ directories: MeshDirectories, source: (any ProjectFileProvider)? = nil) {
        self.directories = directories
        self.source = source
    }

    /// Plans a command without running it.
    package mutating func makePlan(for intent: PlannerRequest) throws -> ChangePlan {
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + PlanExecutor.statusMilliseconds
        var gatherer = try PlannerFactGatherer(directories, source: source)
        var facts: PlannerInputFacts = try gatherer.gatherPlannerInput(for: intent)
        while true {
            switch OperationPlanner().plan(intent, facts) {
            case .operations(let found):
                archives.merge(gatherer.archives) { $1 }
                return found
            case .needs(let questions):
                for question in questions {
                    facts.answers[question] = try gatherer.answerPlannerQuestion(question)
                }
            case .refusal(let refusal):
                guard refusal.mayBeTransient, MonotonicTime.millisecondsExcludingSuspend() < deadline else {
                    throw refusal.commandError(directories.paths)
                }
                usleep(UInt32(RunnerClient.clockRecheck) * 1_000)
                let answers: [PlannerQuery: PlannerQueryResult] = facts.answers
                facts = try gatherer.gatherPlannerInput(for: intent)
                facts.answers = answers
            }
        }
    }

    package mutating func planAndExecute(_ first: PlannerRequest) throws {
        var (intent, conflicts, preparations): (PlannerRequest, Int, Int) = (first, 0, 0)
        let earlier: WorkloadOutcomes = outcomes
        if case .run = intent {} else { try RunnerClient.replaceRunnerIfOutdated(directories) }
        while true {
            let found: ChangePlan = try makePlan(for: intent)
            (plan, outcomes, remarks, processes) = (found, earlier, [], nil)
            if found.needsImageServer(for: intent),
                let domain = DomainHosts.connectIfRunning(directories.paths)
            {
                ImageServerWorkload.startServer(domain.runner)
            }
            switch try run(found.operations) {
            case .done: return
            case .needsNewPlan:
                preparations += 1
                guard preparations <= PlanExecutor.preparationsMaximum else {
                    throw CommandError("cannot prepare this host for the deployment", fix: "see mesh check")
                }
            case .outdated(let names):
                let subject: String = names.prefix(5).map(\.description).joined(separator: ", ")
                conflicts += 1
                guard found.mayRepeat, conflicts <= PlanExecutor.conflictsMaximum else {
                    throw CommandError(
                        "another command just changed one of \(subject), so this change was not applied",
                        fix: "check mesh history, and rerun the command if it is still needed")
                }
                UserNotices.send(
                    "mesh: another command has just changed \(subject); checking again what this command must change\n"
                )
            }
            intent = try source?.commandIntent() ?? intent
        }
    }

    /// Returns the command's output, which reports the results of the operations. The lines in `plan.notes` and `remarks` are
    /// added as warnings.
    package func output(json: Bool) -> CommandOutput {
        var answer: CommandOutput = outcomes.output(json: json)
        answer.warning += ((plan?.notes ?? []) + remarks).map { Table.sanitized($0) + "\n" }.joined()
        return answer
    }

    // MARK: Operations

    private mutating func run(_ operations: [PlannedOperation]) throws -> StepResult {
        for operation in operations {
            let progress: StepResult = try run(operation)
            guard case .done = progress else { return progress }
        }
        return .done
    }

    private mutating func run(_ operation: PlannedOperation) throws -> StepResult {
        var paths: MeshPaths { directories.paths }
        switch operation {
        case .planAgain: return .needsNewPlan
        case .joinDomain:
            let domain = try DomainHosts(try RunnerClient.connectOrStart(directories), begins: true)
            // Ignore a timeout here, because the next plan reports an unreachable domain if it needs the domain.
            try? domain?.waitForFirstHostStatuses()
        case .project(let step): try source?.performProjectOperation(step, outcomes: &outcomes)
        case .makeDirectory(let path): try BindMountSourceDirectory.createDirectory(path, paths)
        case .storeKey(let key, let volumes, let notice):
            try BackupKey(text: key).save(for: volumes, paths)
            if let notice { UserNotices.send("mesh: \(notice)\n") }
        case .storeDirectory(_, let digest):
            try ProjectFileArchiveStore(paths).store(archives[digest] ?? [], as: digest)
        case .deliverEdits(let bind): try BindMountEditSender(bind, paths).deliverEditsToHomeHost()
        case .offerFiles(let archives, let isForManagers):
            pushProjectArchives(archives, toOneManagerOnly: isForManagers)
        case .place(let orders, let scope):
            guard try submitDeploymentOrders(orders, in: scope) else { return .outdated(orders.map(\.name)) }
        case .placeHost(let name, let duty, let labels, let scope):
            try cachedDomainHosts(for: scope).changeHostSettings(name) {
                ($0.duty, $0.labels) = (duty, labels)
            }
        case .restartInstance(let slot):
            try InstanceRestart.restartAndWait(
                slot, runner: try cachedDomainHosts(for: .host).runner, outcomes: &outcomes)
        case .acceptVolumes(let name, let scope, let notice):
            let hosts: DomainHosts = try cachedDomainHosts(for: scope)
            if let group = try hosts.volumeGroup(of: name) {
                try VolumeRecovery.unblockVolumesWithCurrentData(of: group, hosts)
            }
            UserNotices.send(Table.sanitized(notice) + "\n")
        case .awaitState(let state): try wait(for: state)
        case .awaitEnd(let names, let scope):
            try cachedDomainHosts(for: scope).waitUntilInstancesExit(names)
            try GatewayPortWaiter(hosts: try cachedDomainHosts(for: scope)).waitUntilPortsClosed(names)
        case .confirmEnd(let name, let scope, let report, let isRemark):
            try reportStopOutcome(of: name, in: scope, report: report, asRemark: isRemark)
        case .endRuns(let runs, let timeout):
            try OneOffRunList.stopOnTheirHosts(runs, timeout: timeout, paths: paths)
        case .awaitNeed(let need, let scope): try waitForDependency(need, in: scope)
        case .discardData(let data, nil): remarks += try data.removeOrSetAsideLocalData(directories)
        case .discardData(let data, let host?):
            remarks += try cachedDomainHosts(for: .domain).requestDataDiscard(data, onHost: host)
        case .awaitDiscard(let volumes): try cachedDomainHosts(for: .domain).waitUntilNoHostReports(volumes)
        case .sweepArchives(let specs):
            ProjectFileArchiveStore(paths).removeUnreferencedArchives(skippingGracePeriodFor: specs)
        case .removeFiles(let specs):
            SecretAndConfigChangeTracker.removeUnusedSecrets(of: specs, in: paths)
            ProjectFileArchiveStore(paths).removeUnreferencedArchives(skippingGracePeriodFor: specs)
            RegistryCredentialStore(paths).removeUnusedEntries(after: specs)
        case .report(let name, let text): outcomes.add(name, text)
        case .fail(let name, let text, let fix): outcomes.addFailure(name, text, fix: fix)
        case .remark(let line): remarks.append(line)
        case .unlessFailed(let names, let subject, let inner):
            guard let failed = (names ?? outcomes.failed.sorted()).first(where: outcomes.failed.contains)
            else {
                return try run(inner)
            }
            if let subject {
                outcomes.addFailure(
                    subject, "was not changed because the change to \(failed) failed",
                    fix: "fix that failure and apply again")
            }
        }
        return .done
    }

    private mutating func reportStopOutcome(
        of name: WorkloadName, in scope: DeploymentOrderScope, report: OutcomeText, asRemark isRemark: Bool
    ) throws {
        if scope == .domain,
            let host = try cachedDomainHosts(for: scope).unresponsiveHosts(running: name).first
        {
            outcomes.addFailure(
                name,
                "may still run on \(host), which doesn't answer; it ends once that host is reachable",
                fix: "if that host is off, declare it off: mesh hosts drain \(host) --off")
        } else if isRemark {
            remarks.append("\(name): \(report.text)")
        } else {
            outcomes.add(name, report)
        }
    }

    private mutating func waitForDependency(_ need: StartDependency, in scope: DeploymentOrderScope) throws {
        guard let reason = try cachedDomainHosts(for: scope).waitForDependency(need) else { return }
        outcomes.addFailure(
            need.workload, "is a dependency, and waiting \(reason) cannot succeed",
            fix: "see mesh logs \(need.workload)")
    }

    /// Returns the object that queries and deploys to the hosts in `scope`, which is this host or the whole domain. The first
    /// call for a scope creates the object, and starts the runner process if necessary.
    private mutating func cachedDomainHosts(for scope: DeploymentOrderScope) throws -> DomainHosts {
        if let hosts = scopes[scope] { return hosts }
        let runner: RunnerClient = try scopes.values.first?.runner ?? RunnerClient.connectOrStart(directories)
        guard let hosts = scope == .host ? DomainHosts(own: runner) : try DomainHosts(runner) else {
            throw CommandError(
                "cannot continue: this host left its domain during the command", fix: "see mesh hosts")
        }
        scopes[scope] = hosts
        return hosts
    }

    private func pushProjectArchives(
        _ archives: [String: [WorkloadName]], toOneManagerOnly isForManagers: Bool
    ) {
        for failure in ProjectArchiveTransfer(directories.paths).pushArchivesToAuthorizedHosts(
            archives, toOneManagerOnly: isForManagers)
        {
            let warning: String =
                isForManagers
                ? "the applied files haven't reached \(failure); that host will fetch them later"
                : "the project's files haven't reached \(failure)"
            UserNotices.send(Table.sanitized("warning: \(warning)") + "\n")
        }
    }

    private mutating func submitDeploymentOrders(
        _ orders: [PlannedDeploymentOrder], in scope: DeploymentOrderScope
    ) throws
        -> Bool
    {
        let hosts: DomainHosts = try cachedDomainHosts(for: scope)
        processes = try processes ?? hosts.runner.runningProcessIDsByWorkload()
        let entries: [DomainHosts.OrderBatchEntry] = try orders.map { order in
            var entry = DomainHosts.OrderBatchEntry(order.subject, expecting: order.expected)
            (entry.stopTimeout, entry.isUnstarted) = (order.stopTimeout, order.isUnstarted)
            entry.restartsInPlace = order.restartsInPlace
            switch order.former {
            case .replaced: break
            case .fallback(let subject): entry.fallback = subject
            case .unchanged:
                if case .order(let bytes) = try hosts.sendToRunner(.formerOrder(order.name)) {
                    entry.former = bytes
                }
            case .earlier(let subject, let time):
                entry.former = hosts.key?.signedDeploymentOrder(for: subject, issuedJustAfter: time)
            }
            return entry
        }
        return try hosts.submitBatch(entries)
    }

    private mutating func wait(for state: WorkloadStartWait) throws {
        let hosts: DomainHosts = try cachedDomainHosts(for: state.scope)
        processes = try processes ?? hosts.runner.runningProcessIDsByWorkload()
        let wait = WorkloadStateWaiter(
            state, hosts, formerProcesses: processes?[state.name] ?? [], deadline: deadline)
        var outcome: DomainHosts.DeploymentOutcome = try wait.waitForOutcome()
        var refused: Set<String> = []
        while case .failed = outcome, !state.movable.isEmpty,
            let home = try hosts.fetchDeploymentOrderFromRunner(.order(state.name))?.spec?.placement.home,
            refused.insert(home).inserted
        {
            let move: ChangePlan = try makePlan(
                for: .rehome(state.name, movable: state.movable, refused: refused))
            guard !move.operations.isEmpty, case .done = try run(move.operations) else { break }
            outcome = try wait.waitForOutcome()
        }
        if case .failed = outcome, state.acceptsOnlyInstance,
            case let reset = try makePlan(for: .reset(state)),
            !reset.operations.isEmpty, case .done = try run(reset.operations)
        {
            outcome = try wait.waitForOutcome()
        }
        try wait.recordOutcome(outcome, &outcomes)
    }
}

extension PlanRefusal {
    func commandError(_ paths: MeshPaths) -> CommandError {
        switch self {
        case .invalid(let what, let fix, let exitCode): CommandError(what, fix: fix, exitCode: exitCode)
        case .noHome(let reason, let spec): reason.commandError(for: spec)
        case .blockedEdits(let edits, let bind, let mount):
            BlockedBindMountEditAdvice(bind, mount, here: ImageServerWorkload.localHostName(paths) ?? "")
                .blockedEditsError(
                    for: edits)
        case .alertsNeedManager:
            CommandError(
                "alerts apply to the whole domain, and this host is not a manager; nothing was changed",
                fix: OperatorRoleDiagnostics.adviceForMissingSigningKey(
                    paths, keyCommand: "mesh trust operator-key"))
        case .noOperatorKey(let subject):
            CommandError(
                "this host has no operator key for \(subject); nothing was changed",
                fix: OperatorRoleDiagnostics.adviceForMissingSigningKey(
                    paths, keyCommand: "mesh trust operator-key"))
        }
    }
}

extension ChangePlan {
    /// Returns whether other hosts may have to fetch images from this host.
    fileprivate func needsImageServer(for intent: PlannerRequest) -> Bool {
        if case .apply = intent { return true }
        guard case .project(.runOnce(let run))? = operations.last else { return false }
        return run.host != nil
    }
}
