// An on-disk record of the progress of a project's import from docker.

import Glibc
import HostClient
import HostSupport
import Planning
import SystemIO
import Workloads

package struct DockerImportRecord {
    private let file: String
    /// The containers that the import has stopped, with their restart policies and whether they were running. Empty once the
    /// import is complete.
    private var stopped: [(id: String, restart: String, wasRunning: Bool)] = []
    /// The volumes that the import has created and that haven't been used yet, so a retry may replace them.
    package private(set) var volumes: [String] = []
    /// The id and start time of each docker container when the copying of the volumes finished. Nil if the copying hasn't
    /// finished yet, or if the import was rolled back.
    package private(set) var runs: [String]?
    /// The docker volumes that were copied. Records written by earlier releases lack this list.
    package private(set) var imports: [ImportedVolume] = []
    /// The names of the imported containers that may still exist in docker. Records written by earlier releases lack this list.
    package private(set) var containerNames: [String] = []
    /// The project's name in docker. Nil until the volumes have first been copied, or if an earlier release wrote the record.
    package private(set) var project: String?

    package var isUnfinished: Bool { !stopped.isEmpty || !volumes.isEmpty && runs != nil }

    private static func recordPath(of namespace: String, _ paths: MeshPaths) -> String {
        "\(paths.state)/moves-in/\(namespace)"
    }

    /// Loads the import record of a namespace.
    ///
    /// - Parameter locks: whether to take the project's import lock, waiting for any other import. The lock is held until this
    ///   process exits.
    package init(of namespace: String, _ paths: MeshPaths, locks: Bool) throws(CommandError) {
        file = DockerImportRecord.recordPath(of: namespace, paths)
        if locks {
            try PrivateDirectory.createWithParents(FilePath.directory(of: file), inStateDirectoryOf: paths)
            flock(open(file + ".lock", O_RDWR | O_CREAT | O_CLOEXEC, 0o600), LOCK_EX)
        }
        guard let json = FileBytes.read(file).flatMap({ JSON(parsing: $0) }) else { return }
        stopped = json["stopped"].list.map {
            ($0["id"].text ?? "", $0["restart"].text ?? "no", $0["ran"].bool == true)
        }
        volumes = json["volumes"].list.compactMap(\.text)
        runs = json["runs"] == .null ? nil : json["runs"].list.compactMap(\.text)
        project = json["project"].text
        containerNames = json["names"].list.compactMap(\.text)
        imports = json["imports"].list.map {
            ImportedVolume(
                name: $0["name"].text ?? "", title: $0["title"].text ?? "", digest: $0["digest"].text ?? "")
        }
    }

    /// Deletes the record, after the project has been moved back to docker.
    package static func delete(_ namespace: String, _ paths: MeshPaths) {
        unlink(recordPath(of: namespace, paths))
    }

    /// Records the containers' state before the import. Entries from an interrupted attempt are preserved, because they hold the
    /// original state.
    package mutating func recordImportStart(_ containers: [DockerComposeContainer], volumes: [String])
        throws(CommandError)
    {
        let known = Set(stopped.map(\.id))
        stopped += containers.filter { !known.contains($0.id) }.map { ($0.id, $0.restart, $0.isRunning) }
        (self.volumes, runs) = (volumes, nil)
        try save()
    }

    package mutating func recordCopiesComplete(
        _ containers: [DockerComposeContainer], of project: String, imports: [ImportedVolume]
    )
        throws(CommandError)
    {
        (runs, self.project, containerNames) = (containers.map(\.run), project, containers.map(\.name))
        try addImportedVolumes(imports)
    }

    package mutating func addImportedVolumes(_ new: [ImportedVolume]) throws(CommandError) {
        imports =
            imports.filter { old in !new.contains { $0.title == old.title || $0.name == old.name } } + new
        try save()
    }

    /// Removes all container names except `names` from the record, so that docker commands can use the removed names again.
    package mutating func removeContainerNames(except names: [String]) throws(CommandError) {
        containerNames.removeAll { !names.contains($0) }
        try save()
    }

    package mutating func markComplete() throws(CommandError) {
        (stopped, volumes) = ([], [])
        try save()
    }

    /// Restores the restart policies of the stopped containers, and restarts those that were running.
    package mutating func restoreStoppedContainers(
        using docker: DockerClient, existingContainers containers: [DockerComposeContainer]
    )
        throws(CommandError)
    {
        (runs, containerNames) = (nil, [])
        try save()
        for container in stopped where containers.contains(where: { $0.id == container.id }) {
            try docker.run(["update", "--restart", container.restart, container.id])
            if container.wasRunning { try docker.run(["start", container.id]) }
        }
        stopped = []
        try save()
    }

    private func save() throws(CommandError) {
        let containers: [JSON] = stopped.map {
            .object(["id": .text($0.id), "restart": .text($0.restart), "ran": .bool($0.wasRunning)])
        }
        let json = JSON.object([
            "stopped": .list(containers), "volumes": .list(volumes.map(JSON.text)),
            "runs": runs.map { .list($0.map(JSON.text)) } ?? .null,
            "project": project.map(JSON.text) ?? .null, "names": .list(containerNames.map(JSON.text)),
            "imports": .list(
                imports.map {
                    .object(["name": .text($0.name), "title": .text($0.title), "digest": .text($0.digest)])
                }),
        ])
        try KeyFiles.writeAtomically(file, Array("\(json)\n".utf8))
    }
}
