// Finds, makes and checks mesh's directories.

import Glibc
import SystemIO
import Workloads

enum Directories {
    /// The directories of an account.
    ///
    /// - Parameter overrides: variables that stand before the environment's; an empty one hides it.
    static func paths(for account: Account, overrides: [String: String] = [:]) -> MeshPaths {
        var paths = MeshPaths(
            userID: account.userID, home: environment("HOME") ?? account.home,
            environment: { overrides[$0] ?? environment($0) },
            isUsable: { Directory.isPrivate($0, owner: account.userID) })
        if SystemNode.serves(paths) { paths.domain = MeshPaths.systemDomain }
        return paths
    }

    static func environment(_ name: String) -> String? {
        guard let value = getenv(name), value.pointee != 0 else { return nil }
        return String(cString: value)
    }

    /// Makes a directory of ours, and those above it, where it isn't there; refuses one that others can
    /// write to.
    static func make(
        _ path: String, owner: uid_t, mode: mode_t = 0o700, setting variable: String
    ) throws(LaunchFailure) {
        do {
            // Whatever the caller's umask is: other users may have to pass through.
            if try Directory.make(path, mode: mode, parentMode: 0o755) { chmod(path, mode) }
        } catch {
            throw LaunchFailure(
                "cannot create the directory \(error.path): \(errorText(error.code))",
                fix: "create it, or set \(variable) to another directory")
        }
        guard Directory.isPrivate(path, owner: owner) else {
            throw LaunchFailure(
                "the directory \(path) is not private to user \(owner)",
                fix: "run chown \(owner) and chmod 700 on it, or set \(variable) to another directory")
        }
    }

    static func exists(_ path: String) -> Bool {
        var status = stat()
        return stat(path, &status) == 0
    }

    static func isLink(_ path: String) -> Bool {
        var status = stat()
        return lstat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFLNK
    }

}
