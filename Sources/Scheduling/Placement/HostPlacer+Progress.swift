// A workload's rollout progress and what blocks it, for `mesh apply` and `mesh ps`.

import Identity
import Orders
import Primitives
import Workloads

/// Why an instance hasn't been started or updated yet.
package enum WaitReason: Hashable, Sendable {
    /// The state of a dependency.
    package enum DependencyState: Hashable, Sendable {
        /// No deployment exists for the workload that is depended on.
        case unknown
        case stopped
        /// The dependency in turn depends on the waiting workload.
        case circular
        case waits(isStuck: Bool)
        /// No live host runs the dependency or can accept it.
        case lost
        /// The instance that is being waited for; nil until an instance of the dependency's newest version is assigned to a host.
        case instance(PlacedInstance?, isStuck: Bool)
    }

    case need(StartDependency, DependencyState)
    /// The rollout waits until this instance of the new version has proved stable; see `InstanceAssignment.hasProvedStable`.
    case trial(PlacedInstance, hasFailed: Bool)
    case budget(BudgetBlockedDisruption)

    /// Whether the wait appears to need intervention.
    package var isStuck: Bool {
        switch self {
        case .need(_, .waits(let isStuck)), .need(_, .instance(_, let isStuck)), .trial(_, let isStuck):
            isStuck
        case .need: true
        case .budget: false
        }
    }
}

package struct RolloutProgress: Sendable {
    package enum State: Hashable, Sendable {
        case done
        case underWay
        /// An instance of the newest version has exited or is unhealthy.
        case failed(PlacedInstance)
        /// No host accepts the remaining instances, or hosts report that they can't run the newest version.
        /// `placementReports(for:)` returns the reasons.
        case refused
    }

    package var state = State.underWay
    package var wanted = 0
    /// Instances of the newest version that are running or have completed.
    package var running: [PlacedInstance] = []
    /// Instances that still serve a previous version.
    package var former: [PlacedInstance] = []
    package var waitReason: WaitReason?
}

extension HostPlacer {
    /// Returns the progress of a workload's rollout. If `scope` is the domain, an instance counts as running once it is ready,
    /// and an instance that exits is retried on other hosts. If `scope` is one host, an instance counts once it runs, and its
    /// first exit is a failure.
    ///
    /// - Parameters:
    ///   - isChange: whether at least one instance must have proved stable.
    ///   - awaitsHealth: whether an instance must also be ready if `scope` is one host.
    package func rolloutProgress(
        of name: WorkloadName, in scope: DeploymentOrderScope, requiresStableInstance isChange: Bool = false,
        requiresReadiness awaitsHealth: Bool = false
    ) -> RolloutProgress {
        var progress = RolloutProgress()
        guard let spec = specs[name] else { return progress }
        let all = instancesNotNeedingRelocation(of: spec)
        let newest = all.filter { $0.claim.version == spec.version }
        progress.wanted = spec.isForEachHost ? max(1, all.count) : Int(spec.count)
        progress.running = newest.filter { instance in
            instance.claim.flags.contains(.settled)
                && (scope == .host && !awaitsHealth || instance.claim.isServing)
        }
        progress.former = all.filter { $0.claim.version != spec.version && $0.claim.standing != .starting }
        if Set(progress.running.map(\.slot)).count >= Int(spec.count),
            progress.running.count >= progress.wanted,
            !isChange || progress.running.isEmpty || hasStableInstanceOfNewestVersion(of: name)
        {
            progress.state = .done
            return progress
        }
        progress.waitReason = waitReason(of: name, in: scope)
        if let failed = newest.first(where: { hasFailed($0, in: scope) }) {
            progress.state = .failed(failed)
        } else if isRolloutBlockedByHostRefusals(of: name, areAllSlotsAssigned: all.count >= progress.wanted)
        {
            progress.state = .refused
        }
        return progress
    }

    package func instancesOfNewestVersion(of name: WorkloadName) -> [PlacedInstance] {
        guard let spec = specs[name] else { return [] }
        return instancesNotNeedingRelocation(of: spec).filter { $0.claim.version == spec.version }
    }

    /// Returns the instances on live hosts that the deployment order no longer wants and that haven't exited: those of an earlier
    /// version, those beyond the count, and those on a host that is no longer eligible.
    package func retiringInstances(of name: WorkloadName) -> [PlacedInstance] {
        // Skip mesh's own workloads. For the same deployment, hosts of different releases run different internal workloads to
        // open the published ports.
        guard specs[name] != nil, !IdentityPattern.meshOwn.matches(name) else { return [] }
        let wanted: Set<PlacedInstance> = Set(instancesOfNewestVersion(of: name))
        return livingHosts.flatMap { host -> [PlacedInstance] in
            host.assignments.filter { $0.key.workload == name && !$0.value.hasFinishedRun }.map {
                PlacedInstance(slot: $0.key, host: host.host, claim: $0.value)
            }
        }.filter { !wanted.contains($0) }
    }

    /// Returns whether any instance of the workload's newest version has proved stable.
    package func hasStableInstanceOfNewestVersion(of name: WorkloadName) -> Bool {
        guard let spec = specs[name] else { return false }
        return instances(of: spec).contains { $0.claim.version == spec.version && $0.claim.hasProvedStable }
    }

    /// Returns whether the workload stays up: false if it has just failed, and nil if it started too recently to tell. Returns
    /// true in all other cases, including when no instance is starting or the workload is waiting.
    package func isRunningStablyIfKnown(_ name: WorkloadName, in scope: DeploymentOrderScope) -> Bool? {
        let progress: RolloutProgress = rolloutProgress(of: name, in: scope)
        guard let spec = specs[name], !hasStableInstanceOfNewestVersion(of: name), progress.former.isEmpty,
            progress.waitReason == nil
        else { return true }
        let answers: [HostPlacementDiagnosis] = placementReports(for: name)
        if instances(of: spec).contains(where: { !$0.claim.flags.isDisjoint(with: [.ended, .unhealthy]) })
            || answers.contains(where: { ($0.refusal?.kind ?? .obstacle) != .obstacle })
        {
            return false
        }
        return progress.running.isEmpty && !answers.contains(where: \.isStarting) ? true : nil
    }

    /// Returns what blocks the workload's start or update, if anything.
    package func waitReason(of name: WorkloadName, in scope: DeploymentOrderScope) -> WaitReason? {
        guard let spec = specs[name], spec.shouldRun else { return nil }
        if let need = dependencyWaitReason(of: spec, in: scope, dependents: []) { return need }
        let all = instances(of: spec)
        let former = all.filter { $0.claim.version != spec.version }
        guard !former.isEmpty else { return nil }
        if let tried = all.first(where: { $0.claim.version == spec.version && !$0.claim.hasProvedStable }) {
            return .trial(tried, hasFailed: hasFailed(tried, in: scope))
        }
        return former.lazy.compactMap { budgetBlockedDisruption(of: $0.slot, onHost: $0.host) }.first.map {
            .budget($0)
        }
    }

    /// Returns the workload's numbered instances (slots) that aren't assigned to any host.
    package func unassignedSlots(of name: WorkloadName) -> [Slot] {
        guard let spec = specs[name] else { return [] }
        return (0..<(spec.isForEachHost ? 1 : spec.count)).map { Slot(name, $0) }.filter { slot in
            hostStatus.assignments[slot] == nil && assignedHosts(of: slot).isEmpty
        }
    }

    /// Returns the workload's instances, except those that must move to another host.
    private func instancesNotNeedingRelocation(of spec: SchedulingSpec) -> [PlacedInstance] {
        guard spec.shouldRun else { return [] }
        let hasOpenHost = livingHosts.contains { $0.duty == .open }
        let hosts = livingHosts.filter { host in
            (host.duty != .drained || !hasOpenHost || spec.isHomeHostWithVolumes(host))
                && spec.placement.conditions.allSatisfy(host.meetsPlacementConstraint)
        }.map(\.host)
        return instances(of: spec).filter {
            hosts.contains($0.host) || $0.claim.hasFinishedRun || $0.claim.flags.contains(.once)
        }
    }

    private func hasFailed(_ instance: PlacedInstance, in scope: DeploymentOrderScope) -> Bool {
        instance.claim.flags.contains(.unhealthy) || scope == .host && instance.claim.flags.contains(.ended)
    }

    func isRolloutBlockedByHostRefusals(of name: WorkloadName, areAllSlotsAssigned isClaimed: Bool) -> Bool {
        let answers = placementReports(for: name)
        let isTried = answers.contains(where: \.isStarting)
        func anyHostReportsRefusal(_ kind: HostStatus.WorkloadRefusal.RefusalCause) -> Bool {
            answers.contains { $0.refusal?.kind == kind }
        }
        // An instance keeps running the previous version if its host can't run the new version.
        let stale =
            specs[name].map { spec in instances(of: spec).filter { $0.claim.version != spec.version } } ?? []
        let isUnprepared = answers.contains { answer in
            answer.refusal?.kind == .obstacle
                && stale.contains { $0.host == answer.host && $0.claim.standing != .leaving }
        }
        if isClaimed {
            return anyHostReportsRefusal(.failing)
                || !isTried && (anyHostReportsRefusal(.failed) || isUnprepared)
        }
        return !isTried && !answers.contains(where: \.isCandidate)
    }

    /// Returns the unmet dependency that blocks `spec`, if any. `before` holds the workloads that wait for `spec`, and is used to
    /// detect cycles.
    private func dependencyWaitReason(
        of spec: SchedulingSpec, in scope: DeploymentOrderScope, dependents before: Set<WorkloadName>
    )
        -> WaitReason?
    {
        guard !spec.needs.isEmpty else { return nil }
        let all = instances(of: spec)
        let need: StartDependency?
        if all.count < max(1, Int(spec.count)) {
            need = spec.needs.first { !isDependencyMetForFirstStart($0) }
        } else if all.contains(where: { $0.claim.version != spec.version }) {
            need = blockingDependency(of: spec, newestVersionOnly: true)
        } else {
            need = all.allSatisfy { $0.claim.flags.contains(.started) } ? nil : blockingDependency(of: spec)
        }
        return need.map {
            .need($0, dependencyState(of: $0, in: scope, waitingWorkloads: before.union([spec.workload])))
        }
    }

    package func dependencyState(
        of need: StartDependency, in scope: DeploymentOrderScope,
        waitingWorkloads before: Set<WorkloadName> = []
    )
        -> WaitReason.DependencyState
    {
        guard let needed = specs[need.workload], !needed.isRemoved else { return .unknown }
        guard !before.contains(need.workload) else { return .circular }
        guard needed.shouldRun else { return .stopped }
        if let other = dependencyWaitReason(of: needed, in: scope, dependents: before) {
            return .waits(isStuck: other.isStuck)
        }
        if isWorkloadUnplaceable(need.workload) { return .lost }
        guard let instance = instances(of: needed).first(where: { $0.claim.version == needed.version }) else {
            return .instance(nil, isStuck: false)
        }
        let isOver =
            instance.claim.standing == .completed
            || isRolloutBlockedByHostRefusals(of: need.workload, areAllSlotsAssigned: true)
        // A failing health check is irrelevant for a dependency that only has to complete.
        let isFailing =
            hasFailed(instance, in: scope)
            && (need.condition == .healthy || instance.claim.flags.contains(.ended))
        return .instance(instance, isStuck: isOver || isFailing)
    }
}
