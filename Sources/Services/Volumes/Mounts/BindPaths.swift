// People know a bind by its path, such as `./data`, and mesh stores it under a volume's name.

import Applications
import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Placement
import SystemIO
import Workloads

package struct BindPaths {
    /// The directory of each bind that this host knows, by its volume.
    package private(set) var all: [String: String] = [:]

    package init(_ paths: MeshPaths) {
        for (volume, listing) in FileListing.all(paths) { all[volume] = listing.directory }
        for volume in ManagedVolume.all(in: paths) where volume.isUsersDirectory && !volume.name.contains("@")
        {
            all[volume.title] = volume.linkTarget
        }
        for spec in StoredOrders.specs(in: paths).values {
            for mount in spec.mounts where mount.role == .data {
                guard let path = mount.origin?.path, !path.isEmpty else { continue }
                all[spec.title(ofVolume: mount.volume)] = path
            }
        }
    }

    /// No volume's name starts like a path.
    package static func isPath(_ text: String) -> Bool { ["/", "./", "../"].contains(where: text.hasPrefix) }

    /// The path as a file in the current directory would spell it.
    package static func spelling(_ path: String) -> String {
        let current: String = FilePath.resolved(".")
        return current != "/" && path.hasPrefix(current + "/") ? "." + path.dropFirst(current.count) : path
    }

    /// Nil if no single bind has the path.
    ///
    /// - Parameter namespace: of the project in the current directory, which may be another checkout than the applied one.
    package func volume(at text: String, namespace: String?) -> String? {
        let current: String = FilePath.resolved(".")
        let path: String = MountRoles.whole(text, in: current)
        let ofProject: String? = namespace.map { "\($0)/\(MountRoles.volumeName(ofBind: path, in: current))" }
        let found: [String] = all.filter { FilePath.resolved($0.value) == FilePath.resolved(path) }.map(\.key)
        if let ofProject {
            // Another directory of the project may have the usual name for its own bind.
            let own: String? = found.filter { $0.hasPrefix(ofProject) }.max()
            if own != nil || all[ofProject] != nil { return own ?? ofProject }
        }
        return found.count == 1 ? found[0] : nil
    }
}
