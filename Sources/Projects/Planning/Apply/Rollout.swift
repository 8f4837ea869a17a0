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
        /// Whether the data of one of the workload's bind mounts is already on a particular host. If so, no other host can be
        /// chosen to store the workload's volumes.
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
    /// The timestamp that records when a workload claimed a new port or HTTPS site name. To tolerate clock skew, the timestamp is
    /// later than that of every such claim that this host knows of.
    private let claimTime: UInt64
    private var facts: PlannerInputFacts { draft.facts }

    init(_ draft: ChangePlanBuilder, _ options: ApplyOptions = ApplyOptions()) {
        self.draft = draft
        self.options = options
        claimTime = (draft.facts.domain?.view.list.works ?? []).flatMap(\.placement.claims.values)
            .reduce(UInt64(clamping: draft.facts.now.milliseconds)) { max($0, $1 &+ 1) }
    }

    /// The volumes for users' data that belong to workloads that aren't deployed yet.
    var newVolumes: Set<String> { Set(steps.filter { $0.change == .new }.flatMap(\.spec.dataVolumes)) }

    func specs(in scope: DeploymentOrderScope) -> [WorkloadSpec] {
        steps.filter { $0.scope == scope }.map(\.spec)
    }

    /// The changed services that unchanged services depend on, and that the command must therefore wait for. This matches docker
    /// compose, which also waits for the dependencies of a running service, and fails if one of them is a job that fails.
    var dependenciesOfUnchanged: [StartDependency] {
        guard options.lifecycle.followsCompose, options.starts else { return [] }
        let changed = Set(steps.filter { !$0.isSame }.map(\.name))
        let needs: [StartDependency] = steps.filter(\.isSame).flatMap(\.spec.needs)
        return Set(needs.filter { $0.condition != .started && changed.contains($0.workload) }).sorted {
            ($0.workload, $0.condition.rawValue) < ($1.workload, $1.condition.rawValue)
        }
    }

    // MARK: Steps

    /// Computes the key that decides which workloads are snapshotted together. The key depends on where the whole project's
    /// volumes will be stored, so this function first makes a trial choice of those hosts, on copies of the specs.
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

        try SyncPlanner(draft).validate(
            scope == .domain ? workload.spec : workload.specWithDataVolumes, replacing: old, in: scope)

        var change = SpecChange(from: old, before, to: workload)
        if draft.defect == .restartsUnchanged, change == .none { change = .restart(["its config"]) }
        var spec: WorkloadSpec = workload.specWithEmbeddedConfig(runningSpec: change.needsStart ? nil : old)
        try draft.requireEnforceableHTTPRules(of: spec, plannedSpecs: specs(in: scope), in: scope)
        // Changing the `init` setting or the instances' addresses doesn't by itself change the hash that serves as the workload's
        // version. In that case, add a random salt to the config to force a new version.
        let needsSalt: Bool =
            old.map {
                $0.runsAsProcessOne != spec.runsAsProcessOne || spec.hasDifferentInstanceAddresses(from: $0)
            }
            ?? false
        if scope == .domain || needsSalt, change.needsStart { spec = draft.addingSaltIfMissing(to: spec) }

        var step: WorkloadStep = self.makeWorkloadStep(
            newSpec: spec, change: change, currentOrder: current, in: scope)
        step.hasOrigin = applied.spec.mounts.contains { $0.origin?.host.isEmpty == false }
        // Running members of a StatefulSet restart one at a time. A member that is down doesn't wait for its turn, because the
        // other members may be unable to become ready without it.
        if step.fallback != nil { step.set = applied.compose?.parallelSet }
        steps.append(step)
    }

    /// Adds steps that start a workload as it is currently deployed. Only the instance count and the dependencies are taken from
    /// `applied`, the definition in the file.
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
        // To run a stopped job again, increase its run number (`turn`). The hosts remember that a job has run even after the job
        // is stopped, because a job is also stopped when its data moves.
        let repeatsRun: Bool =
            scope == .domain && isStopped && old?.restart != .always && old?.schedule.isSet == false
        // On a standalone host, deploying again is enough to restart exited instances. Across joined hosts, the workload's run
        // number (`turn`) must also increase. The same applies if dependent services have to wait for the new run.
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
        // The workload doesn't count as replaced if only its instances' IP addresses have changed. This matches docker, which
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
        // Don't assume that a workload with volumes for users' data is a run-once job. A database may also set `restart: "no"`,
        // but has to start again on any host that its data moves to.
        if workload.compose?.job.isDeclared != true, !workload.dataVolumes.isEmpty {
            workload.spec.job.isDeclared = false
        }
        workload.spec.updateIngressClaimTimes(after: old, wasStopped: wasStopped, at: claimTime)
        if let old {
            workload.spec.placement.data.inheritDeliberateEndOfSync(from: old.placement.data)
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

    /// Earlier releases ran services under an init process. Returns whether a service that such a release started should keep
    /// that process. The service keeps it unless the service fails to start under it, as one that uses s6-overlay does.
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

    /// Returns whether the workload has an exited instance that should be started again. A finished job counts on a standalone
    /// host, and for commands that follow docker compose. Otherwise a job runs only once per change.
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
            // Also redeploy an unchanged workload if it isn't fully up, or was rolled back automatically. Redeploying ends the
            // delay between restarts, and clears the report of the rollback.
            let placer: HostPlacer = facts.own.placer
            return old != spec || placer.rolloutProgress(of: step.name, in: .host).state != .done
                || placer.setbacks.contains { $0.setback.workload == step.name }
        }
        // Redeploy if the deployment's metadata has changed, such as the archive of the applied files, because other commands read it.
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

    /// Returns the deployment to restore if the new version fails, or nil if the previous version has no ready instance or can't
    /// be restored. Also returns nil in two more cases:
    /// - The workload is a scheduled job. The previous version would run again and count as completed.
    /// - The previous version embeds files of a user's volume (`frozenVolumes`). An earlier release would overwrite the volume's
    ///   data with those files.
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
        // Make the rollback refer to the old image by digest, because the image's name now refers to the new image. Only
        // deployments to this host alone need this step: deployments to the whole domain always use digests.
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
        // Don't wait for the relay workload that opens a workload's ports if the hosts' gateways open those ports instead. Such a
        // relay runs only on hosts of earlier releases.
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

    /// If the host chosen to store a workload's volumes refuses to run the workload, chooses another host for it and the services
    /// that must move with it. A workload that must never run twice is offered to only one host.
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
        // First try to move all the services that are snapshotted together. They can't all move if some already have data on the
        // current host. In that case, move only the refused service and those that share volumes with it.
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
