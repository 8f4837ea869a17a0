// The names by which a compose file's reader, a launcher and the Docker API understand each other.

extension Volume {
    /// `memory/docker.sock:/var/run/docker.sock`: mesh's read-only Docker API for the workload's namespace. Hosts of earlier
    /// releases read that as an empty directory, and so never show an engine's socket in its place.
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

package enum DockerName {
    /// How a launcher starts the server; a hidden subcommand.
    package static let serverSubcommand = "docker-api"
    /// The label with the service's name as its file has it.
    package static let serviceLabel = "com.docker.compose.service"
    /// Labels that carry `container_name` and `expose`, and aren't shown as labels.
    package static let nameLabel = "mesh.container-name"
    package static let portsLabel = "mesh.expose"
}
