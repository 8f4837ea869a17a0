// Plans the commands that change existing deployment orders: stop, start, restart, rm, rollback and down.

import AgentLogic
import Identity
import Orders
import Placement
import Primitives
import Workloads

struct LifecyclePlanner {
    private let draft: ChangePlanBuilder
    private let options: LifecycleOptions
    private var facts: PlannerInputFacts { draft.facts }

    init(_ draft: ChangePlanBuilder, _ options: LifecycleOptions = LifecycleOptions()) {
        self.draft = draft
        self.options = options
    }

    func plan(_ change: LifecycleAction, _ selection: WorkloadSelection) throws(PlanRefusal) {
        let groups: [[WorkloadName]] =
            try selection.groups + planSingleInstanceArguments(for: change, selection: selection)
        let scopes: [DeploymentOrderScope: [WorkloadName]] =
            selection.scope.map { [$0: groups.flatMap { $0 }] } ?? groupByDeploymentScope(groups, for: change)
        let grouped = Set(groups.filter { $0.count > 1 }.joined())
        for scope in DeploymentOrderScope.allCases {
            guard let names = scopes[scope], !names.isEmpty else { continue }
            if scope == .domain { try requireOperatorKey(names) }
            if scope == .domain, options.stopTimeout != nil { try draft.requireStopTimeoutSupport(of: names) }
            switch change {
            case .stop: planStop(names, in: scope)
            case .remove: planRemoval(names, in: scope)
            case .restart: try planRestart(names, in: scope) { _, _ in true }
            case .rollback:
                try RollbackPlanner(draft, scope).planRollback(of: names, skippableWorkloads: grouped)
            }
        }
    }

    func planStart(_ names: [WorkloadName], explicitlyNamed named: Set<WorkloadName>) throws(PlanRefusal) {
        let existing: [WorkloadName] = names.filter(hasDeploymentOrder)
        guard !existing.isEmpty else {
            throw .invalid("there is no service to start", fix: "create the services with mesh up -d")
        }
        let scopes: [DeploymentOrderScope: [WorkloadName]] = groupByDeploymentScope(
            existing.map { [$0] }, for: .restart)
        for scope in DeploymentOrderScope.allCases {
            let due: [WorkloadName] = (scopes[scope] ?? []).filter { name in
                guard case .run(let spec, let isStopped, _)? = draft.plannedOrderSubject(of: name, in: scope)
                else {
                    return false
                }
                return isStopped
                    || facts[scope]?.hasExitedInstanceNotRestarting(
                        of: spec, includesJobs: named.contains(name)) == true
            }
            if scope == .domain { try requireOperatorKey(due) }
            // The closure says whether to restart all instances, which isn't always needed. If a workload is deployed on this
            // host alone, submitting the same deployment again starts only the instances that have exited.
            try planRestart(due, in: scope, keepingDependencies: Set(existing)) { spec, isStopped in
                isStopped || scope == .domain || options.followsCompose && spec.placement.count == .number(1)
            }
            for name in scopes[scope] ?? [] where !due.contains(name) {
                guard options.awaitsHealth || hasInstanceOnUnreachableHost(name, in: scope) else { continue }
                if let spec = draft.spec(of: name, in: scope) {
                    draft.addWorkloadAndPortRelayWaits(
                        for: spec, in: scope, .restarted, options, among: facts.specs)
                }
            }
        }
    }

    func planDownCommand(_ names: [WorkloadName], removingVolumes volumes: [String]) throws(PlanRefusal) {
        let own: [String] = volumes.filter { draft.queryBool(.hasVolume($0)) }
        for host in facts.domain?.view.hosts.map(\.hostStatus) ?? [] {
            guard let title = volumes.first(where: { !own.contains($0) && host.volumes.contains($0) }) else {
                continue
            }
            throw .invalid(
                "cannot remove volumes from here: \(title) is on \(host.host), and nothing was changed",
                fix: "run mesh down, and then on that host: mesh volume remove \(title)")
        }
        if draft.defect != .refusesLate { try requireVolumesUnused(own, ignoring: Set(names)) }
        stopOneOffRuns()
        try plan(.remove, WorkloadSelection(names.filter(hasDeploymentOrder)))
        // Also wait for workloads that an earlier, interrupted command has already removed. Their deployment orders are gone, but
        // their programs may still be stopping.
        for scope in DeploymentOrderScope.allCases {
            let ending: [WorkloadName] = names.filter {
                !hasDeploymentOrder(for: $0) && facts[scope]?.assignments[$0] != nil
            }
            if !ending.isEmpty { draft.add(.awaitEnd(ending, scope)) }
        }
        for name in names
        where !hasDeploymentOrder(for: name) && hasInstanceOnUnreachableHost(name, in: .domain) {
            draft.add(.confirmEnd(name, .domain, report: .removed))
        }
        let unasked: [String] =
            draft.defect == .removesDataUnasked
            ? facts.specs.filter { names.contains($0.workload) }.flatMap(\.volumes) : []
        guard !(own + unasked).isEmpty else { return }
        draft.plan.mayRepeat = false
        draft.add(.project(.removeData(own + unasked)))
    }

    private func hasInstanceOnUnreachableHost(_ name: WorkloadName, in scope: DeploymentOrderScope) -> Bool {
        facts[scope]?.view.hosts.contains { !$0.isAlive && $0.hostStatus.hasActiveInstance(name) } == true
    }

    /// Returns the namespace's one-off runs that this command won't stop.
    func oneOffRunsLeftRunning(in namespace: String) -> [OneOffRun] {
        options.endsRunsIn == namespace ? [] : draft.queryOneOffRuns(in: namespace).all
    }

    func stopOneOffRuns() {
        guard let namespace = options.endsRunsIn else { return }
        let runs: OneOffRunList = draft.queryOneOffRuns(in: namespace)
        if !runs.all.isEmpty {
            draft.add(.endRuns(runs.all, timeout: options.stopTimeout ?? Limits.endingDuration))
        }
        for host in runs.silentHosts.sorted() {
            draft.plan.notes.append(
                "warning: \(host) doesn't answer, so one-off runs on that host aren't stopped")
        }
    }

    // MARK: Names and scopes

    private func hasDeploymentOrder(for name: WorkloadName) -> Bool {
        facts.own.orders[name] != nil || facts.domain?.orders[name] != nil
    }

    /// Handles the arguments that name a single instance. For a restart, plans the restart of each such instance. For a rollback,
    /// returns the instances' workloads. For stop and remove, throws, so that naming an instance never stops its whole workload.
    private func planSingleInstanceArguments(for change: LifecycleAction, selection: WorkloadSelection)
        throws(PlanRefusal) -> [[WorkloadName]]
    {
        let whole = Set(selection.groups.joined())
        var seen: Set<Slot> = []
        var groups: [[WorkloadName]] = []
        for slot in selection.instances where !whole.contains(slot.workload) && seen.insert(slot).inserted {
            switch change {
            case .restart: draft.add(.restartInstance(slot))
            case .rollback: groups.append([slot.workload])
            case .stop, .remove:
                throw .invalid(
                    "\(slot.workload).\(slot.number + 1) is a single instance, and would be replaced "
                        + "by a new one; "
                        + "nothing was changed",
                    fix: "lower the number of instances in its file, or stop all instances: mesh "
                        + "\(change == .stop ? "stop" : "rm") \(slot.workload)")
            }
        }
        return groups
    }

    /// Groups the workloads by the scope of the deployment order to change: this host's or the domain's.
    private func groupByDeploymentScope(_ groups: [[WorkloadName]], for change: LifecycleAction)
        -> [DeploymentOrderScope:
        [WorkloadName]]
    {
        func isDomainWorkload(_ name: WorkloadName) -> Bool {
            facts.domain?.orders[name] != nil
                || change == .remove && facts.domain?.orphans.contains(name) == true
        }
        let isEnd: Bool = change == .stop || change == .remove
        var scopes: [DeploymentOrderScope: [WorkloadName]] = [:]
        var seen: Set<WorkloadName> = []
        for group in groups {
            let names: [WorkloadName] = group.filter { seen.insert($0).inserted }
            // A workload may be deployed twice: on this host alone, and in the domain. In that case, stop and remove act only on
            // this host's deployment, and all other changes act only on the domain's.
            let here = Set(names.filter { facts.own.orders[$0] != nil && (isEnd || !isDomainWorkload($0)) })
            let others: [WorkloadName] = names.filter { !here.contains($0) && isDomainWorkload($0) }
            // A file or pattern may match both workloads of this host alone and workloads of the domain. In that case, change the
            // domain's workloads only if this host may deploy all of them.
            let changesOthers: Bool = here.isEmpty || others.allSatisfy(facts.mayDeployDomainWide)
            scopes[.host, default: []] += names.filter(here.contains)
            if changesOthers { scopes[.domain, default: []] += others }
            for name in names where isDomainWorkload(name) && (here.contains(name) || !changesOthers) {
                draft.plan.notes.append("note: \(name) keeps running in the domain")
            }
        }
        return scopes
    }

    private func requireOperatorKey(_ names: [WorkloadName]) throws(PlanRefusal) {
        if let name = names.first(where: { !facts.mayDeployDomainWide($0) }) {
            throw .noOperatorKey(for: name.description)
        }
    }

    /// Throws if one of the volumes is in use by a one-off run, or by a service that isn't being removed, such as one of another
    /// profile or file.
    private func requireVolumesUnused(_ volumes: [String], ignoring names: Set<WorkloadName>)
        throws(PlanRefusal)
    {
        for scope in DeploymentOrderScope.allCases.compactMap({ facts[$0] }) {
            for work in scope.view.list.works where work.shouldRun && !names.contains(work.workload) {
                guard let title = work.volumes.first(where: volumes.contains),
                    scope.assignments[work.workload]?.contains(where: { !$0.hasFinishedRun }) == true
                else { continue }
                throw .invalid(
                    "\(title) is in use by \(work.workload), and nothing was changed",
                    fix: "run mesh stop \(work.workload) first")
            }
        }
        for title in volumes {
            let runs: [OneOffRun] = oneOffRunsLeftRunning(in: String(title.prefix { $0 != "/" }))
            guard let run = runs.first(where: { $0.volumes.contains(title) }) else { continue }
            throw .invalid(
                "\(title) is in use by a one-off run of \(run.workload), and nothing was changed",
                fix: "wait until the run has ended, or end it with --remove-orphans")
        }
    }

    // MARK: Deployment orders

    private func shutdownBatches(of names: [WorkloadName]) -> [[WorkloadName]] {
        guard draft.defect != .stopsAtOnce, options.stopTimeout?.nanoseconds != 0 else { return [names] }
        let namespaces = Set(names.map(\.namespace))
        let specs: [WorkloadSpec] = facts.specs.map {
            namespaces.contains($0.workload.namespace) ? restoringConfiguredDependencies($0) : $0
        }
        return StartDependency.shutdownLevels(of: names, among: specs)
    }

    /// Returns `given` with all the dependencies that its config lists, if the command follows docker compose's rules. A workload
    /// that was started without its dependencies doesn't have them in its spec.
    private func restoringConfiguredDependencies(_ given: WorkloadSpec) -> WorkloadSpec {
        guard options.followsCompose, let needs = given.configurationWithoutPeers?.needs else { return given }
        var spec: WorkloadSpec = given
        spec.needs = needs
        return spec
    }

    /// Returns `names`, each with its port relay: the helper workload that opens its published ports, for example on hosts of
    /// earlier releases. A port relay stops and starts with its workload.
    private func withPortRelays(_ names: [WorkloadName]) -> [WorkloadName] {
        names.flatMap { [$0.portRelay, $0] }
    }

    private func planStopDeploymentOrders(
        _ names: [WorkloadName], in scope: DeploymentOrderScope, because cause: String
    ) {
        let orders: [PlannedDeploymentOrder] = withPortRelays(names).compactMap { name in
            // A workload that is already stopped is told to stop again in two cases. The first turns a temporary stop, which
            // lasts until a command has finished, into a permanent one. The second applies a timeout to a shutdown that an
            // earlier command started.
            guard
                case .run(let spec, let isStopped, let turn)? = draft.plannedOrderSubject(of: name, in: scope),
                !spec.isOutline || !isStopped,
                !isStopped || facts[scope]?.orders[name]?.isPause == true
                    || options.stopTimeout != nil && facts[scope]?.assignments[name] != nil
            else { return nil }
            var order = PlannedDeploymentOrder(name, .run(spec, isStopped: true, turn: turn), because: cause)
            order.stopTimeout = options.stopTimeout
            return order
        }
        draft.addDeploymentOrders(orders, in: scope)
        draft.add(.awaitEnd(withPortRelays(names), scope))
    }

    private func planStop(_ names: [WorkloadName], in scope: DeploymentOrderScope) {
        for level in shutdownBatches(of: names) {
            planStopDeploymentOrders(level, in: scope, because: "stop")
        }
        for name in names {
            draft.add(.confirmEnd(name, scope, report: OutcomeText("stopped", json: "has ended")))
        }
    }

    /// Removes workloads. Dependents are first stopped, and all workloads are then removed together, so that an interrupted
    /// command can be repeated with the same names.
    private func planRemoval(_ names: [WorkloadName], in scope: DeploymentOrderScope) {
        let specs: [WorkloadSpec] = names.compactMap { draft.spec(of: $0, in: scope) }
        for level in shutdownBatches(of: names).dropLast(options.stopTimeout == nil ? 1 : 0) {
            // Don't stop workloads whose deployment this host can't decrypt. This host can remove such a deployment, but can't
            // change it.
            let readable: [WorkloadName] = level.filter { draft.spec(of: $0, in: scope)?.isOutline == false }
            planStopDeploymentOrders(readable, in: scope, because: "stop before its dependencies")
        }
        // Issue a removal even if this host knows no deployment order, because an orphaned workload may still run on other hosts.
        let orders: [PlannedDeploymentOrder] = names.flatMap { name in
            (draft.plannedOrderSubject(of: name.portRelay, in: scope) == nil
                ? [name] : [name.portRelay, name])
        }.map { PlannedDeploymentOrder($0, .remove($0), because: "remove") }
        draft.addDeploymentOrders(orders, in: scope, isAtomic: true)
        draft.add(.awaitEnd(withPortRelays(names), scope))
        draft.add(.removeFiles(specs))
        for name in names { draft.add(.confirmEnd(name, scope, report: .removed)) }
    }

    /// Plans the restart of workloads, dependencies first.
    ///
    /// - Parameters:
    ///   - awaited: workloads besides `names` that remain start dependencies, even if they aren't ready yet.
    ///   - startsNewTurn: returns whether all instances of a workload restart, given its spec and whether it is stopped.
    private func planRestart(
        _ names: [WorkloadName], in scope: DeploymentOrderScope,
        keepingDependencies awaited: Set<WorkloadName> = [],
        restartsAllInstances startsNewTurn: (WorkloadSpec, Bool) -> Bool
    )
        throws(PlanRefusal)
    {
        let specs: [WorkloadSpec] = StartDependency.sorted(
            names.compactMap { draft.spec(of: $0, in: scope).map(restoringConfiguredDependencies) }
        ) { $0 }
        try BindMountEditPlanner(draft, scope).planEditDeliveries(
            for: specs, checkoutDirectory: directoryWithEditedFiles)
        for spec in specs { try requireProjectDirectory(of: spec, in: scope) }
        let starting: Set<WorkloadName> = awaited.union(names)
        var orders: [PlannedDeploymentOrder] = []
        for name in specs.map(\.workload) {
            for part in [name.portRelay, name] {
                guard
                    case .run(var spec, let isStopped, let turn)? = draft.plannedOrderSubject(
                        of: part, in: scope),
                    isStopped || part == name
                else { continue }
                if isStopped {
                    spec.updateIngressClaimTimes(
                        after: spec, wasStopped: true, at: UInt64(clamping: facts.now.milliseconds))
                }
                if options.followsCompose, part == name {
                    spec.needs = draft.dependenciesMetOrStarting(
                        restoringConfiguredDependencies(spec).needs, starting: starting)
                }
                if part == name {
                    spec = try DeployedFileRefresher(
                        draft, scope, checkout: directoryWithEditedFiles(of: spec)
                    )
                    .specWithRefreshedFiles(
                        spec)
                }
                let next: UInt64 = part == name && startsNewTurn(spec, isStopped) ? turn + 1 : turn
                var order = PlannedDeploymentOrder(
                    part, .run(spec, isStopped: false, turn: next), because: "start")
                order.stopTimeout = options.stopTimeout
                order.restartsInPlace = options.followsCompose && scope == .domain
                orders.append(order)
            }
        }
        draft.addDeploymentOrders(orders, in: scope)
        let all: [WorkloadSpec] = facts.specs
        for spec in specs {
            draft.addWorkloadAndPortRelayWaits(for: spec, in: scope, .restarted, options, among: all)
        }
    }

    /// Returns the directory from which a service's edited files are read, or nil if the command has read no compose file on this
    /// machine. If the command runs in another checkout, the directory from which the service was applied is still used, as with
    /// docker, as long as the applied file exists.
    private func directoryWithEditedFiles(of spec: WorkloadSpec) -> String? {
        options.checkout.map {
            $0 != spec.sourceDirectory && draft.exists(spec.source) ? spec.sourceDirectory : $0
        }
    }

    /// Throws if the project's directory no longer exists, as after a rename, because a restart would stop the service and then
    /// fail to find its bind mounts.
    private func requireProjectDirectory(of spec: WorkloadSpec, in scope: DeploymentOrderScope)
        throws(PlanRefusal)
    {
        let directory: String = spec.sourceDirectory
        let binds: [String] =
            scope == .host
            ? (spec.configurationWithoutPeers?.images ?? []).flatMap(\.volumes).compactMap {
                if case .path(let path) = $0.source { path } else { nil }
            }
            : spec.mounts.compactMap(\.origin).filter {
                $0.host == facts.domain?.localHostName && $0.host == spec.placement.home
            }.map(\.path)
        guard let bind = binds.first(where: { $0.isWithin(path: directory) }), !draft.exists(directory) else {
            return
        }
        throw .invalid(
            "\(spec.workload) mounts \(bind), but \(directory) no longer exists; nothing was changed",
            fix: "run up -d in the project's new directory")
    }
}

extension ChangePlanBuilder {
    /// Lets a workload that was stopped or removed start even if its data directories have been replaced, because the user may
    /// have replaced the files on purpose.
    func allowStartWithReplacedDirectories(of spec: WorkloadSpec, in awaited: inout WorkloadStartWait) {
        let order: PlacementOrder? = facts[awaited.scope]?.orders[spec.workload]
        awaited.acceptsOnlyInstance = order?.subject.isStopped ?? true
        awaited.isFirstStart = order?.isUnstarted ?? true
        guard awaited.isFirstStart else { return }
        // Treat a mounted directory inside the project as new if it is missing. A disk is rarely mounted at such a path, so its
        // absence is unlikely to mean a missing disk. If the workload was created but not started, the directory already exists,
        // so an empty one is new too.
        awaited.newDirectories = spec.mounts.compactMap(\.origin?.path).filter {
            $0.isWithin(path: spec.sourceDirectory)
                && (willCreateDirectory($0) || order != nil && plannedPathState(of: $0) == .emptyDirectory)
        }
    }

    /// Adds a plan step that waits for the workload. If a separate helper workload (a port relay) opens the workload's published
    /// ports, also adds a step that waits for the helper.
    func addWorkloadAndPortRelayWaits(
        for spec: WorkloadSpec, in scope: DeploymentOrderScope, _ reason: WorkloadStartWait.WaitCause,
        _ options: LifecycleOptions = LifecycleOptions(), among others: [WorkloadSpec] = []
    ) {
        var state = WorkloadStartWait(spec.workload, scope, reason)
        state.configureWait(from: options, for: spec, possibleDependents: others)
        if case .restarted = reason { allowStartWithReplacedDirectories(of: spec, in: &state) }
        add(.awaitState(state))
        if spec.published.isEmpty, plannedOrderSubject(of: spec.workload.portRelay, in: scope) != nil {
            add(.awaitState(WorkloadStartWait(spec.workload.portRelay, scope, .restarted)))
        }
    }
}
