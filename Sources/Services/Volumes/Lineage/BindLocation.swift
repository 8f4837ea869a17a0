// Tells a bind whose path leads to another directory from a bind whose directory was replaced, emptied or not mounted.
//
// A deployment moves the link `current` to a new release, or applies a named project from another directory. As with docker, the
// service then gets the directory that the path leads to. The former directory is left as it is.

import Glibc
import HostClient
import HostSupport
import SystemIO
import Workloads

struct BindLocation {
    private let record: String

    init(_ volume: ManagedVolume, _ paths: MeshPaths) {
        record = LineageRecords(paths: paths).parentLink(of: volume.title)
    }

    private var recordedParent: String? { ManagedVolume.target(ofLink: record) }

    /// - Parameter former: the bind's path at its last start.
    func hasMoved(from former: String, to path: String) -> Bool {
        guard !former.isEmpty, !BindLocation.hasBrokenLink(path) else { return false }
        return recordedParent ?? BindLocation.parent(of: former) != BindLocation.parent(of: path)
    }

    /// Without the record a moved bind is held, so a failure to write it is harmless.
    func note(_ path: String) {
        let parent: String = BindLocation.parent(of: path)
        guard recordedParent != parent else { return }
        unlink(record)
        _ = symlink(parent, record)
    }

    private static func parent(of path: String) -> String { FilePath.resolved(FilePath.directory(of: path)) }

    /// The target of a broken link may be on a disk that isn't mounted.
    private static func hasBrokenLink(_ path: String) -> Bool {
        guard FileStatus(path) == nil else { return false }
        return FileStatus(path, followsLink: false) != nil || hasBrokenLink(FilePath.directory(of: path))
    }
}
