// Loads images that mesh has built or pulled more recently into the docker engine, before a `docker` command reads them.

import Deployments
import Glibc
import HostClient
import HostSupport
import Images
import SystemIO
import Workloads

enum DockerImageSynchronizer {
    static func refreshImages(for command: DockerCommandLine, _ paths: MeshPaths) throws {
        try loadIntoDockerIfOutdated(command.images, paths)
        for tag in command.removedImages {
            guard let name = try? ContainerImageName(parsing: tag),
                ImageStore(paths: paths).image(name) != nil
            else {
                continue
            }
            UserNotices.send(
                Table.sanitized(
                    "note: mesh keeps its own image \(tag); to remove it: mesh image remove \(tag)")
                    + "\n")
        }
        guard command.imageAction == "tag", let docker = try? DockerClient(unchecked: "docker") else {
            return
        }
        // Update the image's other tags too. `docker tag` refreshes the timestamp of all of an image's tags, which would make an
        // outdated tag appear newer than mesh's image.
        let names: [JSON] = try command.images.flatMap { try docker.inspectImage($0)?["RepoTags"].list ?? [] }
        try loadIntoDockerIfOutdated(names.compactMap(\.text), paths)
    }

    private static func loadIntoDockerIfOutdated(_ tags: [String], _ paths: MeshPaths) throws {
        for tag in tags {
            guard let name = try? ContainerImageName(parsing: tag), name.digest == nil,
                let stored = ImageStore(paths: paths).image(name),
                let docker = try? DockerClient(unchecked: "docker"), let json = try docker.inspectImage(tag)
            else { continue }
            let (own, theirs): (ImageComparisonInfo, ImageComparisonInfo) = (
                ImageComparisonInfo(stored, paths), ImageComparisonInfo(docker: json)
            )
            // If docker lacks the image, load it only if it didn't come from a registry. docker pulls registry images itself.
            guard
                json == .null
                    ? stored.index.isEmpty && docker.outputLines(["version"]) != nil
                    : theirs.content != own.content && theirs.importDecision(comparedTo: own) == .keep
            else { continue }
            UserNotices.send(
                Table.sanitized(
                    "mesh: this docker command runs through mesh, which first copies its newer \(name.shortName) into docker's image store"
                )
                    + "\n")
            let scratch: String = "\(paths.incomingImagesDirectory)/\(getpid()).load"
            try KeyFiles.makeDirectory(paths.incomingImagesDirectory)
            try KeyFiles.makeDirectory(scratch)
            defer { rmdir(scratch) }
            try ImageExportToDocker(name: name, digest: nil, tags: [name.shortName]).loadIntoDocker(
                stored, using: docker, scratch: scratch, paths)
            if let id = try docker.inspectImage(name.shortName)?["Id"].text {
                DockerTagImageIDFile(of: name.shortName, paths).saveDockerImageID(id, meshImage: own)
            }
        }
    }
}
