// The directory that stores one snapshot: a `PagedIndex`, and a content file for each file, named by its node id.
//
// Until the snapshot is unpacked, all files belong to mesh's user and carry none of the volume's names, links or modes. A host
// can thus store another host's snapshot without trusting that snapshot. The store is normally located next to the volumes, and
// `SnapshotUnpacker` uses hard links to turn the store into volumes.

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
    package enum StoreKind: String {
        /// The most recent snapshot of volumes that this host itself is using.
        case own
        /// A copy of another host's volumes.
        case copy
        /// A copy of another host's volumes that is being turned into local volumes. The copy receives no more snapshots.
        case taken
        case backup
        /// A snapshot that lists the files but doesn't store their contents, for volumes that are being moved to another host
        /// (see `VolumeMoveSnapshotter`). The list is stored in the runtime directory.
        case live
        /// The PostgreSQL write-ahead log that this host has received since the snapshot in its copy of a volume; see
        /// `StoredPostgresLog`.
        case log
        /// A store that serves as a lock, so that only one process on this host uses a backup destination at a time; see `Restic`.
        case repository
    }

    let purpose: StoreKind
    let directory: String
    /// The descriptor of the store's lock file, which is locked for the lifetime of this object.
    let lock: Int32

    /// Opens the store, and blocks until no other process uses it.
    package init(_ purpose: StoreKind, of volumes: [String], in paths: MeshPaths) throws {
        self.purpose = purpose
        directory = SnapshotStore.directoryPath(for: purpose, volumes: volumes, in: paths)
        if purpose != .live {
            try PrivateDirectory.createWithParents(paths.snapshotsDirectory, inStateDirectoryOf: paths)
        }
        lock = open(directory + ".lock", O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard lock >= 0, flock(lock, LOCK_EX) == 0 else { throw DiskSpace.writeError(directory) }
    }

    deinit { close(lock) }

    package static func directoryPath(for purpose: StoreKind, volumes: [String], in paths: MeshPaths)
        -> String
    {
        let above = purpose == .live ? paths.runtime : paths.snapshotsDirectory
        return "\(above)/\(purpose.rawValue)-\(VolumeRecord.shortHash(of: volumes))"
    }

    static func contentFilePath(ofNode node: UInt64, in directory: String) -> String {
        "\(directory)/files/\(node)"
    }

    /// Reads the complete index, from either the paged format or the single file that 0.2.0 wrote.
    static func readIndex(at path: String) throws -> SnapshotIndex {
        let bytes = try FileContent.read(path, atMost: HostMessage.bytesMaximum)
        do {
            guard SnapshotIndexRoot.isEncodedRoot(bytes) else { return try SnapshotIndex(canonical: bytes) }
            return try PagedIndex(SnapshotIndexRoot(canonical: bytes), in: FilePath.directory(of: path))
                .unpagedIndex()
        } catch let error where error is CBORError || error is PagedIndex.CorruptionError {
            throw CommandError("\(path) is damaged", fix: "remove its directory")
        }
    }

    /// Returns false if the index's root shows that the snapshot has no file named `pg_control`, and so no PostgreSQL cluster.
    /// Returns true for an unpaged index, which has no root.
    static func mayContainPostgresCluster(_ directory: String) -> Bool {
        guard let bytes = FileBytes.read(directory + "/index"), SnapshotIndexRoot.isEncodedRoot(bytes) else {
            return true
        }
        return (try? SnapshotIndexRoot(canonical: bytes))?.controlFiles != 0
    }

    /// Deletes the content files for whose node id `isKept` returns false.
    static func removeContentFiles(_ directory: String, keeping isKept: (UInt64) -> Bool) {
        for name in FileBytes.entryNames(inDirectory: directory + "/files")
        where UInt64(name).map(isKept) != true {
            unlink("\(directory)/files/\(name)")
        }
    }

    func createDirectories() throws {
        for path in [directory, directory + "/files", directory + "/pages"]
        where mkdir(path, 0o700) < 0 && errno != EEXIST {
            throw DiskSpace.writeError(path)
        }
    }

    package func deleteStoreDirectory() {
        if FileStatus(directory) != nil { _ = try? UserNamespaceRunner.removeTrees([directory]) }
    }
}
