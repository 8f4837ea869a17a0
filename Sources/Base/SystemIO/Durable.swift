// Waits for the disk, so that a change outlasts a power failure. Failures are in errno.
//
// A new name can reach the disk half a minute before its file's content. So a draft is synced first, and renamed then.

import CLinuxShims
import Glibc

package enum Durable {
    /// Syncs a file's content, or the names in a directory.
    package static func sync(_ path: String) -> Bool { opening(path) { fsync($0) } }

    /// Syncs everything on this path's file system. For a tree, that is quicker than syncing each file.
    package static func syncDisk(of path: String) -> Bool { opening(path) { mesh_sync_disk($0) } }

    /// Syncs the creation or removal of this name. A directory that is unreadable, or of a kind without syncs, passes.
    @discardableResult
    package static func syncName(_ path: String) -> Bool {
        let parent = path.utf8.lastIndex(of: UInt8(ascii: "/")).map { String(path[..<$0]) + "/" } ?? "."
        return sync(parent) || errno == EACCES || errno == EINVAL
    }

    /// - Parameter draft: is synced already.
    package static func rename(_ draft: String, to location: String) -> Bool {
        Glibc.rename(draft, location) == 0 && syncName(location)
    }

    private static func opening(_ path: String, _ call: (Int32) -> Int32) -> Bool {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return false }
        defer { close(file) }
        return call(file) == 0
    }
}
