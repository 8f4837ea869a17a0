// A stamp for detecting changes, made of a file's inode and modification time. The stamp changes when a file is written or
// replaced, or when a directory gains or loses an entry.

import Glibc

struct FileModificationStamp: Equatable {
    private var inode: UInt = 0
    private var seconds = 0
    private var nanoseconds = 0

    /// Reads the stamp of the file at `path`. All missing files have the same stamp.
    init(_ path: String) {
        var status = stat()
        guard stat(path, &status) == 0 else { return }
        (inode, seconds, nanoseconds) = (status.st_ino, status.st_mtim.tv_sec, status.st_mtim.tv_nsec)
    }
}
