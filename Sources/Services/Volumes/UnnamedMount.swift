// A mount to which a workload writes, and that mesh neither copies, moves nor backs up though its file doesn't say so: its order
// is from before there were roles, a host's release is, or each instance has its own.

import Applications
import HostClient
import Images
import Workloads

package enum UnnamedMount: Hashable {
    case bind(path: String)
    case declaredByImage(target: String)

    /// Mounts of images that this host doesn't have are left out.
    package static func all(of configuration: WorkloadConfiguration, _ spec: WorkloadSpec, _ paths: MeshPaths)
        -> [UnnamedMount]
    {
        configuration.programImages.flatMap { program, image -> [UnnamedMount] in
            let stated: [String] = spec.mounts.filter { $0.program == program && $0.role != .pinned }.map(
                \.target)
            let binds = image.volumes.compactMap { volume -> UnnamedMount? in
                guard case .path(let path) = volume.source, !volume.isReadOnly,
                    !stated.contains(volume.target),
                    !MountRoles.isOfHost(path, isReadOnly: false)
                else { return nil }
                return .bind(path: path)
            }
            let targets: [String] =
                ImageStore(paths: paths).declaredTargets(of: image.name, spec.images) ?? []
            return binds
                + targets.filter { target in
                    !stated.contains(target) && !image.volumes.contains { $0.target == target }
                }
                .map { .declaredByImage(target: $0) }
        }
    }

    package var wording: String {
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

extension ForecastReport {
    package init(_ paths: MeshPaths) throws {
        try self.init(paths) { spec in
            spec.typed.map { UnnamedMount.all(of: $0, spec, paths).map(\.wording) } ?? []
        }
    }
}

extension ImageStore {
    /// The targets of an image's `VOLUME`s; nil where the image isn't here.
    package func declaredTargets(of name: String, _ digests: ImageDigests) -> [String]? {
        let stored = (try? ImageName(parsing: name)).flatMap { name in
            digests[name].flatMap { image(name, digest: $0) } ?? image(name)
        }
        return stored?.volumes.compactMap { try? ConfigurationGrammar.volumeTarget($0) }.sorted()
    }
}
