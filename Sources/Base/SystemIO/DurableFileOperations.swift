// Syncs files to disk, so that a change survives a power failure. Failures are reported in errno.
//
// A file's new name can reach the disk half a minute before its content. A temporary file must therefore be synced before it is
// renamed.

import CLinuxShims
import Glibc

package enum DurableFileOperations {
    /// Syncs a file's content, or the names in a directory.
    package static func sync(_ path: String) -> Bool { withOpenFile(path) { fsync($0) } }

    /// Syncs everything on this path's file system. For a tree, that is quicker than syncing each file.
    package static func syncFileSystem(of path: String) -> Bool { withOpenFile(path) { mesh_sync_disk($0) } }

    /// Syncs the parent directory, to persist the creation or removal of `path`. Succeeds if that directory is unreadable or
    /// doesn't support syncing.
    @discardableResult
    package static func syncDirectoryEntry(_ path: String) -> Bool {
        let parent = path.utf8.lastIndex(of: UInt8(ascii: "/")).map { String(path[..<$0]) + "/" } ?? "."
        return sync(parent) || errno == EACCES || errno == EINVAL
    }

    /// Renames the temporary file `draft`, which must already be synced, and syncs the new name to disk.
    package static func rename(_ draft: String, to location: String) -> Bool {
        Glibc.rename(draft, location) == 0 && syncDirectoryEntry(location)
    }

    private static func withOpenFile(_ path: String, _ call: (Int32) -> Int32) -> Bool {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return false }
        defer { close(file) }
        return call(file) == 0
    }
}
