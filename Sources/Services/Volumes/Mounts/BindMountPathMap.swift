// Maps between a bind mount's path, such as `./data`, which users refer to, and the volume name under which mesh stores it.

import Applications
import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Placement
import SystemIO
import Workloads

package struct BindMountPathMap {
    /// The directory of each bind mount known to this host, keyed by volume name.
    package private(set) var all: [String: String] = [:]

    package init(_ paths: MeshPaths) {
        for (volume, listing) in BindMountListing.loadAllSavedListings(paths: paths) {
            all[volume] = listing.directory
        }
        for volume in ManagedVolume.all(in: paths) where volume.isBindMountLink && !volume.name.contains("@")
        {
            all[volume.qualifiedName] = volume.linkTarget
        }
        for spec in DeploymentOrderDiskReader.specs(in: paths).values {
            for mount in spec.mounts where mount.role == .data {
                guard let path = mount.origin?.path, !path.isEmpty else { continue }
                all[spec.qualifiedName(ofVolume: mount.volume)] = path
            }
        }
    }

    /// Returns whether `text` is a path instead of a volume name. No volume name starts with `/`, `./` or `../`.
    package static func isPath(_ text: String) -> Bool { ["/", "./", "../"].contains(where: text.hasPrefix) }

    /// Returns `path` in the form `./…` if it is inside the current directory, and otherwise unchanged.
    package static func displayPath(_ path: String) -> String {
        let current: String = FilePath.resolvingSymlinks(".")
        return current != "/" && path.hasPrefix(current + "/") ? "." + path.dropFirst(current.count) : path
    }

    /// Returns the volume name of the bind mount at the path `text`, or nil if there is no unique match.
    ///
    /// - Parameter namespace: the namespace of the project in the current directory. The project may have been applied from a
    ///   different checkout.
    package func volumeName(forBindPath text: String, namespace: String?) -> String? {
        let current: String = FilePath.resolvingSymlinks(".")
        let path: String = MountRoleAssigner.absolutePath(text, in: current)
        let ofProject: String? = namespace.map {
            "\($0)/\(MountRoleAssigner.volumeName(ofBind: path, in: current))"
        }
        let found: [String] = all.filter {
            FilePath.resolvingSymlinks($0.value) == FilePath.resolvingSymlinks(path)
        }.map(\.key)
        if let ofProject {
            // Prefer a volume whose recorded directory is `path`. `ofProject` is just the default name for that path, and a bind
            // mount in another of the project's directories may have that name.
            let own: String? = found.filter { $0.hasPrefix(ofProject) }.max()
            if own != nil || all[ofProject] != nil { return own ?? ofProject }
        }
        return found.count == 1 ? found[0] : nil
    }
}
