import Glibc
import SystemIO

/// Checks free disk space, to keep snapshots from using up the last space on a disk, which a database may need.
package enum DiskSpace {
    /// Throws unless `bytes` fit while leaving a reserve free: a twentieth of the disk, or 1 GiB if that is less.
    package static func requireSpace(_ bytes: Int, at directory: String) throws {
        guard let (free, spare) = freeAndReservedBytes(at: directory) else { throw writeError(directory) }
        guard bytes > 0, free - bytes < spare else { return }
        throw CommandError(
            "not enough disk space: \(HumanReadable.bytes(free)) free, \(HumanReadable.bytes(bytes + spare)) needed",
            fix: "free disk space at \(directory)")
    }

    /// Returns the largest size that `requireSpace` accepts; negative if the free space is already below the reserve.
    package static func availableBytes(at directory: String) -> Int? {
        freeAndReservedBytes(at: directory).map { $0.free - $0.spare }
    }

    private static func freeAndReservedBytes(at directory: String) -> (free: Int, spare: Int)? {
        var disk = statvfs()
        guard statvfs(directory, &disk) == 0 else { return nil }
        return (
            Int(disk.f_bavail) * Int(disk.f_frsize),
            min(1 << 30, Int(disk.f_blocks) * Int(disk.f_frsize) / 20)
        )
    }

    /// Returns the error for a failed write with the errno `code`.
    package static func writeError(_ path: String, code: Int32 = errno) -> CommandError {
        CommandError("cannot write \(path): \(errorText(code))", fix: "check the free disk space")
    }

    /// Flushes the whole file system that contains `directory` to disk.
    package static func syncFileSystem(_ directory: String) throws {
        guard DurableFileOperations.syncFileSystem(of: directory) else { throw writeError(directory) }
    }

    /// Flushes one file or directory to disk.
    package static func syncFile(_ path: String) throws {
        guard DurableFileOperations.sync(path) else { throw writeError(path) }
    }
}
