// Implements `mesh down`, `start`, `pull` and `build`, which act on selected services of a compose project.

import Applications
import Deployments
import HostSupport
import Identity
import Images
import Planning
import Primitives
import Volumes
import Workloads

final class ProjectServicesCommand: ProjectFileProvider {
    private let project: ParsedProjectFiles
    private let compose: LoadedComposeProject
    private var removedVolumes = CommandOutput(text: "")

    private var request: ParsedProjectCommand { project.request }

    init(_ project: ParsedProjectFiles) throws {
        guard let compose = project.files.compose else {
            throw CommandError(
                "none of the files is a compose file", fix: "use mesh apply, mesh rm and mesh restart",
                exitCode: 2)
        }
        if [.down, .start].contains(project.request.verb) {
            try compose.checkProjectNameCollision(in: project.paths)
        }
        (self.project, self.compose) = (project, compose)
    }

    func makeOutput() throws -> CommandOutput {
        if request.verb == .pull { return try pullImages() }
        if request.verb == .build { return try buildImages() }
        var executor: PlanExecutor = request.makePlanExecutor(source: self)
        try executor.planAndExecute(try commandIntent())
        var answer: CommandOutput = executor.output(json: request.isJSON)
        answer.warning += removedVolumes.warning
        guard request.verb == .down, answer.exitCode == 0 else { return answer }
        let services: [ComposeProjectSummary.Service] = try ComposeProjectSummary(compose).selectedServices(
            request.services)
        let images: String = try ServiceLifecycleCommands.removeImages(of: services, request)
        if !request.isJSON { answer.text += removedVolumes.text + images }
        let left: [String] =
            services.flatMap(\.anonymousVolumes)
            + services.filter(\.hasState).map { "the state of \($0.workload)" }
        if request.has(.volumes), !left.isEmpty {
            answer.warning +=
                Table.sanitized(
                    "note: kept \(left.joined(separator: ", ")); use mesh compose down -v to remove such "
                        + "data too"
                ) + "\n"
        }
        return answer
    }

    private func selectedWorkloads(includingDependencies withNeeds: Bool) throws -> [WorkloadToApply] {
        try project.files.workloads(of: request.services, withNeeds: withNeeds)
    }

    /// Pulls the services' images. As in docker compose, a service with both `build` and `image` is pulled too, and a failure is
    /// then only a warning. Such a service is skipped with `--ignore-buildable`, which `mesh pull` always sets.
    private func pullImages() throws -> CommandOutput {
        let outline = ComposeProjectSummary(compose)
        let built = Set(
            project.files.workloads.compactMap(\.compose).flatMap(\.services).filter { $0.build != nil }.map(
                \.configuration.image.name))
        let unnamed = Set(outline.services.filter(\.hasUnnamedImage).map(\.image))
        let store = ImageStore(paths: project.paths)
        let wanted = Set(
            try selectedWorkloads(includingDependencies: request.has(.includeDeps)).compactMap(\.compose)
                .flatMap(
                    \.services
                )
                .filter { $0.pulling != .never }.map(\.configuration.image.name)
        ).subtracting(unnamed.union([""])).filter {
            request.value(.policy) != "missing"
                || (try? ContainerImageName(parsing: $0)).flatMap(store.image) == nil
        }
        guard !request.has(.diff) else {
            return CommandOutput(text: wanted.sorted().map { "dry run: pull \($0)\n" }.joined())
        }
        var answer: CommandOutput = try ImagePull.pull(
            wanted.subtracting(built).sorted(), into: project.paths
        ).makeOutput(json: request.isJSON)
        if !request.has(.ignoreBuildable), !wanted.isDisjoint(with: built) {
            let others: CommandOutput = try ImagePull.pull(
                wanted.intersection(built).sorted(), into: project.paths
            ).makeOutput(json: false)
            (answer.text, answer.warning) = (answer.text + others.text, answer.warning + others.warning)
        }
        if request.has(.ignorePullFailures) { answer.exitCode = 0 }
        return answer
    }

    private func buildImages() throws -> CommandOutput {
        try project.files.rejectSymlinkEscapes(project.paths)
        try compose.validate()
        let built: [WorkloadToApply] = try selectedWorkloads(
            includingDependencies: request.has(.withDependencies)
        ).filter {
            $0.compose?.services.contains { $0.build != nil } == true
        }
        guard !request.has(.diff) else {
            return CommandOutput(text: built.map { "dry run: build \($0.spec.workload)\n" }.joined())
        }
        var needs = ComposeImageAndFilePreparer(
            paths: project.paths, isFresh: request.has(.pull), rebuilds: true, received: project.received)
        needs.refreshBase = DockerImageSync(request, project.files).importBaseImage
        try needs.pullAndBuildImages(built, projectWorkloads: project.files.workloads)
        var outcomes = WorkloadOutcomes()
        for workload in built {
            outcomes.add(workload.spec.workload, OutcomeText("image is ready", json: "has its image"))
        }
        return outcomes.output(json: request.isJSON)
    }

    // MARK: ProjectFileProvider conformance

    func commandIntent() throws -> PlannerRequest {
        let names: [WorkloadName] = try selectedWorkloads(includingDependencies: false).map(\.spec.workload)
        var options: LifecycleOptions = request.lifecycle
        guard request.verb == .down else {
            if project.received == nil { options.checkout = FilePath.directory(of: compose.source) }
            return .start(
                try selectedWorkloads(includingDependencies: true).map(\.spec.workload),
                named: request.services.isEmpty ? [] : Set(names), options)
        }
        let volumes: [String] = compose.plan.project.namedVolumes.filter {
            request.has(.volumes) && !$0.isExternal
        }
        .map { "\(compose.plan.namespace)/\($0.meshName)" }
        if request.has(.removeOrphans) { options.endsRunsIn = compose.plan.namespace }
        return .down(
            names
                + (request.has(.removeOrphans)
                    ? compose.deployedServicesMissingFromFile(in: project.paths) : []),
            volumes: volumes, options)
    }

    func performProjectOperation(_ operation: ProjectOperation, outcomes: inout WorkloadOutcomes) throws {
        guard case .removeData(let volumes) = operation else {
            preconditionFailure("unexpected operation in mesh \(request.verb)")
        }
        removedVolumes = try VolumeRemover(of: volumes, request.directories).makeOutput(json: false)
    }

    func generatedFiles(of volume: String) throws -> [EmbeddedFile] { try project.generatedFiles(of: volume) }

    func currentContentPath(for path: String) -> String { project.currentlyReadablePath(of: path) }
}
