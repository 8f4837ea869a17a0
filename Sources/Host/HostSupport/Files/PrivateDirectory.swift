// Creates private subdirectories of the state directory, such as those that hold images and volumes. They may contain setuid
// programs and any user's data, so only their owner may enter them, regardless of the umask.

import Glibc
import SystemIO
import Workloads

package enum PrivateDirectory {
    /// Creates a subdirectory of the state directory and its parents with mode 0700. The state directory itself may remain
    /// traversable by others.
    package static func createWithParents(_ directory: String, inStateDirectoryOf paths: MeshPaths)
        throws(CommandError)
    {
        try createIfMissing(paths.state)
        try verifyOwnerAndMode(paths.state)
        var path = paths.state
        for part in directory.dropFirst(paths.state.count).split(separator: "/") {
            path += "/\(part)"
            try createIfMissing(path)
            try verifyOwnerAndMode(path)
            guard chmod(path, 0o700) < 0 else { continue }
            throw FileWriteErrors.unwritable(path)
        }
    }

    private static func createIfMissing(_ path: String) throws(CommandError) {
        do { try Directory.createWithParents(path, parentMode: 0o755) } catch {
            throw FileWriteErrors.unwritable(error.path, code: error.code)
        }
    }

    private static func verifyOwnerAndMode(_ path: String) throws(CommandError) {
        let owner = geteuid()
        guard let status = FileStatus(path), status.isDirectory else {
            throw CommandError(
                "\(path) is not a directory", fix: "remove it, or set MESH_STATE_DIR to another directory")
        }
        guard status.owner == owner else {
            throw CommandError(
                "directory \(path) is owned by user \(status.owner), not by user \(owner)",
                fix: "run this command as the owner, or set MESH_STATE_DIR to another directory")
        }
        guard status.permissions & 0o022 == 0 else {
            throw CommandError("directory \(path) is writable by other users", fix: "chmod go-w \(path)")
        }
    }
}
