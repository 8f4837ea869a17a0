import Applications
import Glibc
import HostSupport

/// Paths as docker compose reads them: with the links that the user has typed, or has passed to `cd`.
package enum TypedPath {
    /// Returns the absolute path without `.` and `..`. A `..` after a link leads to the link's directory, unless nothing is there.
    package static func whole(_ path: String) -> String {
        let typed: String = MountRoles.whole(path, in: workingDirectory)
        guard path.split(separator: "/").contains(".."), FileStatus(typed) == nil, FileStatus(path) != nil
        else {
            return typed
        }
        return FilePath.resolved(path)
    }

    /// `PWD` counts only while it names the current directory, since a program may have changed that without the shell.
    private static var workingDirectory: String {
        let real: String = FilePath.resolved(".")
        guard let shell = getenv("PWD").map({ MountRoles.whole(String(cString: $0), in: "/") }),
            FilePath.resolved(shell) == real
        else { return real }
        return shell
    }
}
