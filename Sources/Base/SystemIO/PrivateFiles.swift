// Files and directories that only their owner may write. A path with the wrong type, owner or permissions is rejected with an
// error that gives a remedy. Such a path is never silently repaired or replaced.

import Glibc

extension FileBytes {
    /// Reads a file that only this user may write. Returns nil if it doesn't exist.
    ///
    /// - Parameter isSecret: whether to also reject a file that other users can read.
    package static func readPrivate(
        _ path: String, limit: Int, isSecret: Bool = false
    ) throws(FileError) -> [UInt8]? {
        let file = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK)
        guard file >= 0 else {
            if errno == ENOENT { return nil }
            throw FileError(path, call: "open")
        }
        defer { close(file) }
        var status = stat()
        guard fstat(file, &status) == 0 else { throw FileError(path, call: "fstat") }
        try checkOwnershipAndMode(path, status, kind: S_IFREG, isSecret: isSecret)
        guard status.st_size <= limit else {
            throw FileError(
                path, "file too large: \(status.st_size) bytes (limit \(limit))",
                fix: "restore it from a backup")
        }
        guard let bytes = read(file, upTo: Int(status.st_size)) else {
            throw FileError(path, call: "read")
        }
        return bytes
    }
}

extension Directory {
    /// Creates a directory and its missing parents, all with `mode`, and checks that this user owns it and no other user can
    /// write to it.
    package static func makePrivate(_ path: String, mode: mode_t = 0o700) throws(FileError) {
        try createWithParents(path, mode: mode, parentMode: mode)
        var status = stat()
        guard lstat(path, &status) == 0 else { throw FileError(path, call: "lstat") }
        try checkOwnershipAndMode(path, status, kind: S_IFDIR, isSecret: false)
    }

    /// Returns whether `path` is a directory (not a symbolic link) that belongs to `owner` and that no other user can write to.
    package static func isPrivate(_ path: String, owner: uid_t = geteuid()) -> Bool {
        var status = stat()
        return lstat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFDIR && status.st_uid == owner
            && status.st_mode & 0o022 == 0
    }
}

private func checkOwnershipAndMode(
    _ path: String, _ status: stat, kind: mode_t, isSecret: Bool
) throws(FileError) {
    guard status.st_mode & S_IFMT == kind else {
        let wanted = kind == S_IFDIR ? "a directory" : "a file"
        throw FileError(path, "not \(wanted)", fix: "move it away")
    }
    guard status.st_uid == geteuid() else {
        throw FileError(
            path, "owned by user \(status.st_uid), not by user \(geteuid())",
            fix: "move it away, or change its owner with chown")
    }
    guard status.st_mode & (S_IWGRP | S_IWOTH) == 0 else {
        throw FileError(
            path, "writable by other users", fix: "run chmod go-w on it if you trust its contents")
    }
    guard !isSecret || status.st_mode & 0o077 == 0 else {
        throw FileError(
            path, "this secret is readable by other users",
            fix: "run chmod 600 on it if nobody else has read it")
    }
}
