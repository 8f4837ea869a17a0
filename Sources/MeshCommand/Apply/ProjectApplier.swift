// Implements `mesh apply` and `mesh up`: validates the files, pulls or builds their images, and runs the planner's operations
// with the executor.

import Applications
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Inspection
import Orders
import Planning
import Primitives
import Volumes
import Workloads

final class ProjectApplier: ProjectFileProvider {
    private let project: ParsedProjectFiles
    /// The input files of the most recent plan, after deciding how mesh treats each of their mounts.
    private var applied: ApplyInputFiles
    /// The selected workloads of the last plan.
    private var workloads: [WorkloadToApply] = []
    private var archives: [ProjectSourceArchiver.PendingArchive] = []
    /// Messages for standard error: `readingNotes` from reading the project, and `operationNotes` from running the operations.
    private var readingNotes: [String] = []
    private var operationNotes: [String] = []
    /// The services that `--renew-anon-volumes` has removed.
    private var renewed: Set<WorkloadName> = []
    private var move: DockerImport?
    private var invitation: CommandOutput?

    /// The dependencies to start for a one-off `mesh run`, or nil for `up`.
    private let needs: [StartDependency]?

    private var request: ParsedProjectCommand { project.request }
    private var paths: MeshPaths { request.paths }
    private var isPreview: Bool { request.has(.diff) }

    init(_ project: ParsedProjectFiles, meeting needs: [StartDependency]? = nil) {
        self.project = project
        self.needs = needs
        applied = project.files
    }

    /// The workloads that the command applies.
    private func selectedWorkloads(in files: ApplyInputFiles) throws(CommandError) -> [WorkloadToApply] {
        if let needs { return files.workloadsWithDependencies(named: needs.map(\.workload)) }
        return try files.workloads(of: request.services, withNeeds: !request.has(.noDeps))
    }

    func makeOutput() throws -> CommandOutput {
        try validateFiles()
        let started: [WorkloadToApply] = try selectedWorkloads(in: project.files)
        if let compose = project.files.compose {
            try DockerConflictCheck(request).rejectLegacyProjectName(of: compose)
        }
        if request.has(.fromDocker) { return try migrateProjectFromDocker() }
        if let compose = project.files.compose, !isPreview, !started.isEmpty {
            try DockerImport.requireNoConflictWithDocker(compose, request)
            try DockerConflictCheck(request).rejectForeignVolumes(of: started, in: compose)
        }
        return try applyProject()
    }

    private func validateFiles() throws {
        let files: ApplyInputFiles = project.files
        try files.rejectSymlinkEscapes(paths)
        try files.compose?.validate()
        if case let problems = ReservedNamespaceChecks.namespaceViolations(in: files.workloads),
            let file = problems.first?.file
        {
            throw ConfigurationFailure(file: file, problems: problems)
        }
        try files.compose?.checkProjectNameCollision(in: paths)
        _ = try PlacementSettingsResolver.fillInPlacementSettings(
            of: files.workloads, restrictedTo: request.host)
        try files.manifests?.validate()
    }

    private func migrateProjectFromDocker() throws -> CommandOutput {
        guard let compose = project.files.compose else {
            throw CommandError(
                "none of the files is a compose file", fix: "specify a compose file", exitCode: 2)
        }
        // Survive SIGHUP and SIGPIPE, so that a closed terminal doesn't end this process while the project is stopped in both
        // docker and mesh. An empty handler is used so that child processes keep the default action.
        for number in [SIGHUP, SIGPIPE] { signal(number) { _ in } }
        move = try DockerImport(compose, request)
        try move?.importContainerImages(of: project.files.workloads)
        let names: [WorkloadName] = project.files.workloads.map(\.spec.workload)
        var answer: CommandOutput
        do { answer = try applyProject() } catch {
            guard let outcome = move?.rollBackToDocker(stopping: names) else { throw error }
            let failure = CommandError(error)
            throw CommandError("\(failure.what); \(outcome)", fix: failure.fix, exitCode: failure.exitCode)
        }
        guard answer.exitCode == 0 else {
            answer.warning +=
                (move?.rollBackToDocker(stopping: names)).map { Table.sanitized("mesh: \($0)") + "\n" } ?? ""
            return answer
        }
        try move?.markImportComplete()
        let lines: String = ProjectApplier.sanitizedText(move?.lines ?? [])
        if request.isJSON { answer.warning += lines } else { answer.text = lines + answer.text }
        return answer
    }

    private func applyProject() throws -> CommandOutput {
        if !isPreview {
            try DockerImageSync(request, project.files).prepareImages(
                for: try selectedWorkloads(in: project.files), allWorkloads: project.files.workloads,
                received: project.received)
        }
        try resolveImages()
        var executor: PlanExecutor = request.makePlanExecutor(source: self)
        guard !isPreview else {
            let plan: ChangePlan = try executor.makePlan(for: try commandIntent())
            var outcomes: WorkloadOutcomes = plan.preview
            if let alerts = applied.alerts {
                outcomes.addAlertsOutcome(OutcomeText(try alerts.alertReceiverDiffLine(paths: paths)))
            }
            return try makeOutput(for: outcomes, plan: plan)
        }
        if request.has(.renewAnonVolumes) {
            try removeServicesToRenewVolumes(plan: try executor.makePlan(for: try commandIntent()))
        }
        try executor.planAndExecute(try commandIntent())
        operationNotes += executor.remarks.filter { _ in !request.isJSON }
        // Delete images older than the previous version, which are no longer needed.
        if request.shouldPull || request.shouldBuild { try? ImageStore(paths: paths).removeUnusedImageData() }
        return try makeOutput(for: executor.outcomes, plan: executor.plan)
    }

    private func resolveImages() throws {
        let pulled: [WorkloadToApply] = isPreview ? [] : try selectedWorkloads(in: project.files)
        try project.files.resolveImages(
            in: paths, pulling: Set(pulled.map(\.spec.workload)), isFresh: request.shouldPull)
    }

    /// Removes the services that a plan would replace, so that they start with empty anonymous volumes.
    private func removeServicesToRenewVolumes(plan: ChangePlan) throws {
        for case .awaitState(let state) in plan.flattened {
            if case .applied(.restart, _) = state.reason { renewed.insert(state.name) }
        }
        guard let compose = applied.compose, !renewed.isEmpty else { return }
        var data = RemovedServiceData()
        data.anonymousVolumes = ComposeProjectSummary(compose).services.filter {
            renewed.contains($0.workload)
        }
        .flatMap(\.anonymousVolumes)
        var executor: PlanExecutor = request.makePlanExecutor()
        try executor.planAndExecute(.discard(renewed.sorted(), data, request.lifecycle))
        UserNotices.send(executor.output(json: false).warning)
    }

    private func makeApplyOptions(for chosen: Set<WorkloadName>) throws -> ApplyOptions {
        var options = ApplyOptions()
        (options.selection, options.lifecycle, options.awaitedNeeds) = (
            chosen, request.lifecycle, needs ?? []
        )
        (options.starts, options.keepsExisting) = (!request.has(.noStart), request.has(.noRecreate))
        (options.removesOrphans, options.ignoresMissingNeeds) = (
            request.has(.removeOrphans), request.has(.noDeps)
        )
        let named = Set(
            needs == nil
                ? try applied.workloads(of: request.services, withNeeds: false).map(\.spec.workload) : [])
        if request.has(.forceRecreate) || request.has(.renewAnonVolumes) { options.recreated = named }
        if request.has(.alwaysRecreateDeps) { options.recreated.formUnion(chosen.subtracting(named)) }
        if request.has(.renewAnonVolumes), !renewed.isEmpty { options.recreated = renewed }
        if request.has(.compose), let compose = applied.compose {
            for service in ComposeProjectSummary(compose).services {
                options.follows[service.workload, default: []] += service.follows
            }
        }
        options.invitations = invitation == nil ? request.invitations : 0
        options.docker = try move?.projectAwaitingImport(from: applied)
        return options
    }

    // MARK: ProjectFileProvider conformance

    func commandIntent() throws -> PlannerRequest {
        applied = project.files
        try applied.classifyMounts(paths)
        applied.recordIneffectiveSettings(
            isInDomain: request.invitations != 0 || DomainHosts.isEligibleForDomainScheduling(paths),
            paths: paths)
        readingNotes = try StartDependencyValidator(applied.workloads, in: paths).notes
        let departed: [WorkloadName] =
            applied.compose?.deployedServicesMissingFromFile(
                in: paths, includingOtherFiles: request.has(.compose) && request.has(.removeOrphans)) ?? []
        var all: [WorkloadToApply] = try SiteDeployment.resolveSiteDetails(
            of: PlacementSettingsResolver.fillInPlacementSettings(
                of: applied.workloads, restrictedTo: request.host),
            removing: request.has(.removeOrphans) ? departed : [], directories: request.directories)
        let sources: [ProjectSourceArchiver] = ProjectSourceArchiver.archivers(
            for: all, compose: applied.compose, manifests: applied.manifests,
            projectName: request.selection.projectName,
            options: request.host.map { ["--on", $0] } ?? [])
        archives = sources.compactMap {
            $0.makeArchiveAndRecordDigest(for: &all, paths, warnings: &readingNotes)
        }
        let chosen = Set(try selectedWorkloads(in: applied).map(\.spec.workload))
        workloads = all.filter { chosen.contains($0.spec.workload) }
        readingNotes += ShadowedImageVolumeCheck.hiddenDataWarnings(for: workloads, paths)

        var planned: ResolvedProject = project.plannerInput(for: all)
        planned.absorbed = applied.mounts.absorbed
        planned.departed = departed
        if !departed.isEmpty {
            planned.ofOtherFiles = applied.compose?.servicesFromOtherComposeFiles(in: paths) ?? []
        }
        planned.neighbours = applied.compose?.networks.others.map(\.workload) ?? []
        planned.hasAlerts = applied.alerts != nil
        return .apply(planned, try makeApplyOptions(for: chosen))
    }

    func performProjectOperation(_ operation: ProjectOperation, outcomes: inout WorkloadOutcomes) throws {
        switch operation {
        case .installFiles:
            try project.installAndRereadReceivedFiles()
            try validateFiles()
            try resolveImages()
        case .invite(let hosts):
            invitation = try Invitation(hosts: hosts, managers: true, directories: request.directories)
                .issueToken()
        case .stopDocker(let plan):
            try project.files.compose?.saveToKnownProjects(in: paths)
            try move?.stopDockerContainers(for: plan)
        case .copyFromDocker(let plan): try move?.copyVolumesAndRecord(plan)
        case .writeFiles(let names): try project.writeSecretsAndSupportFiles(for: names)
        case .keepSources:
            operationNotes =
                archives.compactMap { $0.store(in: paths) }
                + WorkloadImageResolver.saveRegistryAccessForUpdates(of: workloads, in: paths)
        case .awaitSites: try SiteDeployment.waitUntilSitesServed(workloads, paths, &outcomes)
        case .setAlerts:
            operationNotes +=
                try applied.alerts?.storeAndAwaitDistribution(
                    directories: request.directories, outcomes: &outcomes) ?? []
        case .removeData, .runOnce: preconditionFailure("unexpected operation in an apply")
        }
    }

    func generatedFiles(of volume: String) throws -> [EmbeddedFile] { try project.generatedFiles(of: volume) }

    func currentContentPath(for path: String) -> String { project.currentlyReadablePath(of: path) }

    // MARK: Command output

    private static func sanitizedText(_ lines: [String]) -> String {
        lines.map { Table.sanitized($0) + "\n" }.joined()
    }

    private func makeOutput(for outcomes: WorkloadOutcomes, plan: ChangePlan?) throws -> CommandOutput {
        let names: [WorkloadName] = workloads.map(\.spec.workload)
        var lines: [String] = applied.workloads.flatMap { workload in
            workload.notes.map { "\($0.file ?? workload.spec.source):\($0.line): note: \($0.error)" }
        }
        lines += (applied.compose?.notes ?? []) + (applied.manifests?.notes ?? [])
        lines += applied.skipped.map { "\($0): note: skipped, because it defines no workload" }
        lines +=
            (plan?.notes ?? [])
            + [try UnencryptedOrderChecks.noteAboutUnencryptedOrders(of: names, paths: paths)].compactMap {
                $0
            }
        lines += (plan?.linked ?? []).map {
            "note: \($0) \(isPreview ? "would share" : "now shares") a network with this project"
        }
        lines +=
            operationNotes + readingNotes
            + (applied.compose?.notesOnServicesRemovedFromFile(
                in: paths, includesProfiles: !request.has(.compose))
                ?? [])
        lines +=
            HostResourceLimitSupport.unenforcedLimitNotes(for: workloads.map(\.configuration))
            + (isPreview ? [] : closedPortWarnings())
        lines += TakeoverReport.takeoverNotesForPlan(for: workloads.map(\.spec), paths)
        lines += isPreview ? [] : SyncReport.notesAfterApply(of: workloads.map(\.spec), paths)
        lines +=
            MovedBindMountReport.unusedDirectoryMessages(of: names, paths).map { "note: \($0)" }
            + applied.warnings
        lines += PoolCallWarnings.warnings(for: workloads.map(\.configuration), paths)

        var answer: CommandOutput = outcomes.output(json: request.isJSON)
        answer.warning = (invitation?.warning ?? "") + ProjectApplier.sanitizedText(lines) + answer.warning
        guard !isPreview else { return answer }
        if invitation == nil, applied.alerts != nil || plan?.needsStartAtBoot == true,
            let advice = RunnerBootUnit().advice
        {
            answer.warning += "note: \(advice)\n"
        }
        if !request.isJSON { appendHostFailureRiskSummary(to: &answer) }
        if let invitation { answer.text += "\n" + invitation.text }
        return answer
    }

    private func closedPortWarnings() -> [String] {
        var names = Set(
            workloads.filter { !$0.spec.published.isEmpty || !$0.configuration.publish.isEmpty }.map(
                \.spec.workload))
        if workloads.contains(where: { !$0.spec.placement.sites.isEmpty }) { names.insert(.sites) }
        guard !names.isEmpty else { return [] }
        return ClosedPortCheck.findClosedPorts(of: names, paths).map {
            "warning: \($0.subject): \($0.text); \($0.fix)"
        }
    }

    /// Adds a summary of what losing a host would mean. If standard output isn't a terminal, only data at risk is reported, on
    /// standard error, because scripts parse the output.
    private func appendHostFailureRiskSummary(to answer: inout CommandOutput) {
        let isShown: Bool = isatty(STDOUT_FILENO) == 1
        let names = Set(workloads.map(\.spec).filter { isShown || !$0.volumes.isEmpty }.map(\.workload))
        guard !names.isEmpty, let summary = try? HostLossReport(paths).summarizeWorstHostLoss(for: names)
        else {
            return
        }
        if isShown {
            answer.text += Table.sanitized(summary.text) + "\n"
        } else if !summary.isWell {
            answer.warning += Table.sanitized("note: \(summary.text)") + "\n"
        }
    }
}

extension ChangePlan {
    /// Whether the plan starts a new workload or applies one in a domain, so that mesh should be set up to start at boot.
    fileprivate var needsStartAtBoot: Bool {
        flattened.contains { operation in
            guard case .awaitState(let state) = operation, case .applied(let change, _) = state.reason else {
                return false
            }
            return change == .new || state.scope == .domain
        }
    }
}
