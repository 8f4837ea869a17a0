// The system-wide node that serves all users of this host, if root runs `mesh-system.service`.
//
// A symlink to this node replaces the user's own node directory. The user's launches follow that symlink, and workloads that root
// starts for other users follow a similar one (`UserSwitcher`). The trust domain's files are then read from this node's state
// directory. All other directories stay where they are.

import Glibc
import SystemIO
import Workloads

enum SystemWideNode {
    /// Returns whether the node directory in `paths` resolves to that of the system-wide node.
    static func isUsed(by paths: MeshPaths) -> Bool {
        DirectoryOwnership.isNonRootOwnedDirectory(MeshPaths.systemNodeDirectory, sameAs: paths.nodeDirectory)
    }

    /// Points a non-root user's launches at the system-wide node, or back at the user's own node if there is none.
    ///
    /// - Returns: the paths to use from now on.
    static func switchToSystemOrUserNode(userPaths own: MeshPaths, account: UnixAccount) throws(LaunchFailure)
        -> MeshPaths
    {
        // Explicitly configured directories form a separate mesh installation, which doesn't use the system-wide node.
        guard account.userID != 0, MeshDirectorySetup.environmentVariable("MESH_RUNTIME_DIR") == nil,
            MeshDirectorySetup.environmentVariable("MESH_STATE_DIR") == nil
        else { return own }
        let directory = own.nodeDirectory
        var status = stat()
        let isThere = lstat(directory, &status) == 0
        let isLink = isThere && status.st_mode & S_IFMT == S_IFLNK
        if isEnabled {
            if !isLink {
                // Don't switch while the user's own node is running, because the running workloads have identities from that
                // node's trust domain.
                if isThere, NodeStarter.pidOfListeningProcess(socketPath: own.topicsSocket) != nil {
                    return own
                }
                _ = try? removeTree(directory)
                symlink(MeshPaths.systemNodeDirectory, directory)
            }
            try waitUntilListening(own)
        } else if isLink {
            unlink(directory)
        }
        return MeshDirectorySetup.paths(for: account)
    }

    /// Whether root has enabled the system-wide node: its directory belongs to a non-root user, and only root can write to the
    /// system's runtime directory.
    private static var isEnabled: Bool {
        var above = stat()
        var directory = stat()
        return lstat(MeshPaths.systemRuntime, &above) == 0 && above.st_uid == 0 && above.st_mode & 0o022 == 0
            && lstat(MeshPaths.systemNodeDirectory, &directory) == 0 && directory.st_uid != 0
            && directory.st_mode & S_IFMT == S_IFDIR
    }

    private static func waitUntilListening(_ paths: MeshPaths) throws(LaunchFailure) {
        for _ in 0..<timeoutMilliseconds / 10 {
            if NodeStarter.pidOfListeningProcess(socketPath: paths.topicsSocket) != nil { return }
            usleep(10_000)
        }
        throw LaunchFailure(
            "this host's node is not responding at \(MeshPaths.systemNodeDirectory)",
            fix: HostLoad.adviceWithOverloadNote("as root: systemctl restart mesh-system"))
    }

    /// How long to wait for the node to respond. If the node exits, systemd restarts it after 100 ms.
    private static let timeoutMilliseconds = 5_000
}
