import CLinuxShims
import Glibc

/// An open file or directory, such as a file of a snapshot. The descriptor is closed when the last reference is released.
package final class OpenSnapshotFile {
    private let path: String
    package let descriptor: Int32

    package init(_ path: String, _ flags: Int32) throws {
        (self.path, descriptor) = (path, open(path, flags | O_CLOEXEC, 0o600))
        guard descriptor >= 0 else { throw DiskSpace.writeError(path) }
    }

    private init(descriptor: Int32, path: String) {
        self.descriptor = descriptor
        self.path = path
    }

    deinit { if descriptor >= 0 { close(descriptor) } }

    /// Opens a regular file or a subdirectory of this directory for reading. Symlinks aren't followed, and devices aren't opened.
    package func openChild(_ name: [UInt8]) -> OpenSnapshotFile? {
        var status = stat()
        guard fstatat(descriptor, name.nulTerminated, &status, AT_SYMLINK_NOFOLLOW) == 0,
            [S_IFREG, S_IFDIR].contains(status.st_mode & S_IFMT)
        else { return nil }
        let file = openat(
            descriptor, name.nulTerminated, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_CLOEXEC)
        return file < 0 ? nil : OpenSnapshotFile(descriptor: file, path: path)
    }

    package func openChild(_ name: String) -> OpenSnapshotFile? { openChild(Array(name.utf8)) }

    /// Reads up to `count` bytes from the current file offset, which is the start for a newly opened file. Returns no bytes on failure.
    package func readPrefix(_ count: Int) -> [UInt8] {
        (try? FileContent.read(descriptor, named: path, atMost: count)) ?? []
    }

    package func resize(_ size: Int) throws {
        guard ftruncate(descriptor, size) == 0 else { throw DiskSpace.writeError(path) }
    }

    /// Allocates disk space for a later write, and changes neither content nor size.
    package func preallocate(_ count: Int, at offset: Int) throws {
        guard mesh_reserve(descriptor, offset, count) == 0 else { throw DiskSpace.writeError(path) }
    }

    package func write(_ bytes: [UInt8], at offset: Int) throws {
        // Preset errno, because a short write doesn't set it.
        errno = ENOSPC
        guard pwrite(descriptor, bytes, bytes.count, offset) == bytes.count else {
            throw DiskSpace.writeError(path)
        }
    }

    package func read(_ count: Int, at offset: Int) throws -> [UInt8] {
        let bytes = [UInt8](unsafeUninitializedCapacity: count) { buffer, filled in
            filled = max(0, pread(descriptor, buffer.baseAddress, count, offset))
        }
        guard bytes.count == count else {
            throw CommandError("cannot read all of \(path)", fix: "check the disk")
        }
        return bytes
    }
}
