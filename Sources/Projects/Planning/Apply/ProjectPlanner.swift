// Plans `mesh apply` and `mesh up`.
//
// A workload is deployed to all joined hosts (domain scope) if this host has a key that may sign deployments of that workload.
// Otherwise the workload is deployed only to this host (host scope). The scope determines the random salt in the workload's
// config, which host stores its volumes, and which files are sent with the deployment.

import AgentLogic
import Applications
import Identity
import Orders
import Primitives
import Workloads

struct ProjectPlanner {
    private let draft: ChangePlanBuilder
    private let project: ResolvedProject
    private let options: ApplyOptions
    private var facts: PlannerInputFacts { draft.facts }

    init(_ draft: ChangePlanBuilder, _ project: ResolvedProject, _ options: ApplyOptions) {
        self.draft = draft
        self.project = project
        self.options = options
    }

    func plan() throws(PlanRefusal) {
        var workloads: [WorkloadToApply] = project.workloads.filter {
            options.selection?.contains($0.spec.workload) != false || draft.defect == .ignoresSelection
        }
        let selected: Set<WorkloadName> = Set(workloads.map(\.spec.workload))
        for index in workloads.indices where options.ignoresMissingNeeds {
            workloads[index].spec.needs = draft.dependenciesMetOrStarting(
                workloads[index].spec.needs, starting: selected)
        }
        if options.lifecycle.stopTimeout != nil { try draft.requireStopTimeoutSupport(of: selected.sorted()) }
        if project.hasAlerts, facts.domain != nil, facts.operatorNames?.contains(.everything) != true {
            throw .alertsNeedManager
        }
        try NameOwnershipCheck(draft).validate(project.workloads.map(\.spec))
        try addOperationsThatRequireReplanning(workloads)
        let kept: [WorkloadSpec] = workloads.map(\.spec).filter {
            options.keepsExisting && currentSpec(of: $0.workload) != nil
        }
        workloads.removeAll { options.keepsExisting && currentSpec(of: $0.spec.workload) != nil }
        draft.planSecretsConfigsAndBindDirectories(for: workloads.map(\.spec.workload), in: project)
        draft.add(.project(.keepSources))
        try StaleBindDirectoryValidator(draft).rejectStaleBindDirectories(in: workloads)
        BindMountDirectoryPreserver(draft, isReceived: project.isReceived).keepPreviousDirectories(
            of: &workloads)
        var homes: VolumeHomeAssignments = try determineVolumeHomeHosts(of: &workloads)
        guard draft.openQuestions.isEmpty else { return }

        let orphans: [WorkloadName] = options.removesOrphans ? project.departed : []
        try SharedNetworkLinker.allowCallsWithDeployedServices(&workloads, excluding: orphans, draft)
        var directories = ProjectDirectoryArchiver(draft)
        let parts: [WorkloadWithOrderScope] = prepareWorkloadsForDeployment(workloads, archiver: &directories)
        guard draft.openQuestions.isEmpty else { return }
        var rollout = Rollout(draft, options)
        rollout.computeVolumeGroupKeys(
            for: parts.filter { $0.scope == .domain }.map(\.workload.spec), homeHosts: homes)
        for spec in StartDependency.sorted(kept, by: { $0 }) {
            try rollout.addStepsReusingDeployedSpec(for: spec, in: deploymentScope(of: spec.workload))
        }
        for part in parts {
            try rollout.addWorkloadStep(for: part.workload, in: part.scope, homeHosts: &homes)
        }
        for scope in DeploymentOrderScope.allCases {
            try BindMountEditPlanner(draft, scope).planEditDeliveries(for: rollout.specs(in: scope)) { spec in
                project.workloads.first { $0.spec.workload == spec.workload }?.spec.sourceDirectory
            }
        }

        try SharedNetworkLinker(project.workloads.map(\.spec)).planNetworkRuleUpdates(
            for: project.neighbours, draft)
        // Send the directories before deploying the workloads, because a host rejects a workload if it lacks that workload's directory.
        if !directories.new.isEmpty { draft.add(.offerFiles(directories.new, isForManagers: false)) }
        let displaced: [WorkloadName] = orphans.filter { holdsPortOrSiteAddress($0, neededBy: workloads) }
        var cleanup: [PlannedOperation] = []
        for operation in try removalOperations(of: displaced) {
            // Defer deleting the secrets and archives of a service that was removed from the file. The replacing service may need
            // them, but isn't deployed yet, so nothing would protect them from deletion.
            if case .removeFiles = operation { cleanup.append(operation) } else { draft.add(operation) }
        }
        stopRemovedServicesWriting(toVolumes: rollout.newVolumes)
        removeUnneededPortRelays(of: parts)
        rollout.addDeployAndWaitOperationsToPlan()
        let waits: [PlannedOperation] = (options.awaitedNeeds + rollout.dependenciesOfUnchanged).map {
            .awaitNeed($0, deploymentScope(of: $0.workload))
        }
        if !waits.isEmpty { draft.add(.unlessFailed(nil, subject: nil, waits)) }
        addPostDeploymentOperations(workloads)
        draft.plan.operations += cleanup
        let rest: [PlannedOperation] = try removalOperations(of: orphans.filter { !displaced.contains($0) })
        if !rest.isEmpty { draft.add(.unlessFailed(nil, subject: nil, rest)) }
    }

    private func deploymentScope(of name: WorkloadName) -> DeploymentOrderScope {
        facts.mayDeployDomainWide(name) ? .domain : .host
    }

    private func currentSpec(of name: WorkloadName) -> WorkloadSpec? {
        facts[deploymentScope(of: name)]?.orders[name]?.spec ?? facts.own.orders[name]?.spec
    }

    /// Adds the operations that must run before the deployment, such as joining other hosts or importing from Docker. Each
    /// changes the project or the set of hosts, so each is followed by `planAgain`.
    private func addOperationsThatRequireReplanning(_ workloads: [WorkloadToApply]) throws(PlanRefusal) {
        func addOperationsThenPlanAgain(_ operations: PlannedOperation...) {
            draft.plan.operations += operations + [.planAgain]
        }
        if project.isStaged { addOperationsThenPlanAgain(.project(.installFiles)) }
        if facts.couldJoin { addOperationsThenPlanAgain(.joinDomain) }
        if let docker = options.docker {
            let move = try DockerMigrationPlan(docker, started: Set(workloads.map(\.spec.workload)), draft)
            addOperationsThenPlanAgain(.project(.stopDocker(move)), .project(.copyFromDocker(move)))
        }
        if options.invitations > 0 {
            addOperationsThenPlanAgain(.project(.invite(hosts: options.invitations)))
        }

        let operated: [WorkloadToApply] = workloads.filter { facts.mayDeployDomainWide($0.spec.workload) }
        addNoteThatWorkloadsRunOnlyHere(
            workloads.map(\.spec.workload).filter { !facts.mayDeployDomainWide($0) })
        guard !operated.isEmpty else { return }
        let names = Set(operated.map(\.spec.workload))
        let sharing = StandaloneToDomainMigration(
            names.union(operated.flatMap(\.spec.needs).map(\.workload)), draft)
        if let name = sharing.duplicates.first(where: names.contains) {
            throw .invalid(
                "this host has a local duplicate of \(name), which the domain also runs; nothing was changed",
                fix: "remove the duplicate first: mesh rm \(name)")
        }
        if try sharing.addTransferOperationsToPlan() { addOperationsThenPlanAgain() }
    }

    private func addNoteThatWorkloadsRunOnlyHere(_ names: [WorkloadName]) {
        guard facts.domain != nil, !names.isEmpty else { return }
        guard facts.operatorNames == nil else {
            return draft.plan.notes.append(
                "note: this host's operator key doesn't cover "
                    + "\(names.map(\.description).joined(separator: ", ")),"
                    + " which will run only here")
        }
        draft.plan.notes.append(
            "note: this host has no operator key, so the workloads run only here; apply them on a manager"
                + " to let any host run them")
        if let advice = draft.queryText(.managerAdvice) { draft.plan.notes.append("note: \(advice)") }
    }

    /// Determines which host stores each volume, from the current deployments and from the hosts on which bind mounts' data started.
    private func determineVolumeHomeHosts(of workloads: inout [WorkloadToApply]) throws(PlanRefusal)
        -> VolumeHomeAssignments
    {
        func specsDeployedToDomain(of workloads: [WorkloadToApply]) -> [WorkloadSpec] {
            workloads.filter { facts.mayDeployDomainWide($0.spec.workload) }.map(\.specWithDataVolumes)
        }
        let works: [DeployedWorkloadList.PlacedWorkload] = facts.domain?.view.list.works ?? []
        let applied: [WorkloadSpec] = specsDeployedToDomain(of: workloads)
        var homes = VolumeHomeAssignments(standing: works, applied: applied)
        if let domain = facts.domain {
            homes.findProjectGroups(deployedSpecs: draft.domainSpecs, hosts: domain.view.hosts)
        }
        if let domain = facts.domain, applied.contains(where: { !$0.mounts.isEmpty }) {
            var origins = BindMountOriginResolver(domain, applied: applied.map(\.workload), draft)
            try origins.validateEnclosingBindsKeepData(project.absorbed)
            origins.resolveOrigins(&workloads, &homes)
            homes.updateAppliedSpecs(specsDeployedToDomain(of: workloads))
        }
        let volumes = Set(applied.flatMap(\.volumes))
        for split in SplitHomeVolume.conflicts(in: works) where volumes.contains(split.volume) {
            draft.plan.notes.append("warning: \(split.problem.what); \(split.problem.fix)")
        }
        return homes
    }

    /// A workload to deploy, and whether it goes to this host alone or to the whole domain. The workload may be a relay that
    /// opens another workload's published ports.
    private struct WorkloadWithOrderScope {
        let workload: WorkloadToApply
        let scope: DeploymentOrderScope
    }

    private func prepareWorkloadsForDeployment(
        _ workloads: [WorkloadToApply], archiver directories: inout ProjectDirectoryArchiver
    )
        -> [WorkloadWithOrderScope]
    {
        var keys = BackupKeyAssigner(applied: workloads.map(\.spec), draft)
        var addresses = InstanceAddressingPlanner(applied: workloads.map(\.spec), draft)
        var parts: [WorkloadWithOrderScope] = []
        for var workload in StartDependency.sorted(workloads, by: \.spec) {
            let scope: DeploymentOrderScope = deploymentScope(of: workload.spec.workload)
            let current: WorkloadSpec? = currentSpec(of: workload.spec.workload)
            keys.assignBackupKeyID(to: &workload.spec, previousSpec: current)
            directories.attachArchivesToMounts(of: &workload.spec, previousSpec: current, in: scope)
            addresses.assignSharedOrInstanceAddresses(to: &workload, previousSpec: current, in: scope)
            let carrying: WorkloadToApply = FileEmbedder(draft).embeddingFilesAndPinningImages(
                of: workload, in: scope)
            parts += PortPublishingPlanner(scope: scope, draft: draft).workloadAndPortRelayToDeploy(
                for: carrying, replacing: current
            )
            .map {
                WorkloadWithOrderScope(workload: $0, scope: scope)
            }
        }
        return parts
    }

    /// Stops services that were removed from the file if a new service uses their volumes. Otherwise the old and new instances of
    /// a renamed service would write to the same data.
    private func stopRemovedServicesWriting(toVolumes taken: Set<String>) {
        for scope in DeploymentOrderScope.allCases where !taken.isEmpty {
            var orders: [PlannedDeploymentOrder] = []
            for name in project.departed where scope == .host || facts.mayDeployDomainWide(name) {
                guard case .run(let spec, false, let turn)? = draft.plannedOrderSubject(of: name, in: scope)
                else {
                    continue
                }
                let written: [String] =
                    (spec.configurationWithoutPeers?.writableVolumes ?? [])
                    + spec.mounts.filter { $0.isBackedByImplicitVolume && !$0.isReadOnly }.map {
                        spec.qualifiedName(ofVolume: $0.volume)
                    }
                guard let volume = written.first(where: taken.contains) else { continue }
                guard options.removesOrphans || !project.ofOtherFiles.contains(name) else {
                    draft.plan.notes.append(
                        "warning: a new service shares \(volume) with \(name), which comes from another file and keeps"
                            + " running; if the new service replaces it, use --remove-orphans")
                    continue
                }
                let cause: String = "it is no longer in the file, and a new service uses \(volume)"
                orders.append(
                    PlannedDeploymentOrder(name, .run(spec, isStopped: true, turn: turn), because: cause))
                draft.plan.notes.append("note: \(name) is stopped, since \(cause)")
            }
            draft.addDeploymentOrders(orders, in: scope)
            if !orders.isEmpty { draft.add(.awaitEnd(orders.map(\.name), scope)) }
        }
    }

    /// Removes the port relays of workloads that no longer publish ports, or that now open their ports directly.
    private func removeUnneededPortRelays(of parts: [WorkloadWithOrderScope]) {
        let kept = Set(parts.map(\.workload.spec.workload))
        for scope in DeploymentOrderScope.allCases {
            let relays: [WorkloadName] = parts.filter {
                $0.scope == scope && $0.workload.spec.published.isEmpty
            }
            .map(\.workload.spec.workload.portRelay)
            .filter { !kept.contains($0) && draft.plannedOrderSubject(of: $0, in: scope) != nil }
            draft.addDeploymentOrders(
                relays.map { PlannedDeploymentOrder($0, .remove($0), because: "no port needs it") }, in: scope
            )
            if !relays.isEmpty { draft.add(.awaitEnd(relays, scope)) }
        }
    }

    private func addPostDeploymentOperations(_ workloads: [WorkloadToApply]) {
        var sources: [String: [WorkloadName]] = [:]
        for spec in workloads.map(\.spec) where deploymentScope(of: spec.workload) == .domain {
            guard let digest = spec.appliedSource?.digest,
                digest != currentSpec(of: spec.workload)?.appliedSource?.digest
            else { continue }
            sources[digest, default: []].append(spec.workload)
        }
        if !sources.isEmpty { draft.add(.offerFiles(sources, isForManagers: true)) }
        let sites: [WorkloadName] = workloads.filter { !$0.spec.placement.sites.isEmpty }.map(\.spec.workload)
        if !sites.isEmpty, options.starts { draft.add(.project(.awaitSites(sites))) }
        if project.hasAlerts { draft.add(.project(.setAlerts)) }
        draft.add(.sweepArchives(workloads.compactMap { currentSpec(of: $0.spec.workload) }))
    }

    // MARK: Orphaned services

    private func removalOperations(of orphans: [WorkloadName]) throws(PlanRefusal) -> [PlannedOperation] {
        guard !orphans.isEmpty else { return [] }
        return try draft.extractOperationsAdded { () throws(PlanRefusal) in
            try LifecyclePlanner(draft, options.lifecycle).planDownCommand(orphans, removingVolumes: [])
        }.map { operation in
            // Report the removal of services that are no longer in the file on standard error. Scripts parse standard output, and
            // expect it to name only the file's services.
            guard case .confirmEnd(let name, let scope, let text, _) = operation else { return operation }
            return .confirmEnd(name, scope, report: text, isRemark: true)
        }
    }

    /// Returns whether an orphaned service holds a port or site address that one of the applied workloads needs.
    private func holdsPortOrSiteAddress(_ orphan: WorkloadName, neededBy workloads: [WorkloadToApply]) -> Bool
    {
        func ingressClaims(_ sites: [WebsiteConfiguration], _ lines: [PortPublication]) -> [PortOrSiteClaim] {
            lines.map { .published($0.port) } + sites.flatMap { $0.names.map($0.claimOnSiteAddress) }
        }
        let wanted = Set(
            workloads.flatMap { ingressClaims($0.spec.placement.sites, $0.configuration.publish) })
        return [orphan, orphan.portRelay].compactMap(currentSpec).contains { spec in
            let lines: [PortPublication] = spec.published + (spec.configurationWithoutPeers?.publish ?? [])
            return !wanted.isDisjoint(with: ingressClaims(spec.placement.sites, lines))
        }
    }
}

extension ChangePlanBuilder {
    /// Plans writing secrets and configs, and creating the missing directories of bind mounts. A directory isn't created if an
    /// existing deployment already refers to it, because the directory's data may be on another host.
    func planSecretsConfigsAndBindDirectories(for names: [WorkloadName], in project: ResolvedProject) {
        add(.project(.writeFiles(names)))
        let missing: [String] = names.flatMap { project.bindDirectories[$0] ?? [] }.filter {
            plannedPathState(of: $0) == .missing(isCreatable: true)
        }
        let ordered: Set<String> = missing.isEmpty ? [] : Set(facts.specs.flatMap(\.paths))
        for path in missing where !ordered.contains(path) { planDirectoryCreation(path) }
    }
}
