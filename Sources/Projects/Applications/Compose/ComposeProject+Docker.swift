// Maps between the names that docker compose and mesh give to a project's resources.

import Workloads

extension ComposeProject {
    package struct NamedVolume: Sendable {
        /// The volume's key under the top-level `volumes:`.
        package let key: String
        package let meshName: String
        package let dockerName: String
        package let isExternal: Bool
    }

    package var dockerName: String { ComposeProjectIdentity.normalized(identity.name) }

    /// The named volumes, except those that `driver_opts` maps to a host directory or to tmpfs.
    package var namedVolumes: [NamedVolume] { declaredVolumes(withDriverOptions: false) }

    /// The named volumes whose `driver_opts` setting puts their data in a host directory or on tmpfs.
    package var redirectedVolumes: [NamedVolume] { declaredVolumes(withDriverOptions: true) }

    private func declaredVolumes(withDriverOptions withOptions: Bool) -> [NamedVolume] {
        (root["volumes"]?.entries ?? []).compactMap { entry in
            let options = entry.value["driver_opts"]
            let external = entry.value["external"]
            guard (options?["type"]?.text ?? options?["o"]?.text ?? "").isEmpty != withOptions else {
                return nil
            }
            let isExternal = external?["name"] != nil || (try? external?.requireBoolean("external")) == true
            let given = entry.value["name"]?.text ?? external?["name"]?.text
            return NamedVolume(
                key: entry.key, meshName: volumeName(entry),
                dockerName: given ?? (isExternal ? entry.key : "\(dockerName)_\(entry.key)"),
                isExternal: isExternal)
        }
    }

    /// Returns mesh's name for a volume, such as `data`, without the project prefix that compose adds, as in `shop_data`.
    func volumeName(_ entry: ComposeValue.Entry) -> String {
        let given = entry.value["name"]?.text ?? entry.value["external"]?["name"]?.text ?? entry.key
        return given == "\(name)_\(entry.key)" ? entry.key : given
    }

    /// Returns the default names of the image that a service builds. Compose 2 joins project and service with `-`, and Compose 1
    /// with `_`.
    package func builtImageNames(of service: String) -> [String] {
        guard root["services"]?[service]?["image"] == nil else { return [] }
        return ["-", "_"].map { (dockerName + $0 + service).lowercased() + ":latest" }
    }
}
