// Copies volumes from mesh to a docker engine, and from docker to mesh.
//
// Theory of operation
//
//   The files are streamed as a tar archive into a container that never runs, so that the engine sets their owners, wherever
//   it runs and whichever ids it uses. A copy is labelled with a hash of the original's file listing. While the original is
//   on this host, that hash is unchanged and the project isn't running in mesh, the copy is not replaced, even if docker's
//   containers have written to it.
//   An empty marker volume `mesh-unfinished.NAME` exists while NAME is being filled, so that a later run never mistakes a
//   partial copy for a whole one.

import AgentLogic
import Applications
import Glibc
import HostClient
import HostSupport
import Images
import Planning
import Volumes
import Workloads

package struct DockerVolumeCopier {
    package enum DockerCopyState { case missing, current, other }

    package let docker: DockerClient
    /// The project's name in docker compose.
    package let project: String

    private static let unfinished = "mesh-unfinished."
    private static let emptyImage = "mesh-eject:empty"
    static let composeLabel = "com.docker.compose."

    package init(docker: DockerClient, project: String) { (self.docker, self.project) = (docker, project) }

    private var ownLabel: String { "mesh.eject=\(project)" }

    package func volumes(labelled label: String? = nil) throws(CommandError) -> [String] {
        try docker.run(["volume", "ls", "--quiet"] + (label.map { ["--filter", "label=\($0)"] } ?? []))
    }

    /// Returns the named volumes that docker compose has created for the project.
    package func volumesOfProject() throws(CommandError) -> [String] {
        try volumes(labelled: "\(DockerVolumeCopier.composeLabel)project=\(project)")
    }

    private func containerNames(_ filters: String...) throws(CommandError) -> [String] {
        try docker.run(["ps", "--all", "--format", "{{.Names}}"] + filters.flatMap { ["--filter", $0] })
    }

    // MARK: Inspecting volumes

    package func copyState(of volume: DockerVolumeExport) throws(CommandError) -> DockerCopyState {
        let all = try volumes()
        guard all.contains(volume.name), !all.contains(DockerVolumeCopier.unfinished + volume.name) else {
            return .missing
        }
        guard volume.move == nil else { return .other }
        return try volumes(labelled: try fileListingHashLabel(of: volume)).contains(volume.name)
            ? .current : .other
    }

    private func fileListingHashLabel(of volume: DockerVolumeExport) throws(CommandError) -> String {
        let script = "cd \"$1\" && find . -printf '%P %y %s %T@ %m %U:%G\\0' | LC_ALL=C sort -z | sha256sum"
        let run = try UserNamespaceRunner.runInUserNamespace(["sh", "-c", script, "sh", volume.directory])
        guard run.hasSucceeded else {
            throw CommandError(
                "cannot read \(volume.title): \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
                fix: "see mesh volume list")
        }
        return "mesh.content=" + String(decoding: run.output.prefix(64), as: UTF8.self)
    }

    /// Throws if a docker container is in the way of copying the volume to docker. A container may prevent docker from using the
    /// copy, or from removing the volume that the copy replaces. Also throws if that volume has a non-local driver or any
    /// options.
    package func requireNoDockerConflicts(with volume: DockerVolumeExport, isReplaced: Bool)
        throws(CommandError)
    {
        var users = isReplaced ? try containerNames("volume=\(volume.name)") : []
        if let mount = volume.unnamed { users += try containerNames(of: mount) }
        let own = try containerNames("label=\(ownLabel)") + containerNames(placeholderFilter)
        if let user = users.first(where: { !own.contains($0) }) {
            throw CommandError(
                "the docker container \(user) blocks the copy of \(volume.title)",
                fix: "remove it: \(RealDockerLocator.bypass) docker rm --force \(user)")
        }
        let kind = ["volume", "inspect", "--format", "{{.Driver}} {{len .Options}}", volume.name]
        guard isReplaced, try docker.run(kind) != ["local 0"] else { return }
        throw CommandError(
            "docker's volume \(volume.name) has a driver or options, which a copy would lack",
            fix:
                "populate it from an archive created by mesh volume backup \(volume.title), "
                + "or rename the volume"
        )
    }

    // MARK: Copying

    package func copyToDocker(_ volume: DockerVolumeExport) throws(CommandError) {
        let labels = volume.key.map { ["project=\(project)", "volume=\($0)"] } ?? []
        try createAndFillVolume(
            volume.name,
            labels: labels.map { DockerVolumeCopier.composeLabel + $0 } + [
                try fileListingHashLabel(of: volume)
            ],
            from: .files([
                "--format=posix", "--xattrs", "--xattrs-include=*", "--xattrs-exclude=security.selinux",
                "--transform=s,^\\.,volume,S", "--directory", volume.directory, ".",
            ]))
    }

    /// Renames a docker volume, by copying its files to the new volume `other` and removing the original.
    package func renameVolume(_ name: String, to other: String) throws(CommandError) {
        try createAndFillVolume(
            other, labels: [],
            from: .docker([
                "cp", try createHelperContainer(mounting: name, volumeLabels: []) + ":/volume", "-",
            ]))
        try removeVolume(name)
    }

    package func removeVolume(_ name: String) throws(CommandError) {
        for container in try containerNames("volume=\(name)", placeholderFilter) {
            try docker.run(["rm", container])
        }
        try docker.run(["volume", "rm", name])
    }

    private func createAndFillVolume(_ name: String, labels: [String], from source: DockerClient.PipeSource)
        throws(CommandError)
    {
        guard try !volumes().contains(name) else {
            throw CommandError(
                "the docker volume \(name) was created in the meantime", fix: "rerun the command")
        }
        try docker.run(["volume", "create", "--label", ownLabel, DockerVolumeCopier.unfinished + name])
        // Unpack at the container's root, because anywhere else docker would reject symbolic links that point upwards.
        try docker.pipeInput(
            ["cp", "-", try createHelperContainer(mounting: name, volumeLabels: labels) + ":/"], from: source)
        try docker.run(["volume", "rm", DockerVolumeCopier.unfinished + name])
        try removeTemporaries()
    }

    /// Creates a container that never runs and that mounts the volume at `/volume`, and returns its id. The volume is created if
    /// it doesn't exist.
    private func createHelperContainer(mounting name: String, volumeLabels labels: [String])
        throws(CommandError) -> String
    {
        if try docker.run(["images", "--quiet", DockerVolumeCopier.emptyImage]).isEmpty {
            try docker.pipeInput(
                ["import", "-", DockerVolumeCopier.emptyImage], from: .files(["--files-from", "/dev/null"]))
        }
        let mount =
            DockerVolumeCopier.mountOption(name, at: "/volume")
            + labels.map { ",volume-label=\($0)" }.joined()
        let words = ["create", "--network", "none", "--label", ownLabel, "--mount", mount]
        return try docker.run(words + [DockerVolumeCopier.emptyImage, "none"]).last ?? ""
    }

    private static func mountOption(_ name: String, at target: String) -> String {
        "type=volume,source=\(name),target=\(target),volume-nocopy"
    }

    /// Removes the temporary containers and partial copies left by this run, or by an earlier run that was killed.
    package func removeTemporaries() throws(CommandError) {
        for container in try containerNames("label=\(ownLabel)") { try docker.run(["rm", container]) }
        for mark in try volumes(labelled: ownLabel) where mark.hasPrefix(DockerVolumeCopier.unfinished) {
            try docker.run([
                "volume", "rm", "--force", String(mark.dropFirst(DockerVolumeCopier.unfinished.count)),
            ])
            try docker.run(["volume", "rm", mark])
        }
        // Ignore a failure to remove the image, because a run for another project may be using it.
        _ = try? docker.run(["rmi", DockerVolumeCopier.emptyImage])
    }

    // MARK: Copying to mesh

    /// Throws if a running container that isn't in `own` uses the volume, because a copy of changing files would be inconsistent.
    package func requireNoOtherContainers(using name: String, except own: [String]) throws(CommandError) {
        let running: [String] = try docker.run([
            "ps", "--no-trunc", "--format", "{{.ID}} {{.Names}}", "--filter", "volume=\(name)",
        ])
        guard
            let other = running.map({ $0.split(separator: " ") }).first(where: {
                !own.contains(String($0[0]))
            })
        else { return }
        throw CommandError(
            "the docker container \(other.last ?? "") also uses \(name); nothing was changed",
            fix:
                "stop the container; after the move it no longer shares the volume, so use a bind for shared data"
        )
    }

    private static let unpacking = """
        set -e
        umask 022
        rm -rf -- "$1"
        mkdir -- "$1"
        tar --extract --numeric-owner --preserve-permissions --xattrs --xattrs-include='user.*' \
            --xattrs-include=security.capability --xattrs-exclude=user.mesh.volume --directory "$1"
        [ -d "$1/volume" ] && ! [ -L "$1/volume" ]
        sync -f "$1"
        """

    /// Copies a docker volume into a mesh volume, preserving file owners. The mesh volume's previous content is kept under
    /// another name.
    ///
    /// - Returns: the digest of the copied files.
    package func copyFromDocker(_ name: String, to volume: ManagedVolume, _ paths: MeshPaths) throws -> String
    {
        try volume.requireNoMounts()
        let home: String = FilePath.directory(of: volume.directory)
        try PrivateDirectory.createWithParents(home, inStateDirectoryOf: paths)
        // The leading dot prevents a collision, because no volume name starts with one.
        let draft = "\(home)/.\(volume.name).coming"
        defer { _ = try? UserNamespaceRunner.removeTrees([draft]) }
        let source: [String] = [
            "cp", try createHelperContainer(mounting: name, volumeLabels: []) + ":/volume", "-",
        ]
        var read: Result<String, CommandError> = .success("")
        let run: ExternalToolResult = try UserNamespaceRunner.runUnpackScript(
            DockerVolumeCopier.unpacking, [draft], into: home,
            through: ExternalToolResult.Pipe(STDIN_FILENO) { input in
                read = Result { () throws(CommandError) in
                    try docker.outputDigest(of: source, writingTo: input)
                }
            })
        guard run.hasSucceeded else {
            throw CommandError(
                "cannot copy docker's volume \(name): \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
                fix: "check free disk space; files not owned by root require subordinate ids (mesh check)")
        }
        let digest: String = try read.get()
        try volume.replaceContent(with: draft + "/volume", paths)
        return digest
    }

    /// Returns the digest of a volume's files with their names, owners, modes and times. Copying the volume to mesh returns the
    /// same digest.
    package func contentDigest(ofVolume name: String) throws(CommandError) -> String {
        defer { try? removeTemporaries() }
        return try docker.outputDigest(of: [
            "cp", try createHelperContainer(mounting: name, volumeLabels: []) + ":/volume", "-",
        ])
    }

    /// Returns the ids of the containers that mount the volume, whether running or stopped.
    package func containerIDs(mounting name: String) throws(CommandError) -> [String] {
        try docker.run(["ps", "--all", "--quiet", "--no-trunc", "--filter", "volume=\(name)"])
    }

    /// Returns the directories outside a container's mounts that appear to hold its data.
    package func dataDirectoriesOutsideMounts(of container: DockerComposeContainer) throws(CommandError)
        -> [String]
    {
        let changed: [String] = try docker.run(["diff", container.id]).filter { !$0.hasPrefix("D") }.map {
            String($0.dropFirst(2))
        }
        // Filter out directories, including mount points that docker created, because `docker diff` lists them along with files.
        let directories = Set(changed.map(FilePath.directory(of:)) + container.mounts.map(\.target))
        return DataDirectoryHeuristic.likelyDataDirectories(
            in: changed.filter { !directories.contains($0) }.map { ($0, 1) }
        ).map(
            \.directory)
    }

    // MARK: Anonymous volumes

    private var placeholderFilter: String { "label=\(DockerVolumeCopier.composeLabel)config-hash=mesh-eject" }

    private func containerNames(of mount: DockerVolumeExport.Mount) throws(CommandError) -> [String] {
        let label = "label=" + DockerVolumeCopier.composeLabel
        return try containerNames(
            "\(label)project=\(project)", "\(label)service=\(mount.service)",
            "\(label)container-number=\(mount.instance)")
    }

    /// Creates a placeholder container, which never runs, for each instance that has anonymous volumes. docker compose reuses
    /// anonymous volumes only from a container that it replaces, so the placeholder mounts them.
    package func createAnonymousVolumePlaceholders(for volumes: [DockerVolumeExport]) throws(CommandError) {
        for first in volumes.compactMap(\.unnamed) {
            guard try containerNames(of: first).isEmpty else { continue }
            var words = ["create", "--name", "\(project)-\(first.service)-\(first.instance)"]
            for label in [
                "project=\(project)", "service=\(first.service)", "container-number=\(first.instance)",
                "oneoff=False", "version=2.0.0", "config-hash=mesh-eject",
            ] { words += ["--label", DockerVolumeCopier.composeLabel + label] }
            for volume in volumes {
                guard let mount = volume.unnamed, mount.service == first.service,
                    mount.instance == first.instance
                else { continue }
                words += ["--mount", DockerVolumeCopier.mountOption(volume.name, at: mount.target)]
            }
            try docker.run(
                words + ["--network", "none", "--entrypoint", "/type-docker-compose-up", first.image])
        }
    }
}
