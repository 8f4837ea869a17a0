import Glibc

package enum Directory {
    /// Creates a directory and its missing parents. The umask applies to both modes.
    ///
    /// - Returns: false if the path already existed.
    @discardableResult
    package static func createWithParents(_ path: String, mode: mode_t = 0o700, parentMode: mode_t)
        throws(FileError)
        -> Bool
    {
        if let isNew = try? createSingleDirectory(path, mode: mode) { return isNew }
        for part in path.split(separator: "/").dropLast() {
            _ = try createSingleDirectory(String(path[..<part.endIndex]), mode: parentMode)
        }
        return try createSingleDirectory(path, mode: mode)
    }

    /// Creates a directory and its missing parents with exactly this mode, and syncs the new ones to disk.
    package static func createDurably(_ path: String, mode: mode_t = 0o700) throws(FileError) {
        for part in path.split(separator: "/") {
            let directory: String = String(path[..<part.endIndex])
            guard try createSingleDirectory(directory, mode: mode) else { continue }
            chmod(directory, mode)
            guard DurableFileOperations.sync(directory) || errno == EINVAL,
                DurableFileOperations.syncDirectoryEntry(directory)
            else {
                throw FileError(directory, call: "fsync")
            }
        }
    }

    private static func createSingleDirectory(_ path: String, mode: mode_t) throws(FileError) -> Bool {
        if mkdir(path, mode) == 0 { return true }
        let code: Int32 = errno
        // If mkdir fails with an error other than EEXIST, still check whether the path exists. Some file systems report a write
        // error before they look up the name.
        guard code == EEXIST || access(path, F_OK) == 0 else { throw FileError(path, call: "mkdir", code) }
        return false
    }

    /// Syncs a directory, so that the names of its new and renamed files are on disk.
    package static func sync(_ path: String) throws(FileError) {
        guard DurableFileOperations.sync(path) else { throw FileError(path, call: "fsync") }
    }

    /// Returns the parent directory of an absolute path.
    package static func parent(of path: String) -> String {
        guard let slash = path.lastIndex(of: "/"), slash != path.startIndex else { return "/" }
        return String(path[..<slash])
    }
}
