// Serves the images and the network of a project's containers, which clients look up along with the containers. Does no I/O.

import HostSupport
import Primitives

struct DockerImageAndNetworkResponder {
    private let containers: [DockerContainer]

    init(_ containers: [DockerContainer]) { self.containers = containers }

    /// Returns the image or network data for `path`, or nil if the project has no such resource.
    func responseJSON(forPath path: [String]) -> JSON? {
        let first = containers.first
        if path == ["networks"] {
            return .list([first].compactMap { $0.map(DockerImageAndNetworkResponder.networkJSON) })
        }
        if path.first == "networks" {
            guard let first, path.count == 2, path[1] == first.network || first.networkID.hasPrefix(path[1])
            else { return nil }
            return DockerImageAndNetworkResponder.networkJSON(first)
        }
        guard path.last == "json" else { return nil }
        var seen: Set<String> = [""]
        let users = containers.filter { seen.insert($0.image).inserted }
        guard path.count > 2 else { return .list(users.map { imageJSON($0, created: .number($0.created)) }) }
        let name = path.dropFirst().dropLast().joined(separator: "/")
        let user = users.first { user in
            [name, name + ":latest"].contains(user.image) || user.imageID.hasPrefix(name)
                || user.imageID.hasPrefix("sha256:" + name)
        }
        return user.map { imageJSON($0, created: .text(WallTime.rfc3339(seconds: $0.created))) }
    }

    private func imageJSON(_ user: DockerContainer, created: JSON) -> JSON {
        .object([
            "Id": .text(user.imageID), "RepoTags": .list([.text(user.image)]), "RepoDigests": .list([]),
            "Created": created, "Size": .number(0), "Os": .text("linux"), "Config": .object([]),
            "Containers": .number(containers.count { $0.image == user.image }),
        ])
    }

    private static func networkJSON(_ member: DockerContainer) -> JSON {
        .object([
            "Name": .text(member.network), "Id": .text(member.networkID), "Driver": .text("mesh"),
            "Scope": .text("local"),
            "Labels": .objectWithStringValues(["com.docker.compose.project": member.project]),
        ])
    }
}
