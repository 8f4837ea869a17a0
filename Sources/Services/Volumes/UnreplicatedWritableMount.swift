// A writable mount that mesh doesn't copy, move or back up, although the config doesn't exclude it. This happens if each instance
// has its own mount. It also happens if the workload was deployed by, or a host runs, a release that doesn't yet classify mounts
// (see `MountRoleAssigner`).

import Applications
import HostClient
import Images
import Workloads

package enum UnreplicatedWritableMount: Hashable {
    case bind(path: String)
    case declaredByImage(target: String)

    /// Returns the workload's writable mounts that mesh doesn't copy, move or back up. A volume that an image declares is omitted
    /// if this host doesn't have the image.
    package static func findAll(in configuration: WorkloadConfiguration, spec: WorkloadSpec, paths: MeshPaths)
        -> [UnreplicatedWritableMount]
    {
        configuration.programImages.flatMap { program, image -> [UnreplicatedWritableMount] in
            let stated: [String] = spec.mounts.filter { $0.program == program && $0.role != .pinned }.map(
                \.target)
            let binds = image.volumes.compactMap { volume -> UnreplicatedWritableMount? in
                guard case .path(let path) = volume.source, !volume.isReadOnly,
                    !stated.contains(volume.target),
                    !MountRoleAssigner.isSystemPath(path, isReadOnly: false)
                else { return nil }
                return .bind(path: path)
            }
            let targets: [String] =
                ImageStore(paths: paths).volumeTargets(ofImage: image.name, spec.images) ?? []
            return binds
                + targets.filter { target in
                    !stated.contains(target) && !image.volumes.contains { $0.target == target }
                }
                .map { .declaredByImage(target: $0) }
        }
    }

    package var displayText: String {
        switch self {
        case .bind(let path): "the host's \(path)"
        case .declaredByImage(let target): "the volume that its image declares at \(target)"
        }
    }

    package var advice: String {
        let again = "apply the file again once all hosts have this release"
        switch self {
        case .bind: return again
        case .declaredByImage(let target):
            return "\(again); with several instances, name a volume for \(target), or list it in scratch:"
        }
    }
}

extension HostLossReport {
    package init(_ paths: MeshPaths) throws {
        try self.init(paths) { spec in
            spec.decodedConfiguration.map {
                UnreplicatedWritableMount.findAll(in: $0, spec: spec, paths: paths).map(\.displayText)
            }
                ?? []
        }
    }
}

extension ImageStore {
    /// Returns the paths of an image's `VOLUME` instructions, or nil if this host doesn't have the image.
    package func volumeTargets(ofImage name: String, _ digests: ImageDigests) -> [String]? {
        let stored = (try? ContainerImageName(parsing: name)).flatMap { name in
            digests[name].flatMap { image(name, digest: $0) } ?? image(name)
        }
        return stored?.volumes.compactMap { try? ConfigurationGrammar.parseMountTarget($0) }.sorted()
    }
}
