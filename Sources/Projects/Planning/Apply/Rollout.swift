// Compares applied workloads with their current deployment orders, and plans the new orders and the waits for them to take effect.

import AgentLogic
import Applications
import Identity
import Orders
import Placement
import Primitives
import Workloads

struct Rollout {
    private struct WorkloadStep {
        let scope: DeploymentOrderScope
        @Boxed private(set) var spec: WorkloadSpec
        let turn: UInt64
        let change: SpecChange
        /// Whether the workload is already deployed with an equivalent spec, and its program should already be running.
        var isSame: Bool = false
        var needsOrder: Bool = true
        /// The previous deployment order, if it works and can be restored should the new version fail.
        var fallback: PlacementOrder.DeploymentAction?
        /// Whether the workload's home host already holds the data of a bind mount. If so, no other host can be chosen as the home.
        var hasOrigin: Bool = false
        /// The Kubernetes StatefulSet that this workload belongs to, if the set's other members must keep running while this
        /// workload restarts.
        var set: String?
        /// Whether the workload is created without being started, or stays stopped.
        var isStopped: Bool = false
        var isUnstarted: Bool = false
        var stopTimeout: MonotonicTime.Duration?

        var name: WorkloadName { spec.workload }
        var isPortRelay: Bool { IdentityPattern.meshOwn.matches(name) }

        var order: PlannedDeploymentOrder {
            var order = PlannedDeploymentOrder(
                name, .run(spec, isStopped: isStopped, turn: turn), because: change.cause)
            (order.stopTimeout, order.isUnstarted) = (stopTimeout, isUnstarted)
            if let fallback { order.former = .fallback(fallback) }
            return order
        }
    }

    private let draft: ChangePlanBuilder
    private let options: ApplyOptions
    private var steps: [WorkloadStep] = []
    private var groupKeys: [WorkloadName: String] = [:]
    /// The timestamp with which workloads claim new ports and site names. To tolerate clock skew, the timestamp is later than
    /// that of every claim that this host knows of.
    private let claimTime: UInt64
    private var facts: PlannerInputFacts { draft.facts }

    init(_ draft: ChangePlanBuilder, _ options: ApplyOptions = ApplyOptions()) {
        self.draft = draft
        self.options = options
        claimTime = (draft.facts.domain?.view.list.works ?? []).flatMap(\.placement.claims.values)
            .reduce(UInt64(clamping: draft.facts.now.milliseconds)) { max($0, $1 &+ 1) }
    }

    /// The data volumes of workloads that have no deployment order yet.
    var newVolumes: Set<String> { Set(steps.filter { $0.change == .new }.flatMap(\.spec.dataVolumes)) }

    func specs(in scope: DeploymentOrderScope) -> [WorkloadSpec] {
        steps.filter { $0.scope == scope }.map(\.spec)
    }

    /// The dependencies that have changed and must be waited for, although the services that depend on them are unchanged. This
    /// matches docker compose, which waits for a running service's dependencies too, and fails if one of them is a job that
    /// fails.
    var dependenciesOfUnchanged: [StartDependency] {
        guard options.lifecycle.followsCompose, options.starts else { return [] }
        let changed = Set(steps.filter { !$0.isSame }.map(\.name))
        let needs: [StartDependency] = steps.filter(\.isSame).flatMap(\.spec.needs)
        return Set(needs.filter { $0.condition != .started && changed.contains($0.workload) }).sorted {
            ($0.workload, $0.condition.rawValue) < ($1.workload, $1.condition.rawValue)
        }
    }

    // MARK: Steps

    /// Computes the key that identifies each workload's volume group. The key depends on the home hosts of the whole project, so
    /// this function first makes a trial choice of home hosts, on copies of the specs.
    mutating func computeVolumeGroupKeys(for applied: [WorkloadSpec], homeHosts homes: VolumeHomeAssignments)
    {
        var (specs, trial): ([WorkloadSpec], VolumeHomeAssignments) = (applied, homes)
        for index in specs.indices
        where specs[index].placement.data.isProtected || !specs[index].volumes.isEmpty {
            try? assignVolumeHomeHost(
                to: &specs[index], previousSpec: draft.spec(of: specs[index].workload, in: .domain),
                homeHosts: &trial)
        }
        groupKeys = draft.volumeGroupKeys(afterApplying: specs)
    }

    mutating func addWorkloadStep(
        for applied: WorkloadToApply, in scope: DeploymentOrderScope,
        homeHosts homes: inout VolumeHomeAssignments
    )
        throws(PlanRefusal)
    {
        var workload: WorkloadToApply = applied
        let current: PlacementOrder.DeploymentAction? = draft.plannedOrderSubject(
            of: applied.spec.workload, in: scope)
        let old: WorkloadSpec? = current?.spec
        let isStopped: Bool = current?.isStopped == true
        let before: WorkloadConfiguration? = old.flatMap(draft.configuration)
        if scope == .domain {
            try assignVolumeHomeHost(to: &workload.spec, previousSpec: old, homeHosts: &homes)
            if let old, let before, !old.compiled.isEmpty {
                workload.preserveDeployedMountPaths(from: old, configuration: before)
            }
        }
        carryOverDeploymentSettings(to: &workload, previousSpec: old, wasStopped: isStopped, in: scope)

        var change = SpecChange(from: old, before, to: workload)
        if draft.defect == .restartsUnchanged, change == .none { change = .restart(["its config"]) }
        var spec: WorkloadSpec = workload.specWithEmbeddedConfig(runningSpec: change.needsStart ? nil : old)
        try draft.requireEnforceableHTTPRules(of: spec, plannedSpecs: specs(in: scope), in: scope)
        // A change of the `init` setting or of the instance addresses doesn't change the spec's version by itself. In that case,
        // add a new salt to the spec to force a new version.
        let needsSalt: Bool =
            old.map {
                $0.runsAsProcessOne != spec.runsAsProcessOne || spec.hasDifferentInstanceAddresses(from: $0)
            }
            ?? false
        if scope == .domain || needsSalt, change.needsStart { spec = draft.addingSaltIfMissing(to: spec) }

        var step: WorkloadStep = self.makeWorkloadStep(
            newSpec: spec, change: change, currentOrder: current, in: scope)
        step.hasOrigin = applied.spec.mounts.contains { $0.origin?.host.isEmpty == false }
        // StatefulSet members restart one at a time, but only those that are running. A member that is down needn't wait, and the
        // other members may be unable to become ready without it.
        if step.fallback != nil { step.set = applied.compose?.parallelSet }
        steps.append(step)
    }

    /// Adds steps that start a workload with its currently deployed spec, updating only the instance count and the dependencies
    /// from its file.
    mutating func addStepsReusingDeployedSpec(for applied: WorkloadSpec, in scope: DeploymentOrderScope)
        throws(PlanRefusal)
    {
        for name in [applied.workload, applied.workload.portRelay] {
            guard let current = draft.plannedOrderSubject(of: name, in: scope), var spec = current.spec else {
                continue
            }
            if name == applied.workload {
                (spec.placement.count, spec.needs) = (applied.placement.count, applied.needs)
                if current.isStopped, options.starts {
                    spec = try DeployedFileRefresher(draft, scope, checkout: nil).specWithRefreshedFiles(spec)
                }
            }
            if current.isStopped {
                spec.updateIngressClaimTimes(after: spec, wasStopped: true, at: claimTime)
            }
            steps.append(makeWorkloadStep(newSpec: spec, change: .none, currentOrder: current, in: scope))
        }
    }

    private func makeWorkloadStep(
        newSpec spec: WorkloadSpec, change: SpecChange,
        currentOrder current: PlacementOrder.DeploymentAction?,
        in scope: DeploymentOrderScope
    ) -> WorkloadStep {
        var (old, isStopped, turn): (WorkloadSpec?, Bool, UInt64) = (nil, false, 0)
        if case .run(let spec, let stopped, let last)? = current {
            (old, isStopped, turn) = (spec, stopped, last)
        }
        let goesOn: Bool = !change.needsStart && !isStopped
        let hasEnded: Bool = goesOn && hasExitedInstanceToRestart(of: spec, in: scope)
        let follows: Bool =
            goesOn && !hasEnded && options.follows[spec.workload]?.contains(where: replacesInstances) == true
        // To run a stopped job again, increase its run number (`turn`). The domain remembers a job's run even after a stop,
        // because a job is also stopped when its data moves.
        let repeatsRun: Bool =
            scope == .domain && isStopped && old?.restart != .always && old?.schedule.isSet == false
        // On a standalone host, reissuing the deployment order is enough to restart exited instances. In a domain, the run number
        // (`turn`) must increase. The number must also increase if dependent services have to wait for the new run.
        let needsTurn: Bool =
            scope == .domain || options.lifecycle.followsCompose && spec.placement.count == .number(1)
        if options.starts, repeatsRun || follows || hasEnded && needsTurn { turn += 1 }

        var step = WorkloadStep(scope: scope, spec: spec, turn: turn, change: change)
        step.isSame =
            change == .none && !isStopped && !hasEnded && !follows
            && facts[scope]?.orphans.contains(spec.workload) != true
            && old?.placement == spec.placement && old?.mounts == spec.mounts
        step.needsOrder = !step.isSame || mustRedeployDespiteSameSpec(step, currentOrder: current)
        if draft.defect == .previewsCrashedAsSame, hasEnded { step.isSame = true }
        if old != nil, change.needsStart || follows { step.stopTimeout = options.lifecycle.stopTimeout }
        if !options.starts {
            step.isStopped = !goesOn || hasEnded || follows
            step.isUnstarted = change.needsStart || facts[scope]?.orders[spec.workload]?.isUnstarted == true
            step.needsOrder = change != .none || follows || old?.placement.count != spec.placement.count
        } else if let old, change.needsStart, !step.isPortRelay {
            step.fallback = deploymentToRestoreOnFailure(for: step, previousSpec: old)
        }
        return step
    }

    private func replacesInstances(of name: WorkloadName) -> Bool {
        guard let step = steps.first(where: { $0.name == name }) else { return false }
        guard case .restart(let keys) = step.change else {
            return step.change == .new && options.recreated.contains(name)
        }
        // If only the instance addresses have changed, the workload doesn't count as replaced. This matches docker, which
        // replaces no container when a service only gets more replicas.
        return keys.count > 1
            || facts[step.scope]?.orders[name]?.spec.map(step.spec.hasDifferentInstanceAddresses) != true
    }

    private func assignVolumeHomeHost(
        to spec: inout WorkloadSpec, previousSpec old: WorkloadSpec?,
        homeHosts homes: inout VolumeHomeAssignments
    )
        throws(PlanRefusal)
    {
        if spec.needsHome, let view = facts.domain?.view {
            if draft.defect == .choosesHomesByMember {
                homes = VolumeHomeAssignments(standing: view.list.works, applied: [spec])
            }
            do throws(HomeHostSelector.SelectionError) {
                try HomeHostSelector(view).assignHome(&spec, former: old, &homes)
            } catch {
                throw .noHome(error, spec)
            }
        }
        if let key = groupKeys[spec.workload] { spec.placement.data.group = key }
        BindMountOriginResolver.setOriginHostsToHomeHost(in: &spec)
    }

    /// Carries over the settings that depend on the workload's previous deployment.
    private func carryOverDeploymentSettings(
        to workload: inout WorkloadToApply, previousSpec old: WorkloadSpec?, wasStopped: Bool,
        in scope: DeploymentOrderScope
    ) {
        // Don't infer that a workload with data volumes is a job: a database may also set `restart: "no"`, and has to run
        // wherever its data moves.
        if workload.compose?.job.isDeclared != true, !workload.dataVolumes.isEmpty {
            workload.spec.job.isDeclared = false
        }
        workload.spec.updateIngressClaimTimes(after: old, wasStopped: wasStopped, at: claimTime)
        if let old {
            workload.spec.filesGeneration =
                old.filesGeneration + (options.recreated.contains(old.workload) ? 1 : 0)
        }
        workload.spec.hasPrivateAddresses = old?.hasPrivateAddresses ?? true
        if workload.spec.hasInit == nil, !workload.configuration.images.isEmpty,
            !shouldKeepLegacyInitProcess(previousSpec: old, in: scope)
        {
            workload.spec.hasInit = false
        }
    }

    /// Returns whether a service that an earlier release started should keep running under an init process. The service keeps its
    /// init process unless it fails to start that way, as a service that uses s6-overlay does.
    private func shouldKeepLegacyInitProcess(
        previousSpec former: WorkloadSpec?, in scope: DeploymentOrderScope
    ) -> Bool {
        guard let former, former.hasInit == nil, former.configurationWithoutPeers?.images.isEmpty != true
        else {
            return false
        }
        guard !former.job.isDeclared, !former.schedule.isSet else { return true }
        return facts[scope]?.placer.isRunningStablyIfKnown(former.workload, in: scope)
            ?? draft.queryBool(.lasts(former.workload, scope))
    }

    /// Returns whether the workload has an exited instance that should be started again. A standalone host reruns a job at each
    /// apply, as docker compose does. A domain reruns a job only once per change.
    private func hasExitedInstanceToRestart(of spec: WorkloadSpec, in scope: DeploymentOrderScope) -> Bool {
        if draft.defect == .leavesCrashedInDomain, scope == .domain { return false }
        return facts[scope]?.hasExitedInstanceNotRestarting(
            of: spec, includesJobs: scope == .host || options.lifecycle.followsCompose) == true
    }

    private func mustRedeployDespiteSameSpec(
        _ step: WorkloadStep, currentOrder current: PlacementOrder.DeploymentAction?
    )
        -> Bool
    {
        guard let old = current?.spec else { return true }
        let spec: WorkloadSpec = step.spec
        guard step.scope == .domain else {
            // Also reissue an unchanged deployment order if the workload isn't fully up, or was rolled back automatically.
            // Reissuing ends the restart backoff and clears the report of the rollback.
            let placer: HostPlacer = facts.own.placer
            return old != spec || placer.rolloutProgress(of: step.name, in: .host).state != .done
                || placer.setbacks.contains { $0.setback.workload == step.name }
        }
        // Issue a new deployment order if metadata that other commands read has changed, such as the applied files.
        return old.appliedSource != spec.appliedSource || old.imageOrigins != spec.imageOrigins
            || old.job != spec.job || old.hasInit != spec.hasInit || old.addressing != spec.addressing
            || old.needs != spec.needs || old.composeOrigin != spec.composeOrigin
            || old.environment != spec.environment
            || wasAppliedFromDifferentPath(previousSpec: old, newSpec: spec)
    }

    /// Returns whether this host previously applied the files from a different path. Identical files applied on another host
    /// don't count as a move.
    private func wasAppliedFromDifferentPath(previousSpec old: WorkloadSpec, newSpec spec: WorkloadSpec)
        -> Bool
    {
        let here: String? = facts.domain?.localHostName
        return old.source != spec.source && old.appliedSource?.host == here
            || old.fileOrigins != spec.fileOrigins && old.fileOrigins.allSatisfy { $0.host == here }
    }

    /// Returns the deployment to restore if the new version fails, or nil if the previous spec isn't serving or can't be
    /// restored. Also returns nil in two more cases:
    /// - A scheduled job: its previous version would run again and count as completed.
    /// - A previous spec with `frozenVolumes`: an earlier release would overwrite the volumes' data with the files embedded in
    ///   that spec.
    private func deploymentToRestoreOnFailure(for step: WorkloadStep, previousSpec former: WorkloadSpec)
        -> PlacementOrder.DeploymentAction?
    {
        guard !former.isOutline, !former.schedule.isSet, !step.spec.schedule.isSet,
            former.frozenVolumes.isEmpty,
            let running = facts[step.scope]?.placer.rolloutProgress(of: step.name, in: step.scope).running,
            running.contains(where: { $0.claim.standing == .ready }),
            // Don't roll back to the previous version if that version can no longer reach its data.
            var old = try? RollbackPlanner(draft, step.scope).rollbackSpecs([(former, step.spec)]).first
        else { return nil }
        // Pin the old image's digest in the rollback spec, because the image name now refers to the new image. Only local
        // deployments need this: deployments to the domain always pin their images.
        if step.scope == .host, old.images.differs(from: step.spec.images) {
            let isStored: Bool = old.imageNames.allSatisfy { name in
                old.images[name].map { draft.queryBool(.hasImage(name, digest: $0)) } == true
            }
            guard isStored else { return nil }
            old.statedLaunchVersion = old.launchVersion
            old.pinImagesToRecordedDigests()
        }
        return .run(old, isStopped: false, turn: step.turn)
    }

    // MARK: Operations

    func addDeployAndWaitOperationsToPlan() {
        // If a workload publishes its ports through the gateway, don't wait for its port relay (the older way to publish ports).
        // That relay runs only on hosts of earlier releases.
        let idle = Set(steps.filter { !$0.spec.published.isEmpty }.map(\.name.portRelay))
        let movable = Set(steps.filter { $0.change == .new && !$0.hasOrigin }.map(\.name))
        // Handle port relays (workloads that publish another workload's ports) last. A relay can start only after the other
        // workload has released the port.
        for part in [steps.filter { !$0.isPortRelay }, steps.filter(\.isPortRelay)] {
            for scope in DeploymentOrderScope.allCases {
                let due: [WorkloadStep] = part.filter { $0.scope == scope && $0.set == nil && $0.needsOrder }
                draft.addDeploymentOrders(due.map(\.order), in: scope)
            }
            var members: [String: [WorkloadName]] = [:]
            for step in part where !options.starts {
                if step.isStopped, step.needsOrder { draft.add(.awaitEnd([step.name], step.scope)) }
                draft.add(
                    .report(
                        step.name,
                        step.change.needsStart
                            ? OutcomeText("created", json: "is created")
                            : OutcomeText("already exists", json: "exists")))
            }
            for step in part where !idle.contains(step.name) && options.starts {
                let wait: PlannedOperation = .awaitState(
                    stateToWaitFor(after: step, movableWorkloads: movable))
                guard let set = step.set else {
                    draft.add(wait)
                    continue
                }
                draft.addDeploymentOrders([step.order], in: step.scope)
                let order: PlannedOperation = draft.plan.operations.removeLast()
                draft.add(.unlessFailed(members[set] ?? [], subject: step.name, [order, wait]))
                members[set, default: []].append(step.name)
            }
        }
    }

    private func stateToWaitFor(after step: WorkloadStep, movableWorkloads movable: Set<WorkloadName>)
        -> WorkloadStartWait
    {
        var state = WorkloadStartWait(step.name, step.scope, .applied(step.change, isSame: step.isSame))
        state.version =
            step.isSame && step.scope == .domain ? nil : step.spec.versionHash(restartCount: step.turn)
        state.isChange =
            step.fallback != nil || step.change.needsStart && step.change != .new && step.scope == .domain
        state.awaitsHealth = step.scope == .domain
        state.endsFallback = step.fallback != nil
        state.hasOtherFiles = !draft.volumesWithOtherFiles.isDisjoint(with: step.spec.volumes)
        if draft.defect != .skipsHealthWait {
            state.configureWait(
                from: options.lifecycle, for: step.spec,
                possibleDependents: options.lifecycle.followsCompose ? steps.map(\.spec) : [])
        }
        draft.allowStartWithReplacedDirectories(of: step.spec, in: &state)
        if movable.contains(step.name), !step.spec.placement.home.isEmpty { state.movable = movable }
        return state
    }

    // MARK: Image updates and home host changes

    /// Replaces the specs of running workloads with specs that have newer images.
    static func planImageUpdate(
        _ specs: [WorkloadSpec], in scope: DeploymentOrderScope, _ draft: ChangePlanBuilder
    ) {
        var rollout = Rollout(draft)
        for spec in StartDependency.sorted(specs, by: { $0 }) {
            guard
                case .run(let old, false, let turn)? = draft.plannedOrderSubject(of: spec.workload, in: scope)
            else {
                continue
            }
            var step = WorkloadStep(scope: scope, spec: spec, turn: turn, change: .restart(["its image"]))
            step.fallback = rollout.deploymentToRestoreOnFailure(for: step, previousSpec: old)
            rollout.steps.append(step)
        }
        // Don't retry after a conflict with another command. These specs were derived from the old deployment orders, so a retry
        // would undo that command's change.
        draft.plan.mayRepeat = false
        rollout.addDeployAndWaitOperationsToPlan()
    }

    /// Chooses a new home host for a workload's volume group if the current home host refuses to run the workload. A workload
    /// that must never run twice is offered to only one host.
    static func planNewHomeHostIfRefused(
        for name: WorkloadName, movableWorkloads movable: Set<WorkloadName>,
        refusingHosts refused: Set<String>,
        draft: ChangePlanBuilder
    ) {
        guard let domain = draft.facts.domain else { return }
        let members: [VolumeGroup.Member] = domain.view.list.works.compactMap { work in
            guard !work.homeHost.isEmpty,
                case .run(let spec, let isStopped, let turn)? = domain.orders[work.workload]?.subject
            else { return nil }
            return VolumeGroup.Member(spec: spec, isStopped: isStopped, turn: turn)
        }
        func replacementHomeHost(of group: VolumeGroup) -> String? {
            guard group.workloads.contains(name.description),
                group.members.allSatisfy({ movable.contains($0.spec.workload) }),
                domain.placer.placementReports(for: name).contains(where: {
                    $0.host == group.home && $0.verdict == .refuses
                }),
                let next = try? HomeHostSelector(domain.view).chooseHost(
                    for: SharedHomeHostGroup(group.members.map(\.spec)), excluding: refused)
            else { return nil }
            return refused.contains(next) ? nil : next
        }
        // Try the whole volume group first. The group can't move if the rest of the project already has data on the home host. In
        // that case, move only the part that the host refused.
        let groups: [VolumeGroup] =
            VolumeGroup.groups(of: members) + VolumeGroup.volumeSharingSubgroups(of: members)
        guard
            let (group, next) = groups.lazy.compactMap({ group in
                replacementHomeHost(of: group).map { (group, $0) }
            })
            .first
        else { return }
        let orders: [PlannedDeploymentOrder] = group.members.map { member in
            var spec: WorkloadSpec = member.spec
            spec.setHome(to: next, knownHosts: domain.view.hosts)
            BindMountOriginResolver.setOriginHostsToHomeHost(in: &spec, replacing: group.home)
            return PlannedDeploymentOrder(
                spec.workload, .run(spec, isStopped: false, turn: member.turn),
                because: "rejected by its home host"
            )
        }
        draft.addDeploymentOrders(orders, in: .domain, isAtomic: true)
    }
}
