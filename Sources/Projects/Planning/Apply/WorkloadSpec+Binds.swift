import Applications
import Workloads

extension WorkloadSpec {
    package var sourceDirectory: String { MountRoleAssigner.absolutePath("..", in: source) }

    /// Returns one of this spec's paths relative to the directory of the spec's source file.
    private func pathInProject(_ path: String) -> String {
        MountRoleAssigner.relativePath(
            MountRoleAssigner.absolutePath(path, in: directory), to: sourceDirectory)
    }

    /// Returns whether this spec's bind mount at `own` is the same mount as `path`. `project` is the project directory that
    /// `path` belongs to, and may be a different checkout from the one that this spec came from.
    package func bindMount(at own: String, correspondsTo path: String, inProjectDirectory project: String)
        -> Bool
    {
        // Compare volume names as well as paths, because a deployment order may still have the paths of an earlier checkout of
        // the project (see `preserveDeployedMountPaths`).
        let isSameData: Bool = mounts.contains { mount in
            mount.path == own && path.hasSuffix(mount.subpath)
                && mount.volume
                    == MountRoleAssigner.volumeName(
                        ofBind: String(path.dropLast(mount.subpath.count)), in: project)
        }
        return isSameData || MountRoleAssigner.absolutePath(own, in: directory) == path
            || pathInProject(own) == MountRoleAssigner.relativePath(path, to: project)
    }
}
