// Gives docker's engine the images that mesh has built or pulled since, before a command of docker's client reads them.

import Deployments
import Glibc
import HostClient
import HostSupport
import Images
import SystemIO
import Workloads

enum OlderImages {
    static func replace(_ tags: [String], _ paths: MeshPaths) throws {
        for tag in tags {
            guard let name = try? ImageName(parsing: tag), name.digest == nil,
                let stored = ImageStore(paths: paths).image(name),
                let docker = try? DockerClient(unchecked: "docker"), let json = try docker.image(tag)
            else { continue }
            let (own, theirs): (ImageFacts, ImageFacts) = (
                ImageFacts(stored, paths), ImageFacts(docker: json)
            )
            // docker pulls a missing image of a registry by itself.
            guard
                json == .null
                    ? stored.index.isEmpty && docker.lists(["version"]) != nil
                    : theirs.content != own.content && theirs.verdict(against: own) == .keep
            else { continue }
            Notices.send(
                Table.visible("mesh: loading \(name.familiar) into docker, because mesh has a newer image")
                    + "\n")
            let scratch: String = "\(paths.comingImagesDirectory)/\(getpid()).load"
            try KeyFiles.makeDirectory(paths.comingImagesDirectory)
            try KeyFiles.makeDirectory(scratch)
            defer { rmdir(scratch) }
            try DockerImage(name: name, digest: nil, tags: [name.familiar]).load(
                stored, by: docker, scratch: scratch, paths)
        }
    }
}
