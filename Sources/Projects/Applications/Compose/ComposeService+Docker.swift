// A project in which a service has mesh's Docker API: its services' labels go into their specs, for that API to show.

import Workloads

extension ComposeService {
    private static let dockerSockets = ["docker.sock", "podman.sock"]

    static func isDockerSocket(_ path: String) -> Bool { dockerSockets.contains { path.hasSuffix("/" + $0) } }

    mutating func mountDockerSocket(at target: String, _ item: ComposeValue) throws(FileNote) {
        let location = try item.checked { () throws(ConfigurationError) in
            try ConfigurationGrammar.volumeTarget(target)
        }
        configuration.image.volumes.removeAll { $0.target == location }
        configuration.image.volumes.append(.dockerSocket(at: location))
        tell(
            .otherwise(
                "\(location) is mesh's Docker API, which is read-only and shows only this project"),
            at: item.line)
    }

    mutating func readAPISocket(_ value: ComposeValue) throws(FileNote) {
        if try value.flag("use_api_socket") { try mountDockerSocket(at: "/var/run/docker.sock", value) }
    }
}

extension ComposeWorkload {
    /// Whether it is a Traefik that finds the project's services by itself.
    var followsTraefikLabels: Bool {
        configuration.hasDockerSocket && configuration.image.name.contains("traefik")
    }

    /// - Parameter value: its service, which has been read without a refusal.
    mutating func keepLabels(of value: ComposeValue) {
        let own = (try? value["labels"]?.pairs()) ?? []
        let ports = (value["expose"]?.items ?? []).compactMap(\.text).joined(separator: " ")
        let notes = [
            (DockerName.serviceLabel, service), (DockerName.portsLabel, ports),
            (DockerName.nameLabel, value["container_name"]?.text ?? ""),
        ]
        labels =
            own.map { "\($0.key)=\($0.value.text ?? "")" }.sorted()
            + notes.filter { !$0.1.isEmpty }.map { "\($0.0)=\($0.1)" }
    }
}
