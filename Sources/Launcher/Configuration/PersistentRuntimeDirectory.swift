// Moves a non-root user's runtime directory, which holds the sockets, into the state directory. The reason is that /run/user/UID
// is removed at the last logout, even if a launcher keeps running under tmux or nohup.
//
// `MeshPaths` prefers the new location if the runner's directory exists there. Other clients reach the new location through
// symlinks in the login session's runtime directory.

import Glibc
import SystemIO
import Workloads

enum PersistentRuntimeDirectory {
    /// Sets up the persistent runtime directory if possible. Otherwise the login session's runtime directory stays in use.
    static func setUp(for account: UnixAccount) {
        guard account.userID != 0, MeshDirectorySetup.environmentVariable("MESH_RUNTIME_DIR") == nil else {
            return
        }
        let session = MeshDirectorySetup.paths(for: account)
        let lasting = MeshDirectorySetup.paths(
            for: account, overrides: ["MESH_RUNTIME_DIR": session.state + "/run"])
        // Keep the login session's runtime directory if workloads or a node are already running in it.
        guard session.runtime != lasting.runtime,
            FileBytes.entryNames(inDirectory: session.instancesDirectory).isEmpty,
            MeshDirectorySetup.isSymbolicLink(session.nodeDirectory)
                || NodeStarter.pidOfListeningProcess(socketPath: session.topicsSocket) == nil
        else { return }
        func make(_ directory: String) -> Bool {
            (try? MeshDirectorySetup.createPrivateDirectory(
                directory, owner: account.userID, overrideVariable: "MESH_STATE_DIR"))
                != nil
        }
        guard make(lasting.state), isOnLocalFileSystem(lasting.state),
            [lasting.runtime, lasting.instancesDirectory, lasting.runnerDirectory, session.runtime]
                .allSatisfy(make)
        else { return }
        for (link, target) in [
            (session.nodeDirectory, lasting.nodeDirectory),
            (session.instancesDirectory, lasting.instancesDirectory),
        ] where !MeshDirectorySetup.isSymbolicLink(link) {
            _ = try? removeTree(link)
            symlink(target, link)
        }
    }

    /// Returns whether `directory` is on a local file system. A network home directory is shared by hosts that each need their
    /// own sockets.
    private static func isOnLocalFileSystem(_ directory: String) -> Bool {
        var status = stat()
        guard stat(directory, &status) == 0 else { return false }
        let device = "\(status.st_dev >> 8 & 0xFFF):\(status.st_dev & 0xFF | status.st_dev >> 12 & 0xFFF00)"
        let remote = ["nfs", "cifs", "smb", "9p", "ceph", "afs", "lustre", "fuse", "virtiofs"]
        return !MountTable.current().contains { mount in
            mount.device == device && remote.contains { mount.type.hasPrefix($0) }
        }
    }
}
