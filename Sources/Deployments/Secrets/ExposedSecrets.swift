// The secrets that a removed host may have read.

import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package enum ExposedSecrets {
    /// Names, and never values; empty where no order has any. To be called while the node knows the host.
    package static func note(of host: KnownHost, in paths: MeshPaths) -> String {
        // An operator's key may cover more names than its host may run.
        let names: [IdentityPattern] =
            host.keyIDs.isEmpty ? KnownHosts.saved(paths)[host.name]?.names ?? [] : []
        let earlier = EarlierHosts((try? DomainHosts.running(paths)?.all()) ?? [], paths)
        var hasOthers = false
        let lines: [String] = FileBytes.names(in: paths.ordersDirectory(.domain)).sorted().compactMap { key in
            guard key.hasPrefix(PlacementOrder.keyPrefix),
                let spec = StoredOrders.order(key, .domain, in: paths)?.spec,
                !IdentityPattern.meshOwn.matches(spec.workload)
            else { return nil }
            let found = places(in: spec)
            // A spec without a salt is of the time before orders were sealed.
            guard
                names.isEmpty || names.contains(where: { $0.matches(spec.workload) }) || spec.saltLine.isEmpty
                    || earlier.needPlainText(of: spec.workload)
            else {
                hasOthers = hasOthers || !found.isEmpty
                return nil
            }
            return found.isEmpty
                ? nil : Table.visible("  \(spec.workload): \(found.joined(separator: ", "))") + "\n"
        }
        let others =
            hasOthers
            ? "mesh: orders of workloads that \(host.name) may not run are sealed; it has read them only if it was in the domain beside a host of 0.1.0\n"
            : ""
        guard !lines.isEmpty else { return others }
        return
            "mesh: \(host.name) could read these, and every command; change the secret ones, and apply them again:\n"
            + lines.joined() + others
    }

    private static func places(in spec: WorkloadSpec) -> [String] {
        let typed = spec.typed
        let programs = spec.typed?.programs ?? []
        let images: [ImageSettings] = (typed.map { [$0.image] } ?? []) + programs.map(\.image)
        let set: [String] = spec.environment + images.flatMap(\.environment) + programs.flatMap(\.environment)
        let variables: [String] = set.map { String($0.prefix { $0 != "=" }) }
        let volumes = Set(spec.files.map(\.volume))
        let files: [String] = images.flatMap(\.volumes).compactMap { volume in
            guard case .named(let name) = volume.source, volumes.contains(name) else { return nil }
            return volume.target
        }
        var found = Set(variables.filter { !$0.hasPrefix("MESH_") }).sorted() + Set(files).sorted()
        if let backup = spec.placement.data.backup, !backup.password.isEmpty || !backup.variables.isEmpty {
            found.append("the keys of its backup")
        }
        if spec.placement.sites.contains(where: { !$0.variables.isEmpty || $0.contents["key"] != nil }) {
            found.append("the keys of its site")
        }
        return found
    }
}
