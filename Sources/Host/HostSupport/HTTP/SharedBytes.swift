// A value that the processes of a server's connections share: a file in memory, under a lock.

import CLinuxShims
import Glibc

package struct SharedBytes {
    private let file = mesh_memory_file("shared")

    package init() {}

    /// Changes the value while holding the lock.
    ///
    /// - Returns: nil where the change can't be stored.
    package func update<Result>(_ change: (inout [UInt8]) -> Result) -> Result? {
        // The file's position stays at 0, where the locked range begins.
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
