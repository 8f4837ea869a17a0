import Glibc
import SystemIO

/// Snapshots never take the last room of a disk, which a database may need.
package enum DiskSpace {
    /// Fails unless so many bytes fit, and a twentieth of the disk or 1 GiB stays free.
    package static func need(_ bytes: Int, at directory: String) throws {
        guard let (free, spare) = measure(directory) else { throw failure(directory) }
        guard bytes > 0, free - bytes < spare else { return }
        throw CommandError(
            "not enough disk space: \(Amount.bytes(free)) free, \(Amount.bytes(bytes + spare)) needed",
            fix: "free disk space at \(directory)")
    }

    /// The most bytes that `need` grants; negative where the disk is fuller than that.
    package static func room(at directory: String) -> Int? { measure(directory).map { $0.free - $0.spare } }

    private static func measure(_ directory: String) -> (free: Int, spare: Int)? {
        var disk = statvfs()
        guard statvfs(directory, &disk) == 0 else { return nil }
        return (
            Int(disk.f_bavail) * Int(disk.f_frsize),
            min(1 << 30, Int(disk.f_blocks) * Int(disk.f_frsize) / 20)
        )
    }

    /// For the error in errno.
    package static func failure(_ path: String, code: Int32 = errno) -> CommandError {
        CommandError("cannot write \(path): \(errorText(code))", fix: "check the free disk space")
    }

    /// Waits until everything that was written to the disk of this directory is on it.
    package static func sync(_ directory: String) throws {
        guard Durable.syncDisk(of: directory) else { throw failure(directory) }
    }

    /// Waits until one file or directory is on the disk.
    package static func syncOne(_ path: String) throws {
        guard Durable.sync(path) else { throw failure(path) }
    }
}
