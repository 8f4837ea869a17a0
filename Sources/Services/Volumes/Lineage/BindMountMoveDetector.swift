// Detects that a bind mount's path now resolves to a different directory. That is not the same as the original directory having
// been replaced, emptied or left unmounted.
//
// For example, a deployment may point the symlink `current` at a new release, or apply a project of the same name from another
// directory. As in Docker, the service then gets the directory that the path now resolves to. The previous directory is left
// unchanged.

import Glibc
import HostClient
import HostSupport
import SystemIO
import Workloads

struct BindMountMoveDetector {
    private let record: String

    init(_ volume: ManagedVolume, _ paths: MeshPaths) {
        record = VolumeLineageStore(paths: paths).symlinkPathToBindMountParent(of: volume.qualifiedName)
    }

    private var recordedParent: String? { ManagedVolume.target(ofLink: record) }

    /// Returns whether the bind mount's parent directory now resolves to a different location.
    ///
    /// - Parameter former: the bind mount's path at the service's last start.
    func hasMoved(from former: String, to path: String) -> Bool {
        guard !former.isEmpty, !BindMountMoveDetector.hasBrokenLink(path) else { return false }
        return recordedParent ?? BindMountMoveDetector.resolvedParent(of: former)
            != BindMountMoveDetector.resolvedParent(of: path)
    }

    /// Saves the resolved parent directory of `path`, so that a later move can be detected. A failure is harmless: an undetected
    /// move merely keeps the service from starting on the bind mount.
    func recordResolvedParentDirectory(of path: String) {
        let parent: String = BindMountMoveDetector.resolvedParent(of: path)
        guard recordedParent != parent else { return }
        unlink(record)
        _ = symlink(parent, record)
    }

    private static func resolvedParent(of path: String) -> String {
        FilePath.resolvingSymlinks(FilePath.directory(of: path))
    }

    /// Returns whether `path` passes through a broken symbolic link, whose target may be on a disk that isn't mounted.
    private static func hasBrokenLink(_ path: String) -> Bool {
        guard FileStatus(path) == nil else { return false }
        return FileStatus(path, followsLink: false) != nil || hasBrokenLink(FilePath.directory(of: path))
    }
}
