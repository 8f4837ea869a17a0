import Glibc
import SystemIO

/// Snapshots never take the last room of a disk, which a database may need.
package enum DiskRoom {
    /// Fails unless so many bytes fit, and a twentieth of the disk or 1 GiB stays free.
    package static func need(_ bytes: Int, at folder: String) throws {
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
    package static func failure(_ path: String, code: Int32 = errno) -> Complaint {
        Complaint("\(path) can't be written: \(errorText(code))", fix: "check the room on its disk")
    }

    /// Waits until everything that was written to the disk of this folder is on it.
    package static func sync(_ folder: String) throws {
        guard Durable.syncDisk(of: folder) else { throw failure(folder) }
    }

    /// Waits until one file or folder is on the disk.
    package static func syncOne(_ path: String) throws {
        guard Durable.sync(path) else { throw failure(path) }
    }
}
