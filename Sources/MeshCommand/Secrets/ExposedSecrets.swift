// The secrets that a removed host may have read: every host that takes part has all of the domain's orders.

import Primitives
import SidecarProtocol

enum ExposedSecrets {
    /// Names, and never values; empty where no order has any.
    static func note(of host: String, in paths: MeshPaths) -> String {
        let lines: [String] = entries(of: paths.ordersFolder(.domain)).sorted().compactMap { key in
            guard key.hasPrefix(PlacementOrder.keyPrefix),
                let spec = StoredOrders.order(key, .domain, in: paths)?.wish,
                !IdentityPattern.meshOwn.matches(spec.workload)
            else { return nil }
            let found = places(in: spec)
            return found.isEmpty
                ? nil : Table.visible("  \(spec.workload): \(found.joined(separator: ", "))") + "\n"
        }
        guard !lines.isEmpty else { return "" }
        return
            "mesh: \(host) could read these, and every command; change the secret ones, and apply them again:\n"
            + lines.joined()
    }

    private static func places(in spec: Wish) -> [String] {
        let (typed, programs) = (spec.typed, spec.typed?.programs ?? [])
        let images: [ImageSettings] = (typed.map { [$0.image] } ?? []) + programs.map(\.image)
        let set: [String] = spec.environment + images.flatMap(\.environment) + programs.flatMap(\.environment)
        let variables: [String] = set.map { String($0.prefix { $0 != "=" }) }
        let volumes = Set(spec.files.map { String($0.name.prefix { $0 != "/" }) })
        let files: [String] = images.flatMap(\.volumes).compactMap { volume in
            guard case .named(let name) = volume.source, volumes.contains(name) else { return nil }
            return volume.target
        }
        var found = Set(variables.filter { !$0.hasPrefix("MESH_") }).sorted() + Set(files).sorted()
        if let backup = spec.place.data.backup, !backup.password.isEmpty || !backup.variables.isEmpty {
            found.append("the keys of its backup")
        }
        return found
    }
}
