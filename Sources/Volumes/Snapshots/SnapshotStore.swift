// The directory of one snapshot: an index, and the content of each file under its node's number.
//
// All of it belongs to mesh's user and has no names, links or modes of the volume's, so that a host can keep another host's
// snapshot without trusting it. It lies beside the volumes, and becomes one by hard links (`SnapshotUnpacking`).

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

package final class SnapshotStore {
    package enum Purpose: String {
        /// The last snapshot of volumes that are in use on this host.
        case own
        /// A copy of another host's volumes.
        case copy
        /// A copy that is becoming a volume, and is never updated again.
        case taken
        case backup
        /// See `HeldLog`.
        case log
        /// The lock for taking turns at a backup destination; see `Restic`.
        case repository
    }

    let directory: String
    /// Locked for as long as this object lives.
    let lock: Int32

    /// Waits until no other process uses the store.
    package init(_ purpose: Purpose, of volumes: [String], in paths: MeshPaths) throws {
        directory = SnapshotStore.directory(purpose, of: volumes, in: paths)
        try PrivateDirectory.make(paths.snapshotsDirectory, in: paths)
        lock = open(directory + ".lock", O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard lock >= 0, flock(lock, LOCK_EX) == 0 else { throw DiskSpace.failure(directory) }
    }

    deinit { close(lock) }

    package static func directory(_ purpose: Purpose, of volumes: [String], in paths: MeshPaths) -> String {
        "\(paths.snapshotsDirectory)/\(purpose.rawValue)-\(VolumeRecords.key(of: volumes))"
    }

    static func file(_ node: UInt64, in directory: String) -> String { "\(directory)/files/\(node)" }

    static func index(_ path: String) throws -> SnapshotIndex {
        let bytes = try FileContent.read(path, atMost: HostMessage.bytesMaximum)
        guard let index = try? SnapshotIndex(canonical: bytes) else {
            throw CommandError("\(path) is damaged", fix: "remove its directory")
        }
        return index
    }

    /// Removes the content that an index doesn't name.
    static func sweep(_ directory: String, keeping isKept: (UInt64) -> Bool) {
        for name in FileBytes.names(in: directory + "/files") where UInt64(name).map(isKept) != true {
            unlink("\(directory)/files/\(name)")
        }
    }

    func make() throws {
        for path in [directory, directory + "/files"] where mkdir(path, 0o700) < 0 && errno != EEXIST {
            throw DiskSpace.failure(path)
        }
    }

    package func remove() {
        if FileStatus(directory) != nil { _ = try? UserNamespaceRun.removeTrees([directory]) }
    }
}
