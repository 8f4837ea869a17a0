// Starts `mesh volume-server` as a daemon, in a user namespace that maps all IDs of the user's images.

import CLinuxShims
import Glibc
import SystemIO
import Workloads

struct VolumeServerStarter {
    let paths: VolumeServerPaths
    let account: UnixAccount
    let programs: ExecutableLocator

    /// Returns a connection to a new server, or nil if another server holds the project's lock.
    func startUnlessRunning() throws(LaunchFailure) -> Int32? {
        let lock: Int32 = try checked(
            open(paths.lock, O_RDONLY | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o600), "cannot open \(paths.lock)")
        defer { close(lock) }
        guard flock(lock, LOCK_EX | LOCK_NB) == 0 else {
            if errno != EWOULDBLOCK { try checked(-1, "cannot lock \(paths.lock)") }
            return nil
        }
        let userNamespace: Int32? =
            account.userID == 0
            ? nil : try UserNamespace.create(try IDMappingPlan.forAccessingImageFiles(as: account))
        let log: Int32 = open(paths.log, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0o600)
        let (own, servers) = try UnixSocketPacket.makeSocketPair()
        defer {
            for descriptor in [servers, log, userNamespace ?? -1] where descriptor >= 0 { close(descriptor) }
        }
        // The server holds a descriptor for each file that any of the project's programs has open.
        var limits: mesh_standing = NodeStarter.wanted
        limits.open_files = 1 << 20
        try ProgramSpawner.startDetachedDaemon(
            arguments: [
                try programs.meshExecutablePath("mesh"), VolumeServerPaths.subcommand, paths.volumesDirectory,
                paths.project,
            ], input: servers, output: lock, errorOutput: log < 0 ? nil : log, limits: limits,
            userNamespace: userNamespace)
        return own
    }
}
