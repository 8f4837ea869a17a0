import Applications
import Workloads

extension WorkloadSpec {
    package var sourceDirectory: String { MountRoleAssigner.absolutePath("..", in: source) }

    /// Returns one of this spec's paths relative to the directory of the spec's source file.
    private func pathInProject(_ path: String) -> String {
        MountRoleAssigner.relativePath(
            MountRoleAssigner.absolutePath(path, in: directory), to: sourceDirectory)
    }

    /// Returns whether `own`, the path of one of this spec's bind mounts, corresponds to `path` in the project directory
    /// `project`. That directory may be another checkout of the project.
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
