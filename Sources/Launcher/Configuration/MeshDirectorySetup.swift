// Locates, creates and validates mesh's directories.

import Glibc
import SystemIO
import Workloads

enum MeshDirectorySetup {
    /// Returns the paths of mesh's directories for `account`.
    ///
    /// - Parameter overrides: variables that take precedence over the environment; an empty value hides the environment's.
    static func paths(for account: UnixAccount, overrides: [String: String] = [:]) -> MeshPaths {
        var paths = MeshPaths(
            userID: account.userID, home: environmentVariable("HOME") ?? account.home,
            environment: { overrides[$0] ?? environmentVariable($0) },
            isUsable: { Directory.isPrivate($0, owner: account.userID) })
        if SystemWideNode.isUsed(by: paths) { paths.domain = MeshPaths.systemDomain }
        return paths
    }

    static func environmentVariable(_ name: String) -> String? {
        guard let value = getenv(name), value.pointee != 0 else { return nil }
        return String(cString: value)
    }

    /// Creates a directory and its parents if they are missing. Throws if other users can write to the directory.
    static func createPrivateDirectory(
        _ path: String, owner: uid_t, mode: mode_t = 0o700, overrideVariable variable: String
    ) throws(LaunchFailure) {
        do {
            // Set the mode regardless of the umask, because other users may need to traverse the directory.
            if try Directory.createWithParents(path, mode: mode, parentMode: 0o755) { chmod(path, mode) }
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

    static func isSymbolicLink(_ path: String) -> Bool {
        var status = stat()
        return lstat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFLNK
    }

}
