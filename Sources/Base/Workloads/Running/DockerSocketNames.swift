// The names that the compose file parser, the launcher and mesh's Docker API server share.

extension Volume {
    /// Returns the volume that mounts mesh's read-only Docker API, such as `memory/docker.sock:/var/run/docker.sock`. The API
    /// covers the workload's namespace. Hosts of earlier releases mount an empty directory instead, so they don't expose a real
    /// Docker engine's socket.
    package static func dockerSocket(at target: String) -> Volume {
        var volume = Volume(.memory(0), at: target)
        volume.sharing = dockerSocketName
        return volume
    }

    package var isDockerSocket: Bool { sharing == Volume.dockerSocketName }

    private static let dockerSocketName = "docker.sock"
}

extension WorkloadConfiguration {
    package var hasDockerSocket: Bool { images.contains { $0.volumes.contains(where: \.isDockerSocket) } }
}

package enum DockerAPINames {
    /// The hidden subcommand with which a launcher starts the Docker API server.
    package static let serverSubcommand = "docker-api"
    /// The label that holds the service's name as written in its compose file.
    package static let serviceLabel = "com.docker.compose.service"
    /// The internal labels that carry `container_name` and `expose`. They aren't shown as labels.
    package static let nameLabel = "mesh.container-name"
    package static let portsLabel = "mesh.expose"
}
