// Finds the service that `mesh run` names, and runs the operations that must finish before the service's program starts.

import Applications
import Deployments
import HostClient
import HostSupport
import Identity
import Orders
import Planning
import Workloads

final class OneOffRunPreparer: ProjectFileProvider {
    private let request: ParsedProjectCommand
    /// The compose project that defines the service, or nil if no local file does.
    private let project: ParsedProjectFiles?
    private var planned: PlannedRun?

    private var service: String { request.services[0] }
    private var paths: MeshPaths { request.paths }

    init(_ request: ParsedProjectCommand, _ receiver: ProjectReceiver?) throws {
        self.request = request
        project = try OneOffRunPreparer.projectDefiningService(for: request, receiver)
    }

    /// Returns the compose project that defines the service, read with the service's profiles enabled. If there is no such
    /// project, throws if the request needs a compose file, and otherwise returns nil.
    static func projectDefiningService(for given: ParsedProjectCommand, _ receiver: ProjectReceiver?) throws
        -> ParsedProjectFiles?
    {
        let found: ParsedProjectFiles? = try findProjectDefiningService(for: given, receiver)
        guard found != nil || !given.has(.compose) && !given.changesService else {
            throw CommandError(
                "no compose file here has a service \"\(given.services[0])\"",
                fix: "specify the file with -f",
                exitCode: ExecSession.ownFailure)
        }
        return found
    }

    private static func findProjectDefiningService(
        for given: ParsedProjectCommand, _ receiver: ProjectReceiver?
    ) throws
        -> ParsedProjectFiles?
    {
        guard (try? ComposeProjectFiles.filesToApply(given.files, given.selection)) != nil else { return nil }
        let service: String = given.services[0]
        var project = try ParsedProjectFiles(given, receiver)
        if let profiles = project.files.compose?.plan.missingProfiles(of: service), !profiles.isEmpty {
            var request: ParsedProjectCommand = given
            request.selection.profile += profiles
            project = try ParsedProjectFiles(request, receiver)
        }
        if project.files.standaloneService(named: service) != nil {
            try project.files.compose?.validate(isForOtherHost: SSHHost.fromEnvironment() != nil)
            return project
        }
        if let file = given.selection.file.first {
            let names: [String] = project.files.workloads.compactMap(\.compose?.service)
            throw CommandError(
                "there is no service \"\(service)\" in \(file)",
                fix: "use one of: \(names.joined(separator: ", "))",
                exitCode: ExecSession.ownFailure)
        }
        // Throw if the compose file defines the service but mesh can't run that service. Without this error, the service's name
        // could resolve to a workload of another project.
        if try ProjectNameQualifier(given.paths)?.qualifiedWorkloadName(for: service) != nil {
            try project.files.compose?.validate()
        }
        return nil
    }

    func prepare() throws -> PreparedOneOffRun {
        if let project, let workload = project.files.standaloneService(named: service) {
            try project.files.rejectSymlinkEscapes(paths)
            try DockerConflictCheck(request).rejectForeignVolumes(of: [workload], in: project.files.compose)
            if let compose = project.files.compose,
                !request.has(.deps) || workload.configuration.needs.isEmpty
            {
                try DockerImport.requireNoConflictWithDocker(compose, request)
            }
            try DockerImageSync(request, project.files).prepareImages(
                for: [workload], allWorkloads: project.files.workloads, received: project.received)
            if request.has(.deps) { try startDependencies(of: workload, in: project) }
        }
        var executor = PlanExecutor(request.directories, source: self)
        try executor.planAndExecute(try commandIntent())
        for note in executor.plan?.notes ?? [] { UserNotices.send(Table.sanitized(note) + "\n") }
        guard let planned else { preconditionFailure("the plan of a run must end with its program") }
        return PreparedOneOffRun(
            planned, command: request.command, directories: request.directories,
            allowsTerminal: !request.has(.noTerminal))
    }

    private func startDependencies(of workload: WorkloadToApply, in project: ParsedProjectFiles) throws {
        let needs: [StartDependency] = workload.configuration.needs
        guard !needs.isEmpty || request.has(.removeOrphans) else { return }
        let answer: CommandOutput = try ProjectApplier(project, meeting: needs).makeOutput()
        UserNotices.send(answer.warning + answer.text)
        guard answer.exitCode == 0 else {
            throw CommandError(
                "the dependencies of \(service) haven't started", fix: "see the errors above",
                exitCode: ExecSession.ownFailure)
        }
    }

    // MARK: ProjectFileProvider conformance

    func commandIntent() throws -> PlannerRequest {
        var run: OneOffRunRequest =
            try project.map(makeRunRequest) ?? OneOffRunRequest(try loadDeployedWorkload(), of: nil)
        (run.hasCommand, run.host, run.isLocal) = (
            !request.command.isEmpty, request.host, request.has(.local)
        )
        return .run(run)
    }

    private func makeRunRequest(fromProject project: ParsedProjectFiles) throws -> OneOffRunRequest {
        var files: ApplyInputFiles = project.files
        // If the command may run on another host, resolve the image's digest and classify each mount, for example as data. The
        // other host needs both results.
        if let name = files.standaloneService(named: service)?.spec.workload,
            project.received != nil || DomainHosts.connectIfRunning(paths) != nil
                || DeploymentOrderDiskReader.readDeploymentOrder(
                    forKey: PlacementOrder.storeKey(of: name), scope: .domain, in: paths)?.spec != nil
        {
            try files.resolveImages(in: paths, pulling: [name])
            try files.classifyMounts(paths)
        }
        guard let workload = files.standaloneService(named: service) else {
            throw CommandError("the service \(service) is no longer in the file", fix: "repeat the command")
        }
        let planned: ResolvedProject = project.plannerInput(for: [workload])
        return OneOffRunRequest(planned.workloads[0], of: planned)
    }

    private func loadDeployedWorkload() throws -> WorkloadToApply {
        func runError(_ what: String, fix: String) -> CommandError {
            CommandError(what, fix: fix, exitCode: ExecSession.ownFailure)
        }
        let text: String = try ProjectNameQualifier(paths)?.qualifiedWorkloadName(for: service) ?? service
        guard let runner = try RunnerClient.connectOrStartIfWorkloadsExist(request.directories) else {
            throw runError(
                "no compose file here has a service \"\(text)\", and no managed workload has that name",
                fix: "specify the file with -f")
        }
        let specs: [WorkloadName: WorkloadSpec] = DeploymentOrderDiskReader.specs(in: runner.paths)
        let name: WorkloadName = try ManagedNames.resolveWorkloads([text], among: specs.mapValues(\.source))[
            0]
        guard let spec = specs[name], !spec.isOutline else {
            throw runError(
                "this host may not read the deployed configuration of \(name)",
                fix: "run this command on a host that may run the workload (mesh hosts)")
        }
        guard let configuration = spec.readConfiguration() else {
            throw runError("cannot read the deployed configuration of \(name)", fix: "apply its file again")
        }
        return WorkloadToApply(spec: spec, configuration: configuration)
    }

    func performProjectOperation(_ operation: ProjectOperation, outcomes: inout WorkloadOutcomes) throws {
        switch operation {
        case .installFiles:
            try project?.installAndRereadReceivedFiles()
            try project?.files.rejectSymlinkEscapes(paths)
        case .writeFiles(let names): try project?.writeSecretsAndSupportFiles(for: names)
        case .runOnce(let run):
            // The run may create the project's first volumes. Without a record, later commands would attribute those volumes to
            // an earlier release, and would follow the symbolic links in the project's path.
            if run.host != nil { try project?.files.compose?.saveToKnownProjects(in: paths) }
            planned = run
        default: preconditionFailure("unexpected operation in a run")
        }
    }

    func generatedFiles(of volume: String) throws -> [EmbeddedFile] {
        try project?.generatedFiles(of: volume) ?? []
    }

    func currentContentPath(for path: String) -> String { project?.currentlyReadablePath(of: path) ?? path }
}

extension ApplyInputFiles {
    /// Returns a compose service with a config that runs it alone, without the services that share its network.
    func standaloneService(named text: String) -> WorkloadToApply? {
        for var workload in workloads {
            let names: [String] = [InstanceName(text).workload, text]
            let isFirst: Bool = names.contains {
                [workload.compose?.service, workload.spec.workload.description].contains($0)
            }
            let members: [ComposeWorkload] = workload.compose?.members ?? []
            if members.isEmpty, isFirst { return workload }
            guard !members.isEmpty,
                let index = members.firstIndex(where: { names.contains($0.service) }) ?? (isFirst ? 0 : nil)
            else { continue }
            workload.configuration = workload.configuration.singleProgramConfiguration(
                for: workload.configuration.programs[index])
            return workload
        }
        return nil
    }
}
