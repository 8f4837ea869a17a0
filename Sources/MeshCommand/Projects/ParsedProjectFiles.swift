// The parsed files of a `ParsedProjectCommand`, which are either local or were received over ssh.

import Applications
import Deployments
import HostSupport
import Identity
import Planning
import Workloads

final class ParsedProjectFiles {
    let request: ParsedProjectCommand
    var files: ApplyInputFiles
    private let receiver: ProjectReceiver?
    private var generated: GeneratedVolumeFiles?

    var paths: MeshPaths { request.paths }
    var received: ReceivedProjectContext? { receiver?.receivedProject }

    init(_ request: ParsedProjectCommand, _ receiver: ProjectReceiver?) throws {
        self.request = request
        self.receiver = receiver
        files = try ParsedProjectFiles.parseFiles(of: request, receiver: receiver)
        try PoolSelection.requirePool(of: files.compose, on: nil, request.paths)
    }

    private static func parseFiles(of request: ParsedProjectCommand, receiver: ProjectReceiver?) throws
        -> ApplyInputFiles
    {
        var selection: ComposeCommandLineOptions = request.selectionWithOverrides
        selection.received = receiver?.receivedProject
        return try ApplyInputFiles(
            request.files, trustDomain: request.trustDomain, selection: selection, directories: request.paths,
            runsCommands: request.verb == .apply || request.has(.deps))
    }

    /// Moves the received files to their permanent directory, and reads them again from there.
    func installAndRereadReceivedFiles() throws {
        try receiver?.installStagedFiles()
        (files, generated) = (try ParsedProjectFiles.parseFiles(of: request, receiver: receiver), nil)
    }

    /// Returns the planner's input for `workloads`. Files that were received over ssh get the paths that they will have once they
    /// are moved to their permanent directory.
    func plannerInput(for workloads: [WorkloadToApply]) -> ResolvedProject {
        var project = ResolvedProject(workloads.map { received?.withInstalledPaths($0) ?? $0 })
        (project.isStaged, project.isReceived) = (received?.isStaged == true, received != nil)
        for workload in workloads {
            project.bindDirectories[workload.spec.workload] = (workload.compose?.hostPaths ?? [])
                .filter { $0.isMade && $0.path.hasPrefix(workload.spec.directory + "/") }
                .map { received?.withInstalledPaths($0.path) ?? $0.path }
        }
        return project
    }

    func currentlyReadablePath(of path: String) -> String {
        receiver?.stagedOrInstalledPath(of: path) ?? path
    }

    func generatedFiles(of volume: String) throws -> [EmbeddedFile] {
        generated = generated ?? GeneratedVolumeFiles(files.workloads, manifests: files.manifests)
        return try generated?.predictedFiles(ofVolume: volume) ?? []
    }

    func writeSecretsAndSupportFiles(for names: [WorkloadName]) throws {
        try files.compose?.saveToKnownProjects(in: paths)
        let chosen = Set(names)
        try ComposeImageAndFilePreparer(paths: paths, isFresh: false).writeSecretsAndConfigs(
            files.workloads.filter { chosen.contains($0.spec.workload) })
        try files.manifests?.writeVolumeFiles(in: paths)
    }
}
