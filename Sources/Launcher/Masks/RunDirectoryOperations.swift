// Lists and copies the entries of /run, or of a view of it.

import Glibc
import Primitives
import SystemIO

enum RunDirectoryOperations {
    static func setDirectoryMode(_ mode: mode_t, of word: [CChar], in directory: Int32) {
        let made: Int32 = openat(directory, word, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        guard made >= 0 else { return }
        fchmod(made, mode & 0o7777)
        close(made)
    }

    static func copySymbolicLink(_ word: [CChar], from host: Int32, to directory: Int32) {
        var target = [CChar](repeating: 0, count: Int(PATH_MAX) + 1)
        guard readlinkat(host, word, &target, Int(PATH_MAX)) > 0 else { return }
        if unlinkat(directory, word, 0) < 0 { unlinkat(directory, word, AT_REMOVEDIR) }
        symlinkat(target, directory, word)
    }

    /// Returns the inode number of each entry. For a mount point, this is the inode that the mount covers, so no other file
    /// system is accessed.
    static func inodesByName(_ directory: Int32, called path: String) throws(LaunchFailure) -> [OSString:
        UInt64]
    {
        // Throw instead of returning an empty list, which would look as if all entries had been deleted.
        guard let stream = fdopendir(openat(directory, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC)) else {
            throw LaunchFailure("cannot list \(path): \(errorText(errno))", fix: "")
        }
        defer { closedir(stream) }
        var found: [OSString: UInt64] = [:]
        while let entry = readdir(stream) { found[OSString(nameOf: entry)] = UInt64(entry.pointee.d_ino) }
        for name in [".", ".."] { found[OSString(name)] = nil }
        return found
    }
}
