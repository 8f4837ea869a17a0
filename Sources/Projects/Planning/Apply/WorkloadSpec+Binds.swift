import Applications
import Workloads

extension WorkloadSpec {
    package var sourceDirectory: String { MountRoles.whole("..", in: source) }

    /// A path of this spec, relative to the directory of its file.
    private func pathInProject(_ path: String) -> String {
        MountRoles.relative(MountRoles.whole(path, in: directory), to: sourceDirectory)
    }

    /// Whether a bind of this spec is that path of a project's directory, which may be another checkout.
    package func isSameBind(_ own: String, as path: String, in project: String) -> Bool {
        // An order keeps the paths of an earlier checkout (`keepSpelling`), so data is known by its volume's name.
        let isSameData: Bool = mounts.contains { mount in
            mount.path == own && path.hasSuffix(mount.subpath)
                && mount.volume
                    == MountRoles.volumeName(ofBind: String(path.dropLast(mount.subpath.count)), in: project)
        }
        return isSameData || MountRoles.whole(own, in: directory) == path
            || pathInProject(own) == MountRoles.relative(path, to: project)
    }
}
