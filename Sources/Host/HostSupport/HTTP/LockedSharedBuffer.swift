// A value shared by the processes that serve a server's connections, stored in an in-memory file under a lock.

import CLinuxShims
import Glibc

package struct LockedSharedBuffer {
    private let file = mesh_memory_file("shared")

    package init() {}

    /// Changes the value while holding the lock.
    ///
    /// - Returns: the result of `change`, or nil if the change can't be stored.
    package func update<Result>(_ change: (inout [UInt8]) -> Result) -> Result? {
        // lockf(3) locks from the file offset, which stays at 0 because only pread and pwrite are used.
        guard lockf(file, F_LOCK, 0) == 0 else { return nil }
        defer { _ = lockf(file, F_ULOCK, 0) }
        var status = stat()
        guard fstat(file, &status) == 0 else { return nil }
        var bytes = [UInt8](repeating: 0, count: Int(status.st_size))
        guard pread(file, &bytes, bytes.count, 0) == bytes.count else { return nil }
        let before = bytes
        let result = change(&bytes)
        guard bytes != before else { return result }
        let isKept =
            pwrite(file, bytes, bytes.count, 0) == bytes.count && ftruncate(file, off_t(bytes.count)) == 0
        return isKept ? result : nil
    }
}
