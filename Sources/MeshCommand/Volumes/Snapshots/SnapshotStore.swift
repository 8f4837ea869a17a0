// The folder of one snapshot: an index, and the content of each file under its node's number.
//
// All of it belongs to mesh's user and has no names, links or modes of the volume's, so that a host can keep another host's
// snapshot without trusting it. It lies beside the volumes, and becomes one by hard links (`SnapshotUnpacking`).

import CLinuxShims
import Glibc
import Primitives
import SidecarProtocol
import SystemIO

final class SnapshotStore {
    enum Purpose: String {
        /// The last snapshot of volumes that are in use on this host.
        case own
        /// A copy of another host's volumes.
        case copy
        /// A copy that is becoming a volume, and is never updated again.
        case taken
        case backup
        /// See `HeldLog`.
        case log
        /// The turn at a place of backups, see `Restic`.
        case repository
    }

    let folder: String
    /// Locked for as long as this object lives.
    let lock: Int32

    /// Waits until no other process uses it.
    init(_ purpose: Purpose, of volumes: [String], in paths: MeshPaths) throws {
        folder = SnapshotStore.folder(purpose, of: volumes, in: paths)
        try PrivateFolder.make(paths.snapshotsFolder, in: paths)
        lock = open(folder + ".lock", O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard lock >= 0, flock(lock, LOCK_EX) == 0 else { throw DiskRoom.failure(folder) }
    }

    deinit { close(lock) }

    static func folder(_ purpose: Purpose, of volumes: [String], in paths: MeshPaths) -> String {
        "\(paths.snapshotsFolder)/\(purpose.rawValue)-\(key(of: volumes))"
    }

    static func key(of volumes: [String]) -> String {
        SHA256.hash(Array(volumes.sorted().joined(separator: " ").utf8)).prefix(8).hex
    }

    static func file(_ node: UInt64, in folder: String) -> String { "\(folder)/files/\(node)" }

    static func index(_ path: String) throws -> SnapshotIndex {
        let bytes = try FileContent.read(path, atMost: SnapshotIndex.bytesMaximum)
        guard let index = try? SnapshotIndex(canonical: bytes) else {
            throw Complaint("\(path) is damaged", fix: "remove its directory")
        }
        return index
    }

    /// Removes the content that an index doesn't name.
    static func sweep(_ folder: String, keeping isKept: (UInt64) -> Bool) {
        for name in entries(of: folder + "/files") where UInt64(name).map(isKept) != true {
            unlink("\(folder)/files/\(name)")
        }
    }

    func make() throws {
        for path in [folder, folder + "/files"] where mkdir(path, 0o700) < 0 && errno != EEXIST {
            throw DiskRoom.failure(path)
        }
    }

    func remove() {
        if FileStatus(folder) != nil { _ = try? InsideRun.run(["rm", "-rf", "--", folder]) }
    }
}

/// Snapshots never take the last room of a disk, which a database may need.
enum DiskRoom {
    /// Fails unless so many bytes fit, and a twentieth of the disk or 1 GiB stays free.
    static func need(_ bytes: Int, at folder: String) throws {
        var disk = statvfs()
        guard statvfs(folder, &disk) == 0 else { throw failure(folder) }
        let free = Int(disk.f_bavail) * Int(disk.f_frsize)
        let spare = min(1 << 30, Int(disk.f_blocks) * Int(disk.f_frsize) / 20)
        guard bytes > 0, free - bytes < spare else { return }
        throw Complaint(
            "the disk has \(Amount.bytes(free)) free, and \(Amount.bytes(bytes + spare)) are needed",
            fix: "make room at \(folder)")
    }

    /// For the error in errno.
    static func failure(_ path: String) -> Complaint {
        Complaint("\(path) can't be written: \(errorText(errno))", fix: "check the room on its disk")
    }

    /// Waits until everything that was written to the disk of this folder is on it.
    static func sync(_ folder: String) throws {
        guard Durable.syncDisk(of: folder) else { throw failure(folder) }
    }

    /// Waits until one file or folder is on the disk.
    static func syncOne(_ path: String) throws {
        guard Durable.sync(path) else { throw failure(path) }
    }
}

extension Complaint {
    init(_ error: any Error) { self = error as? Complaint ?? Complaint("\(error)", fix: "try again") }
}
