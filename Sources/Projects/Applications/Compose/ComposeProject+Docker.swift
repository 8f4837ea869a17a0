// The names that docker compose gives to the parts of a project, beside mesh's.

import Workloads

extension ComposeProject {
    package struct NamedVolume: Sendable {
        /// Below `volumes:`.
        package let key: String
        package let meshName: String
        package let dockerName: String
        package let isExternal: Bool
    }

    package var dockerName: String { ProjectIdentity.normalized(identity.name) }

    /// The named volumes, except those that `driver_opts` puts in a host's directory or in memory.
    package var namedVolumes: [NamedVolume] { volumes(withOptions: false) }

    /// The volumes that `driver_opts` puts in a host's directory or in memory.
    package var redirectedVolumes: [NamedVolume] { volumes(withOptions: true) }

    private func volumes(withOptions: Bool) -> [NamedVolume] {
        (root["volumes"]?.entries ?? []).compactMap { entry in
            let options = entry.value["driver_opts"]
            let external = entry.value["external"]
            guard (options?["type"]?.text ?? options?["o"]?.text ?? "").isEmpty != withOptions else {
                return nil
            }
            let isExternal = external?["name"] != nil || (try? external?.flag("external")) == true
            let given = entry.value["name"]?.text ?? external?["name"]?.text
            return NamedVolume(
                key: entry.key, meshName: volumeName(entry),
                dockerName: given ?? (isExternal ? entry.key : "\(dockerName)_\(entry.key)"),
                isExternal: isExternal)
        }
    }

    /// `data`, though compose calls it `shop_data` on a host that all projects share.
    func volumeName(_ entry: ComposeValue.Entry) -> String {
        let given = entry.value["name"]?.text ?? entry.value["external"]?["name"]?.text ?? entry.key
        return given == "\(name)_\(entry.key)" ? entry.key : given
    }

    /// The names of the image that a service builds without naming it: Compose 2 joins by `-`, Compose 1 by `_`.
    package func builtImageNames(of service: String) -> [String] {
        guard root["services"]?[service]?["image"] == nil else { return [] }
        return ["-", "_"].map { (dockerName + $0 + service).lowercased() + ":latest" }
    }
}
