// A place where a workload writes data that is no named volume. mesh neither copies, moves nor backs up such data.

import Images
import Workloads

package enum UnnamedMount: Hashable {
    case bind(path: String)
    case declaredByImage(target: String)

    /// Parts of a host that hold no data of a service. Removable disks appear below /run/media.
    private static let systemTrees = [
        "/proc", "/sys", "/dev", "/run", "/var/run", "/lib/modules", "/usr/src", "/var/lib/docker",
        "/tmp/.X11-unix",
    ]
    private static let systemPaths: Set<String> = [
        "/", "/etc", "/tmp", "/var/log", "/etc/localtime", "/etc/timezone",
    ]

    /// Mounts of images that this host doesn't have are left out.
    package static func all(
        of configuration: WorkloadConfiguration, _ digests: ImageDigests, _ paths: MeshPaths
    )
        -> [UnnamedMount]
    {
        let store = ImageStore(paths: paths)
        return configuration.images.flatMap { image -> [UnnamedMount] in
            let binds = image.volumes.compactMap { volume -> UnnamedMount? in
                guard case .path(let path) = volume.source, !volume.isReadOnly, !isOfSystem(path) else {
                    return nil
                }
                return .bind(path: path)
            }
            let stored = (try? ImageName(parsing: image.name)).flatMap { name in
                digests[name].flatMap { store.image(name, digest: $0) } ?? store.image(name)
            }
            let targets = (stored?.volumes ?? []).compactMap { try? ConfigurationGrammar.volumeTarget($0) }
            return binds
                + targets.sorted().filter { target in !image.volumes.contains { $0.target == target } }
                .map { .declaredByImage(target: $0) }
        }
    }

    private static func isOfSystem(_ path: String) -> Bool {
        systemPaths.contains(path) || path.hasSuffix(".sock")
            || !path.hasPrefix("/run/media/")
                && systemTrees.contains { path == $0 || path.hasPrefix($0 + "/") }
    }

    package var wording: String {
        switch self {
        case .bind(let path): "the host's \(path)"
        case .declaredByImage(let target): "the volume that its image declares at \(target)"
        }
    }

    /// Advice on making the mount a named volume, or marking it as holding no data.
    package var advice: String {
        switch self {
        case .bind: "keep its data in a named volume, or add :ro if it is only read"
        case .declaredByImage(let target):
            "mount a named volume at \(target) (docs/DATA.md says how the data gets there), or tmpfs if it is a cache"
        }
    }
}
