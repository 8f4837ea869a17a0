// Supports projects in which a service uses mesh's Docker API. The services' labels are stored in their specs, so that the API
// can report them.

import Workloads

extension ComposeServiceParser {
    private static let dockerSockets = ["docker.sock", "podman.sock"]

    static func isDockerSocket(_ path: String) -> Bool { dockerSockets.contains { path.hasSuffix("/" + $0) } }

    mutating func mountDockerSocket(at target: String, _ item: ComposeValue) throws(FileLineDiagnostic) {
        let location = try item.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseMountTarget(target)
        }
        configuration.image.volumes.removeAll { $0.target == location }
        configuration.image.volumes.append(.dockerSocket(at: location))
        addFinding(
            .otherwise(
                "\(location) is mesh's Docker API, which is read-only and shows only this project"),
            at: item.line)
    }

    mutating func readAPISocket(_ value: ComposeValue) throws(FileLineDiagnostic) {
        if try value.requireBoolean("use_api_socket") {
            try mountDockerSocket(at: "/var/run/docker.sock", value)
        }
    }
}

extension ComposeWorkload {
    /// Whether the workload is a Traefik proxy that discovers the project's services through the Docker API.
    var followsTraefikLabels: Bool {
        configuration.hasDockerSocket && configuration.image.name.contains("traefik")
    }

    /// Stores the service's labels for the Docker API.
    ///
    /// - Parameter value: the service's definition, which has already been parsed without errors.
    mutating func storeDockerAPILabels(of value: ComposeValue) {
        let own = (try? value["labels"]?.keyValueEntries()) ?? []
        let ports = (value["expose"]?.items ?? []).compactMap(\.text).joined(separator: " ")
        let notes = [
            (DockerAPINames.serviceLabel, service), (DockerAPINames.portsLabel, ports),
            (DockerAPINames.nameLabel, value["container_name"]?.text ?? ""),
        ]
        labels =
            own.map { "\($0.key)=\($0.value.text ?? "")" }.sorted()
            + notes.filter { !$0.1.isEmpty }.map { "\($0.0)=\($0.1)" }
    }
}
