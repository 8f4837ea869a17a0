// The last step of a migration: removes the containers and volumes that docker has kept.

import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Identity
import Planning
import Workloads

struct PruneDocker: Command {
    static let configuration = CommandConfiguration(
        commandName: "prune-docker",
        abstract: "Remove what Docker has kept of a project after mesh apply --from-docker.",
        discussion: """
            Removes the project's stopped containers and networks from Docker, and the volumes that were imported. A \
            volume is kept if its files have changed in Docker since the import, if another container has it, or if \
            mesh no longer has its copy. A container with data outside its volumes is kept too. Images, binds and \
            mesh's own data are never removed.

            Exit codes: 0 nothing that was imported is left in Docker; 1 something was kept, or the command failed.
            """)

    @Argument(help: "The project (default: the compose project in the current directory).") var project:
        String?
    @Flag(help: "Show what would be removed, without changing anything.") var dryRun: Bool = false
    @Option(help: ArgumentHelp("Command that runs Docker, such as 'sudo docker'.", valueName: "command"))
    var docker: String = "docker"
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths: MeshPaths = options.directories.paths
        let known = KnownProjects(paths)
        let identity: ComposeProjectIdentity = try known.resolveProject(
            using: ProjectIdentityResolver(
                writtenName: try project ?? ManagedNames.requireCurrentComposeProject().identity.writtenName)
        ).identity
        var record = try DockerImportRecord(of: identity.namespace, paths, locks: true)
        guard let runs = record.runs, !record.isUnfinished else {
            throw CommandError(
                "this host has completed no import of \(identity.name) from docker; nothing was changed",
                fix: "run this command as the user and on the host that ran mesh apply --from-docker")
        }
        let engine = DockerVolumeCopier(
            docker: try DockerClient(docker), project: record.project ?? identity.name)
        try engine.removeTemporaries()
        let containers: [DockerComposeContainer] = try DockerComposeContainer.listContainers(
            ofProject: engine.project, engine.docker)
        let mounted: [String] = containers.flatMap(\.mounts).filter(\.isVolume).map(\.source)
        let names = Set(try record.imports.map(\.name) + mounted + engine.volumesOfProject()).intersection(
            try engine.volumes())
        let volumes: [DockerCleanupPlan.Volume] = try names.sorted().map { name in
            DockerCleanupPlan.Volume(
                name: name, users: try engine.containerIDs(mounting: name),
                digest: record.imports.contains { $0.name == name }
                    ? try engine.contentDigest(ofVolume: name) : nil)
        }
        var ownData: [String: String] = [:]
        for container in containers {
            ownData[container.id] = try engine.dataDirectoriesOutsideMounts(of: container).first
        }
        let choice = DockerCleanupPlan(
            containers: containers, volumes: volumes, runs: runs, imports: record.imports,
            meshVolumes: try known.fetchVolumeNamesOfAllHosts(), ownData: ownData)
        if !dryRun {
            try removeContainersAndVolumes(choice, from: engine)
            try record.removeContainerNames(except: choice.keptContainers.map(\.name))
        }
        return formatCleanupResult(for: choice, hasDigests: record.project != nil)
    }

    /// Removes the selected containers and volumes. `--force` isn't used, so that docker rejects a container that has just
    /// started, or a volume that has just come into use.
    private func removeContainersAndVolumes(_ choice: DockerCleanupPlan, from engine: DockerVolumeCopier)
        throws(CommandError)
    {
        for container in choice.removedContainers { try engine.docker.run(["rm", container.id]) }
        for name in choice.removedVolumes { try engine.docker.run(["volume", "rm", name]) }
        guard choice.keptContainers.isEmpty else { return }
        let filter: String = "label=com.docker.compose.project=\(engine.project)"
        // Ignore errors, because docker keeps a network that other containers still use.
        for id in try engine.docker.run(["network", "ls", "--quiet", "--filter", filter]) {
            _ = try? engine.docker.run(["network", "rm", id])
        }
    }

    /// Formats the command's output.
    ///
    /// - Parameter hasDigests: false if an earlier release made the import, and so recorded no content digests.
    private func formatCleanupResult(for choice: DockerCleanupPlan, hasDigests: Bool) -> CommandOutput {
        func reasonText(_ reason: DockerCleanupPlan.ReasonToKeep) -> String {
            switch reason {
            case .notImported:
                hasDigests ? "it was not imported" : "an earlier release didn't record its content"
            case .lostInMesh(let title): "mesh no longer has \(title)"
            case .changed: "its files have changed in docker since the import"
            case .used: "docker has used it since the import"
            case .holdsFiles(let directory): "it has files in \(directory), which isn't a volume"
            case .containerStays: "its container is kept"
            case .holdsVolume(let name): "its volume \(name) is kept"
            }
        }
        let removed: [String] =
            choice.removedContainers.map { "container \($0.name)" }
            + choice.removedVolumes.map { "volume \($0)" }
        let kept: [(subject: String, reason: String)] =
            choice.keptContainers.map { ("container \($0.name)", reasonText($0.reason)) }
            + choice.keptVolumes.map { ("volume \($0.name)", reasonText($0.reason)) }
        let exitCode: Int32 = choice.isComplete && (hasDigests || kept.isEmpty) ? 0 : 1
        guard !options.json else {
            let facts: JSON = .object([
                "done": .bool(!dryRun), "removed": .list(removed.map(JSON.text)),
                "kept": .list(kept.map { .object(["name": .text($0.subject), "reason": .text($0.reason)]) }),
            ])
            return CommandOutput(text: "\(facts)\n", exitCode: exitCode)
        }
        guard !removed.isEmpty || !kept.isEmpty else {
            return CommandOutput(text: "docker has no containers or volumes of this project\n")
        }
        let lines: [String] = removed.map { "docker's \($0): \(dryRun ? "would be removed" : "removed")" }
        var answer = CommandOutput(
            text: lines.map { Table.sanitized($0) + "\n" }.joined(), exitCode: exitCode)
        guard !kept.isEmpty else { return answer }
        answer.warning =
            kept.map { Table.sanitized("mesh: docker's \($0.subject) was kept, because \($0.reason)") + "\n" }
            .joined()
            + "mesh: to delete these anyway, use \(RealDockerLocator.bypass) docker rm NAME, and "
            + "\(RealDockerLocator.bypass) docker volume rm NAME\n"
        return answer
    }
}
