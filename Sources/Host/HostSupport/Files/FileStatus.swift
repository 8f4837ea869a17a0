import Glibc

/// The result of stat(2) for a path.
package struct FileStatus {
    package let owner: UInt32
    package let size: Int
    package let modified: Int
    /// The time of the last change of the inode, which a rename sets too.
    package let changed: Int
    private let mode: mode_t

    /// Fails if stat(2) fails, usually because the path doesn't exist.
    package init?(_ path: String, followsLink: Bool = true) {
        var status = stat()
        guard (followsLink ? stat(path, &status) : lstat(path, &status)) == 0 else { return nil }
        owner = status.st_uid
        size = Int(status.st_size)
        modified = Int(status.st_mtim.tv_sec)
        changed = Int(status.st_ctim.tv_sec)
        mode = status.st_mode
    }

    package var permissions: UInt32 { mode & 0o7777 }
    package var isDirectory: Bool { mode & S_IFMT == S_IFDIR }
    package var isRegular: Bool { mode & S_IFMT == S_IFREG }
    package var isLink: Bool { mode & S_IFMT == S_IFLNK }
    package var isCharacterDevice: Bool { mode & S_IFMT == S_IFCHR }
}
