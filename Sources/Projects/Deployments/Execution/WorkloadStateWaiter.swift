// Waits until a workload runs as its deployment order specifies, and reports the result.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Planning
import Primitives
import Workloads

struct WorkloadStateWaiter {
    private let state: WorkloadStartWait
    private let hosts: DomainHosts
    /// The ids of the workload's processes that were running on this host before the command.
    private let formerProcesses: Set<Int32>
    private let deadline: Int?
    private var name: WorkloadName { state.name }

    init(_ state: WorkloadStartWait, _ hosts: DomainHosts, formerProcesses: Set<Int32>, deadline: Int?) {
        self.deadline = deadline
        self.state = state
        self.hosts = hosts
        self.formerProcesses = formerProcesses
    }

    func waitForOutcome() throws(CommandError) -> DomainHosts.DeploymentOutcome {
        let outcome: DomainHosts.DeploymentOutcome = try hosts.waitUntilPlaced(
            name, version: state.version, isChange: state.isChange, awaitsHealth: state.awaitsHealth,
            awaitsOnlyLaunch: state.exitRule == .ignored, deadline: deadline)
        guard state.exitRule == .fails, case .runs(let instances) = outcome,
            instances.contains(where: \.claim.hasFinishedRun)
        else { return outcome }
        return .failed(
            "has exited, but --wait requires it to be running",
            fix: "make a service depend on its completion, or omit --wait")
    }

    func recordOutcome(_ outcome: DomainHosts.DeploymentOutcome, _ outcomes: inout WorkloadOutcomes) throws {
        switch state.reason {
        case .linked: return
        case .restarted:
            outcomes.addDeploymentOutcome(of: name, try outcomeAfterExitAndPortChecks(outcome), hosts: hosts)
        case .rolledBack:
            outcomes.addDeploymentOutcome(
                of: name, try outcomeAfterExitAndPortChecks(outcome), hosts: hosts,
                after: OutcomeText("rolled back", json: "is as before"))
        case .applied(let change, let isSame):
            try recordApplyOutcome(outcome, change, isSame: isSame, &outcomes)
        }
    }

    private func outcomeAfterExitAndPortChecks(_ outcome: DomainHosts.DeploymentOutcome) throws
        -> DomainHosts.DeploymentOutcome
    {
        guard case .runs(let instances) = outcome else { return outcome }
        // Check separately whether an instance has exited with a failure, because a workload with a schedule is reported as ready
        // even if the requested run has failed.
        if state.exitRule != .ignored, let ended = instances.first(where: { $0.claim.flags.contains(.ended) })
        {
            return .failed(
                try hosts.instanceFailureText(of: ended), fix: "see mesh ps and the workload's output")
        }
        guard let spec = try hosts.fetchDeploymentOrderFromRunner(.order(name))?.spec else { return outcome }
        return try GatewayPortWaiter(hosts: hosts).waitForPublishedPortsToOpen(of: spec) ?? outcome
    }

    private func recordApplyOutcome(
        _ outcome: DomainHosts.DeploymentOutcome, _ change: SpecChange, isSame: Bool,
        _ outcomes: inout WorkloadOutcomes
    ) throws {
        guard let order = try hosts.fetchDeploymentOrderFromRunner(.order(name)), let spec = order.spec else {
            return outcomes.addDeploymentOutcome(of: name, outcome, hosts: hosts)
        }
        guard case .runs(let instances) = outcome else {
            let waits: WaitingWorkload? =
                spec.placement.home.isEmpty ? nil : try WaitingWorkload.all(hosts, of: name).first
            guard let waits, !waits.advice.isEmpty else {
                return outcomes.addDeploymentOutcome(of: name, outcome, hosts: hosts)
            }
            return outcomes.addFailure(
                name, "waits: \(waits.reason)", fix: waits.advice.joined(separator: "; "))
        }
        // The new version works, so hosts no longer need to fall back to the previous one. Tell them by issuing the deployment
        // order again without the fallback. Skip this for a completed job that was deployed to this host only, because a new
        // order would run the job again.
        let isOver: Bool = state.scope == .host && instances.contains { $0.claim.standing == .completed }
        if state.endsFallback, !isOver, order.version == state.version {
            _ = try hosts.submitBatch([DomainHosts.OrderBatchEntry(order.subject, expecting: order.subject)])
        }
        if let failure = try GatewayPortWaiter(hosts: hosts).waitForPublishedPortsToOpen(of: spec) {
            return outcomes.addDeploymentOutcome(of: name, failure, hosts: hosts)
        }
        guard state.scope == .host else {
            let applied: OutcomeText? =
                switch change {
                case .new: nil
                case .none where isSame: state.hasOtherFiles ? nil : "nothing changed"
                case .live(let keys): OutcomeText.updatedWithoutRestart(keys: keys)
                case .none, .kept, .restart: OutcomeText("updated", json: "was changed")
                }
            return outcomes.addDeploymentOutcome(of: name, outcome, hosts: hosts, after: applied)
        }
        if let next = try ScheduleValidation.nextScheduledRunText(for: spec, runner: hosts.runner) {
            return outcomes.add(name, next, on: instances.hosts)
        }
        let keepsRunning: Bool =
            try !formerProcesses.isEmpty
            && !formerProcesses.isDisjoint(with: hosts.runner.runningProcessIDsByWorkload()[name] ?? [])
        switch change {
        case .none where keepsRunning:
            outcomes.add(
                name, state.hasOtherFiles ? .running : .running.followed(by: "nothing changed"),
                on: instances.hosts)
        case .live(let keys) where keepsRunning, .kept(let keys) where keepsRunning:
            outcomes.add(name, .updatedWithoutRestart(keys: keys), on: instances.hosts)
        default:
            let isFresh: Bool = !formerProcesses.isEmpty && !instances.isEmpty
            outcomes.addDeploymentOutcome(
                of: name, outcome, hosts: hosts,
                after: isFresh ? OutcomeText("restarted", json: "was restarted") : nil)
        }
    }
}

extension RunnerClient {
    /// Returns the process ids of the instances running on this host, by workload.
    func runningProcessIDsByWorkload() throws(CommandError) -> [WorkloadName: Set<Int32>] {
        var processes: [WorkloadName: Set<Int32>] = [:]
        for instance in try listInstances() where instance.state == .running {
            processes[instance.workload, default: []].insert(instance.process)
        }
        return processes
    }
}
