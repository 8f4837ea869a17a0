// The directories of the user that this process runs as.

import Glibc
import Workloads

extension MeshPaths {
    /// Returns the paths for the effective user ID and this process's environment. A process inside a user namespace, such as a
    /// sidecar, must be given its directories instead, because its IDs differ from the host's.
    package static func current() -> MeshPaths {
        MeshPaths(
            userID: geteuid(), home: homeDirectory(),
            environment: { name in
                guard let value = getenv(name), value.pointee != 0 else { return nil }
                return String(cString: value)
            },
            isUsable: isDirectoryWritableOnlyByUser)
    }

    /// Returns whether the directory exists, is owned by this user, and isn't writable by group or others.
    private static func isDirectoryWritableOnlyByUser(_ path: String) -> Bool {
        var status = stat()
        return lstat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFDIR
            && status.st_uid == geteuid() && status.st_mode & (S_IWGRP | S_IWOTH) == 0
    }

    /// Returns `$HOME` if this user owns it, which may not be so after `sudo` or `su`. Otherwise returns the home directory from
    /// the user database, or nil if this user doesn't own that either.
    private static func homeDirectory() -> String? {
        if let value = getenv("HOME"), value.pointee == UInt8(ascii: "/") {
            let home = String(cString: value)
            if isOwnedByUser(home) { return home }
        }
        guard let entry = getpwuid(geteuid()), let directory = entry.pointee.pw_dir else { return nil }
        let home = String(cString: directory)
        return isOwnedByUser(home) ? home : nil
    }

    private static func isOwnedByUser(_ path: String) -> Bool {
        var status = stat()
        return stat(path, &status) == 0 && status.st_uid == geteuid()
    }
}
