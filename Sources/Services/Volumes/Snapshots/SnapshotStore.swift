// The directory of one snapshot: a `PagedIndex`, and the content of each file under its node's number.
//
// All of it belongs to mesh's user and has no names, links or modes of the volume's, so that a host can keep another host's
// snapshot without trusting it. It lies beside the volumes, and becomes one by hard links (`SnapshotUnpacking`).

import AgentLogic
import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Placement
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
        /// The index alone of volumes that are moving; see `MoveSource`. It lies in the runtime directory.
        case live
        /// See `HeldLog`.
        case log
        /// The lock for taking turns at a backup destination; see `Restic`.
        case repository
    }

    let purpose: Purpose
    let directory: String
    /// Locked for as long as this object lives.
    let lock: Int32

    /// Waits until no other process uses the store.
    package init(_ purpose: Purpose, of volumes: [String], in paths: MeshPaths) throws {
        self.purpose = purpose
        directory = SnapshotStore.directory(purpose, of: volumes, in: paths)
        if purpose != .live { try PrivateDirectory.make(paths.snapshotsDirectory, in: paths) }
        lock = open(directory + ".lock", O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard lock >= 0, flock(lock, LOCK_EX) == 0 else { throw DiskSpace.failure(directory) }
    }

    deinit { close(lock) }

    package static func directory(_ purpose: Purpose, of volumes: [String], in paths: MeshPaths) -> String {
        let above = purpose == .live ? paths.runtime : paths.snapshotsDirectory
        return "\(above)/\(purpose.rawValue)-\(VolumeRecord.key(of: volumes))"
    }

    static func file(_ node: UInt64, in directory: String) -> String { "\(directory)/files/\(node)" }

    /// Reads the whole index, in pages or as 0.2.0 wrote it.
    static func index(_ path: String) throws -> SnapshotIndex {
        let bytes = try FileContent.read(path, atMost: HostMessage.bytesMaximum)
        do {
            guard IndexRoot.isRoot(bytes) else { return try SnapshotIndex(canonical: bytes) }
            return try PagedIndex(IndexRoot(canonical: bytes), in: FilePath.directory(of: path)).whole()
        } catch let error where error is CBORError || error is PagedIndex.Damaged {
            throw CommandError("\(path) is damaged", fix: "remove its directory")
        }
    }

    /// False where the snapshot has no file named `pg_control`. It reads only the root of the index.
    static func mayHoldCluster(_ directory: String) -> Bool {
        guard let bytes = FileBytes.read(directory + "/index"), IndexRoot.isRoot(bytes) else { return true }
        return (try? IndexRoot(canonical: bytes))?.controlFiles != 0
    }

    /// Removes the content that an index doesn't name.
    static func sweep(_ directory: String, keeping isKept: (UInt64) -> Bool) {
        for name in FileBytes.names(in: directory + "/files") where UInt64(name).map(isKept) != true {
            unlink("\(directory)/files/\(name)")
        }
    }

    func make() throws {
        for path in [directory, directory + "/files", directory + "/pages"]
        where mkdir(path, 0o700) < 0 && errno != EEXIST {
            throw DiskSpace.failure(path)
        }
    }

    package func remove() {
        if FileStatus(directory) != nil { _ = try? UserNamespaceRun.removeTrees([directory]) }
    }
}
