import Applications
import Glibc
import HostSupport

/// Resolves paths as docker compose does, preserving the symbolic links that the user typed or passed to `cd`.
package enum SymlinkPreservingPath {
    /// Returns the absolute path without `.` and `..`. A `..` after a symbolic link is resolved lexically, unless the resulting
    /// path doesn't exist.
    package static func absolute(_ path: String) -> String {
        let typed: String = MountRoleAssigner.absolutePath(path, in: workingDirectory)
        guard path.split(separator: "/").contains(".."), FileStatus(typed) == nil, FileStatus(path) != nil
        else {
            return typed
        }
        return FilePath.resolvingSymlinks(path)
    }

    /// The working directory with symbolic links preserved. `PWD` is used only if it resolves to the current directory, because a
    /// program may have changed directory without updating `PWD`.
    private static var workingDirectory: String {
        let real: String = FilePath.resolvingSymlinks(".")
        guard let shell = getenv("PWD").map({ MountRoleAssigner.absolutePath(String(cString: $0), in: "/") }),
            FilePath.resolvingSymlinks(shell) == real
        else { return real }
        return shell
    }
}
