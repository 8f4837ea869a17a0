// Waits until the hosts have carried out a requested deployment, or until it is clear that they won't.

import AgentLogic
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

extension DomainHosts {
    package enum DeploymentOutcome {
        case runs([PlacedInstance])
        case failed(String, fix: String)
    }

    /// How long a command waits before it prints the reason for waiting.
    static let silentMilliseconds = 2_000
    /// How long the other hosts get to react to a requested deployment before their answers are evaluated.
    private static let answerMilliseconds = 1_500
    /// How long the host that stores a volume gets to examine the volume again and report the result.
    private static let examinationMilliseconds = 5_000
    /// How long a host may be silent before a command gives up on its workloads. A busy host can miss several heartbeats, and
    /// then still carry out the order.
    private static let toleratedSilenceSeconds: UInt64 = 15

    /// Waits until the instances of a deployment are running, and the instances that they replace have exited.
    ///
    /// - Parameters:
    ///   - version: the version of the deployment order that was sent; nil for the current deployment order.
    ///   - isChange: whether one instance must show that the new version works.
    ///   - awaitsOnlyLaunch: whether it is enough that each program was executed, even if the program has failed since.
    ///   - deadline: a time on the clock of `MonotonicTime.millisecondsExcludingSuspend`.
    package func waitUntilPlaced(
        _ name: WorkloadName, version: UInt64? = nil, isChange: Bool = false, awaitsHealth: Bool = false,
        awaitsOnlyLaunch: Bool = false, deadline: Int? = nil
    ) throws(CommandError) -> DeploymentOutcome {
        let begin = MonotonicTime.millisecondsExcludingSuspend()
        var version = version
        var isTold = false
        var retirement: ReplacedInstanceExitWaiter?
        return try runner.wait(recheckMilliseconds: RunnerClient.clockRecheck) {
            () throws(CommandError) -> DeploymentOutcome? in
            let view = try schedulerSnapshot()
            version = version ?? view.specs[name]?.version
            guard view.specs[name]?.version == version else {
                return try outcomeOfSupersededDeployment(of: name, version: version)
            }
            let progress = view.rolloutProgress(
                of: name, in: scope, requiresStableInstance: isChange, requiresReadiness: awaitsHealth)
            if progress.state == .done {
                return try rolloutOutcomeAfterOldInstancesExit(
                    of: name, running: progress.running, placer: view, wait: &retirement, deadline: deadline)
            }
            if awaitsOnlyLaunch, let found = try launchedInstances(name, view), found.count >= progress.wanted
            {
                // Don't wait for the replaced instances to exit. They run until the new instances are healthy, and this command
                // doesn't wait for health.
                guard found.allSatisfy({ $0.claim.standing == .ready }) else { return .runs(found) }
                return try rolloutOutcomeAfterOldInstancesExit(
                    of: name, running: found, placer: view, wait: &retirement, deadline: deadline)
            }
            if let deadline, MonotonicTime.millisecondsExcludingSuspend() >= deadline {
                return .failed(
                    "was not ready within --wait-timeout", fix: "see mesh ps, and mesh logs \(name)")
            }
            let waitReason = try progress.waitReason.map { (waitReason) throws(CommandError) in
                try lookUpUnknownDependency(in: waitReason)
            }
            let duration = MonotonicTime.millisecondsExcludingSuspend() - begin
            if scope == .host || duration > DomainHosts.answerMilliseconds,
                let failure = try deploymentFailure(
                    of: name, progress, waitReason, view,
                    hasSettled: duration > DomainHosts.examinationMilliseconds),
                try !dependsOnBrieflySilentHost(name, home: view.specs[name]?.placement.home)
            {
                return failure
            }
            if isChange, duration > Limits.trialDuration.milliseconds,
                !view.hasStableInstanceOfNewestVersion(of: name)
            {
                return .failed(
                    "was not ready within 10 min of the update",
                    fix: "see mesh ps, or mesh rollback \(name)")
            }
            if duration > Limits.trialDuration.milliseconds, waitReason == nil, scope == .host,
                !view.instancesOfNewestVersion(of: name).contains(where: { $0.claim.flags.contains(.started) }
                )
            {
                return .failed("has not started within 10 min", fix: "see mesh ps, and mesh logs \(name)")
            }
            if duration > DomainHosts.silentMilliseconds, !isTold, waitReason != nil || scope == .domain {
                isTold = true
                try announceWait(for: name, because: waitReason)
            }
            return nil
        }
    }

    private func announceWait(for name: WorkloadName, because waitReason: WaitReason?) throws(CommandError) {
        let says = try waitReason.map { (waitReason) throws(CommandError) in
            "is waiting " + (try waitDescription(for: waitReason, isProgress: true))
        }
        UserNotices.send("mesh: \(name) \(Table.sanitized(says ?? "is starting"))\n")
        for note in SyncReport.notesOnGroupsNotInSync(of: name, self) {
            UserNotices.send(Table.sanitized("mesh: \(note)") + "\n")
        }
    }

    /// Returns the instances of the workload's newest version, provided that each of them has got as far as executing its
    /// program. Returns nil otherwise.
    private func launchedInstances(_ name: WorkloadName, _ view: HostPlacer) throws(CommandError)
        -> [PlacedInstance]?
    {
        let found: [PlacedInstance] = view.instancesOfNewestVersion(of: name)
        for instance in found where instance.claim.flags.isDisjoint(with: [.settled, .failed]) {
            guard instance.claim.flags.contains(.ended) else { return nil }
            let others: [InstanceStatus]? = try allHosts().first { $0.hostStatus.host == instance.host }?
                .hostStatus.details.instances
            let rows: [ManagedWorkload] =
                instance.host == view.hostStatus.host
                ? try runner.listInstances()
                : (others ?? []).map { $0.makeManagedWorkloadRow(at: WallTime.current()) }
            // A launcher that can't execute its program exits with 125 to 127.
            guard let code = rows.first(where: { $0.slot == instance.slot })?.exitCode,
                !(125...127).contains(code)
            else { return nil }
        }
        return found
    }

    /// Waits until a dependency is satisfied.
    ///
    /// - Returns: the reason if it won't be, otherwise nil.
    package func waitForDependency(_ need: StartDependency) throws(CommandError) -> String? {
        let begin: Int = MonotonicTime.millisecondsExcludingSuspend()
        var failure: String?
        try runner.wait(deadline: nil, recheckMilliseconds: RunnerClient.clockRecheck) {
            () throws(CommandError) in
            let view: HostPlacer = try schedulerSnapshot()
            guard !view.isDependencyMet(need, newestVersionOnly: true) else { return true }
            let reason: WaitReason = .need(need, view.dependencyState(of: need, in: scope))
            let hasFailed: Bool = view.instancesOfNewestVersion(of: need.workload).contains {
                $0.claim.flags.contains(.failed)
            }
            if reason.isStuck || hasFailed { failure = try waitDescription(for: reason) }
            if MonotonicTime.millisecondsExcludingSuspend() - begin > DomainHosts.examinationMilliseconds,
                let held = try dependencyBlockedOnHomeHost(startingFrom: need, placer: view)
            {
                failure = "\(need.waitingPhrase) (\(held.reason))"
            }
            return failure != nil
        }
        return failure
    }

    /// Returns a direct or transitive dependency that is blocked, if there is one. The host that stores such a dependency's
    /// volumes has accepted the dependency but doesn't start it. Without this check, the dependency would appear to be starting.
    private func dependencyBlockedOnHomeHost(startingFrom first: StartDependency, placer view: HostPlacer)
        throws(CommandError)
        -> WaitingWorkload?
    {
        var chain: [WorkloadName] = [first.workload]
        while case .need(let next, _)? = view.waitReason(of: chain[chain.count - 1], in: scope),
            !chain.contains(next.workload)
        {
            chain.append(next.workload)
        }
        return try WaitingWorkload.blockedOnTheirHomeHost(self).first { chain.contains($0.workload) }
    }

    /// Returns a failure that explains why the deployment order for `version` is no longer current.
    private func outcomeOfSupersededDeployment(of name: WorkloadName, version: UInt64?) throws(CommandError)
        -> DeploymentOutcome
    {
        var found: (host: String, setback: DeploymentProblemReport)?
        // Wait briefly for a host to report why the deployment was replaced. That report may arrive just after the replacing
        // deployment.
        try runner.wait(
            deadline: MonotonicTime.millisecondsExcludingSuspend() + (scope == .host ? 10 : 1_000)
        ) {
            () throws(CommandError) in
            found = try schedulerSnapshot().setbacks.first { _, setback in
                setback.workload == name && setback.version == version && setback.wasOrderReplaced
            }
            return found != nil
        }
        guard let (host, setback) = found else {
            return .failed(
                "was changed or removed by another command in the meantime",
                fix: "see mesh ps, and apply it again")
        }
        let what = setback.textAfterWorkloadName(reportingHost: scope == .host ? nil : host)
        if case .overridden = setback.cause {
            return .failed(what, fix: "see mesh ps --wide, and apply it again")
        }
        if case .failed(let why, let fix) = try waitUntilPlaced(name) {
            return .failed("\(what), and \(why)", fix: fix)
        }
        let data =
            try deploymentOrder(of: name)?.spec?.volumes.isEmpty == false
            ? ", with its volumes as the new version left them" : ""
        return .failed(what + data, fix: "see mesh logs \(name), and mesh history \(name)")
    }

    /// Waits until no live host has an instance of these workloads.
    package func waitUntilInstancesExit(_ names: [WorkloadName]) throws(CommandError) {
        try runner.wait(deadline: nil) { () throws(CommandError) in
            try !allHosts().contains { host in
                host.isAlive && host.hostStatus.assignments.keys.contains { names.contains($0.workload) }
            }
        }
    }

    /// Returns the unresponsive hosts that were running the workload according to their last status.
    package func unresponsiveHosts(running name: WorkloadName) throws(CommandError) -> [String] {
        try allHosts().filter { !$0.isAlive && $0.hostStatus.hasActiveInstance(name) }.map(\.hostStatus.host)
            .sorted()
    }

    private func dependsOnBrieflySilentHost(_ name: WorkloadName, home: String?) throws(CommandError) -> Bool
    {
        try allHosts().contains { host in
            (host.silence ?? .max) < DomainHosts.toleratedSilenceSeconds
                && (host.hostStatus.host == home || host.hostStatus.hasActiveInstance(name))
        }
    }

    /// Returns a failure if the deployment can't succeed, or nil to keep waiting.
    ///
    /// - Parameter hasSettled: whether the host that stores the workload's volumes has had time to examine them since the
    ///   deployment order was sent.
    private func deploymentFailure(
        of name: WorkloadName, _ progress: RolloutProgress, _ waitReason: WaitReason?, _ view: HostPlacer,
        hasSettled: Bool
    ) throws(CommandError) -> DeploymentOutcome? {
        let fix = scope == .host ? "see mesh ps and the workload's output" : "see mesh why \(name)"
        let answers = view.placementReports(for: name)
        var reasons = answers.map { "\($0.host) \($0.wording)" }.joined(separator: "; ")
        switch progress.state {
        case .failed(let instance):
            let state = try instanceFailureText(of: instance)
            let rest =
                progress.former.isEmpty
                ? "" : "; \(progress.former.count) of \(progress.wanted) still run the previous version"
            guard scope == .domain else { return .failed(state + rest, fix: fix) }
            reasons = "\(instance.slot) on \(instance.host) \(state)"
        case .refused:
            guard scope == .domain else { break }
            if isAwaitingNewHostReport(answers) { return nil }
            reasons += hostsWithoutStatus(answers).map { "; \($0) has sent no status" }.joined()
        case .done, .underWay:
            if scope == .domain || hasSettled,
                let waiting = try WaitingWorkload.blockedOnTheirHomeHost(self).first(where: {
                    $0.workload == name
                }
                ),
                hasSettled || !waiting.isHeld
            {
                return .failed("waits: \(waiting.reason)", fix: waiting.advice.joined(separator: "; "))
            }
            if hasSettled, case .need(let need, _)? = waitReason,
                let held = try dependencyBlockedOnHomeHost(startingFrom: need, placer: view)
            {
                return .failed(
                    "waits for \(held.workload), which cannot start: \(held.reason)",
                    fix: held.advice.joined(separator: "; "))
            }
            // The runner may be unable to store the new version, for example on a full disk. The old instance then keeps running,
            // so check whether the runner has reported that it can't start the new version.
            if scope == .host, let refusal = answers.first?.refusal, refusal.kind == .obstacle {
                return .failed(
                    "cannot start: \(refusal.reason)", fix: "the runner retries by itself; see mesh ps")
            }
            guard let waitReason, waitReason.isStuck else { return nil }
            return .failed("waits \(try waitDescription(for: waitReason))", fix: fix)
        }
        let rest =
            progress.former.isEmpty
            ? "" : " the new version, and \(progress.former.count) the previous version"
        return .failed(
            "\(progress.running.count) of \(progress.wanted) instances run\(rest): \(reasons)", fix: fix)
    }

    /// Looks up an unknown dependency among the workloads deployed across the hosts, if the waiting workload is deployed on this
    /// host alone. Such a local workload may depend on one of those workloads.
    package func lookUpUnknownDependency(in waitReason: WaitReason) throws(CommandError) -> WaitReason {
        guard scope == .host, case .need(let need, .unknown) = waitReason,
            let domain = try? DomainHosts(runner)
        else {
            return waitReason
        }
        return .need(need, try domain.schedulerSnapshot().dependencyState(of: need, in: .domain))
    }
}

extension [PlacedInstance] {
    package var hosts: [String] { Set(map(\.host)).sorted() }
}
