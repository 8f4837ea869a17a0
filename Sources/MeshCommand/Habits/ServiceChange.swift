// `mesh down`, `start`, `pull` and `build`, which act on some services of a compose project.

import Applications
import Deployments
import HostSupport
import Identity
import Planning
import Workloads

final class ServiceChange: ProjectSource {
    private let project: RequestedProject
    private let compose: AppliedCompose
    private var removedVolumes = CommandOutput(text: "")

    private var request: ProjectRequest { project.request }

    init(_ project: RequestedProject) throws {
        guard let compose = project.files.compose else {
            throw CommandError(
                "none of these is a compose file", fix: "use mesh apply, mesh rm and mesh restart",
                exitCode: 2)
        }
        try compose.refuseOutsiders(in: project.paths)
        (self.project, self.compose) = (project, compose)
    }

    func answer() throws -> CommandOutput {
        if request.verb == .pull { return try pull() }
        if request.verb == .build { return try build() }
        var executor = PlanExecutor(request.directories, source: self)
        try executor.run(try intent())
        var answer: CommandOutput = executor.answer(json: request.isJSON)
        answer.warning += removedVolumes.warning
        if !request.isJSON { answer.text += removedVolumes.text }
        return answer
    }

    private func chosen(withNeeds: Bool) throws -> [AppliedWorkload] {
        try project.files.workloads(of: request.services, withNeeds: withNeeds)
    }

    private func pull() throws -> CommandOutput {
        let all: [ComposeWorkload] = project.files.workloads.compactMap(\.compose).flatMap(\.services)
        let built: [String] = all.filter { $0.build != nil }.map(\.configuration.image.name)
        let wanted: [String] = try chosen(withNeeds: false).compactMap(\.compose).flatMap(\.services)
            .filter { $0.pulling != .never }.map(\.configuration.image.name)
        return try ImagePull.pull(Set(wanted).subtracting(built + [""]).sorted(), into: project.paths)
            .answer(json: request.isJSON)
    }

    private func build() throws -> CommandOutput {
        try project.files.refuseEscapes(project.paths)
        try compose.refuse()
        let built: [AppliedWorkload] = try chosen(withNeeds: false).filter {
            $0.compose?.services.contains { $0.build != nil } == true
        }
        try ComposeNeeds(
            paths: project.paths, isFresh: request.has(.pull), rebuilds: true, received: project.received
        )
        .bringImages(built, among: project.files.workloads)
        var outcomes = ManagedOutcomes()
        for workload in built { outcomes.add(workload.spec.workload, "has its image") }
        return outcomes.answer(json: request.isJSON)
    }

    // MARK: For the executor

    func intent() throws -> Intent {
        let names: [WorkloadName] = try chosen(withNeeds: false).map(\.spec.workload)
        guard request.verb == .down else {
            return .start(
                try chosen(withNeeds: true).map(\.spec.workload),
                named: request.services.isEmpty ? [] : Set(names))
        }
        let volumes: [String] = compose.plan.project.namedVolumes.filter {
            request.has(.volumes) && !$0.isExternal
        }
        .map { "\(compose.plan.namespace)/\($0.meshName)" }
        return .down(
            names + (request.has(.removeOrphans) ? compose.departed(in: project.paths) : []), volumes: volumes
        )
    }

    func perform(_ operation: ProjectOperation, _ outcomes: inout ManagedOutcomes) throws {
        guard case .removeData(let volumes) = operation else {
            preconditionFailure("mesh \(request.verb) has no such operation")
        }
        removedVolumes = try VolumeRemoval(directories: request.directories, isJSON: false).remove(volumes)
    }

    func generatedFiles(of volume: String) throws -> [CarriedFile] { try project.generatedFiles(of: volume) }

    func location(of path: String) -> String { project.location(of: path) }
}
