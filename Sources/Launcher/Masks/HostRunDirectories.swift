// Implements the config key `run-directories`: directories in /run that the host and the workload share. A directory that the
// program creates itself would exist only in its private view of /run (`RunDirectoryView`).

import Glibc
import Workloads

enum HostRunDirectories {
    /// Creates those `run-directories` that don't exist yet. If the config names a user and no image, that user owns them. Call
    /// this before the launcher switches to the workload's user.
    static func createMissingDirectories(for configuration: WorkloadConfiguration) throws(LaunchFailure) {
        for name in configuration.runDirectories where !MeshDirectorySetup.exists("/run/" + name) {
            let path: String = "/run/" + name
            guard mkdir(path, 0o755) == 0 || errno == EEXIST else {
                throw LaunchFailure(
                    "cannot create \(path) for run-directories: \(errorText(errno))",
                    fix: "create it as root, or with an entry in /etc/tmpfiles.d")
            }
            chmod(path, 0o755)
            guard case .named(let user) = configuration.user, configuration.images.isEmpty else { continue }
            let account: UnixAccount = try UnixAccount.named(user)
            try checked(lchown(path, account.userID, account.groupID), "cannot chown \(path) to \(user)")
        }
    }
}
