// The parsed files of a `ProjectRequest`, which are either local or were received over ssh.

import Applications
import Deployments
import HostSupport
import Identity
import Planning
import Workloads

final class RequestedProject {
    let request: ProjectRequest
    var files: AppliedFiles
    private let receiver: ProjectReceiver?
    private var generated: GeneratedVolumeFiles?

    var paths: MeshPaths { request.paths }
    var received: ReceivedProject? { receiver?.receivedProject }

    init(_ request: ProjectRequest, _ receiver: ProjectReceiver?) throws {
        self.request = request
        self.receiver = receiver
        files = try RequestedProject.read(request, receiver)
    }

    private static func read(_ request: ProjectRequest, _ receiver: ProjectReceiver?) throws -> AppliedFiles {
        var selection: ComposeCommandLineOptions = request.selectionWithOverrides
        selection.received = receiver?.receivedProject
        return try AppliedFiles(
            request.files, trustDomain: request.trustDomain, selection: selection, directories: request.paths,
            runsCommands: request.verb == .apply || request.has(.deps))
    }

    /// Moves the received files to their permanent directory, and reads them again from there.
    func installReceivedFiles() throws {
        try receiver?.installStagedFiles()
        (files, generated) = (try RequestedProject.read(request, receiver), nil)
    }

    /// Returns the planner's input for these workloads, with the paths that their files will have once they are installed.
    func plannerInput(for workloads: [AppliedWorkload]) -> Project {
        var project = Project(workloads.map { received?.withInstalledPaths($0) ?? $0 })
        (project.isStaged, project.isReceived) = (received?.isStaged == true, received != nil)
        for workload in workloads {
            project.bindDirectories[workload.spec.workload] = (workload.compose?.hostPaths ?? [])
                .filter { $0.isMade && $0.path.hasPrefix(workload.spec.directory + "/") }
                .map { received?.withInstalledPaths($0.path) ?? $0.path }
        }
        return project
    }

    func readablePath(of path: String) -> String { receiver?.readablePath(of: path) ?? path }

    func generatedFiles(of volume: String) throws -> [EmbeddedFile] {
        generated = generated ?? GeneratedVolumeFiles(files.workloads, manifests: files.manifests)
        return try generated?.files(of: volume) ?? []
    }

    func writeFiles(of names: [WorkloadName]) throws {
        try files.compose?.recordProjectIdentity(in: paths)
        let chosen = Set(names)
        try ComposePrerequisites(paths: paths, isFresh: false).writeSecretsAndConfigs(
            files.workloads.filter { chosen.contains($0.spec.workload) })
        try files.manifests?.writeVolumeFiles(in: paths)
    }
}
