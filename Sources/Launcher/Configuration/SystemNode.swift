// The node that serves all users of this host, where root runs one: `mesh-system.service`.
//
// A user's launches find it by a link in the place of the directory of the user's own node, as workloads do that root
// starts for other users (SystemLaunch). Everything else stays where it is.

import Glibc
import SystemIO
import Workloads

enum SystemNode {
    /// Whether these directories lead to the system's node.
    static func serves(_ paths: MeshPaths) -> Bool {
        SharedDirectory.isReached(MeshPaths.systemNodeDirectory, by: paths.nodeDirectory)
    }

    /// Points an ordinary user's launches at the system's node, or back at the user's own node if there is none.
    ///
    /// - Returns: the directories as they are from now on.
    static func meet(_ own: MeshPaths, _ account: Account) throws(LaunchFailure) -> MeshPaths {
        // Directories that somebody has named are a mesh of their own.
        guard account.userID != 0, Directories.environment("MESH_RUNTIME_DIR") == nil,
            Directories.environment("MESH_STATE_DIR") == nil
        else { return own }
        let directory = own.nodeDirectory
        var status = stat()
        let isThere = lstat(directory, &status) == 0
        let isLink = isThere && status.st_mode & S_IFMT == S_IFLNK
        if isOpen {
            if !isLink {
                // Workloads that run have the identities of the user's own domain, and keep its node.
                if isThere, NodeStart.answering(own.topicsSocket) != nil { return own }
                _ = try? removeTree(directory)
                symlink(MeshPaths.systemNodeDirectory, directory)
            }
            try waitForAnswer(own)
        } else if isLink {
            unlink(directory)
        }
        return Directories.paths(for: account)
    }

    /// Proof of root's consent: only root could have made the directory for another user.
    private static var isOpen: Bool {
        var above = stat()
        var directory = stat()
        return lstat(MeshPaths.systemRuntime, &above) == 0 && above.st_uid == 0 && above.st_mode & 0o022 == 0
            && lstat(MeshPaths.systemNodeDirectory, &directory) == 0 && directory.st_uid != 0
            && directory.st_mode & S_IFMT == S_IFDIR
    }

    private static func waitForAnswer(_ paths: MeshPaths) throws(LaunchFailure) {
        for _ in 0..<timeoutMilliseconds / 10 {
            if NodeStart.answering(paths.topicsSocket) != nil { return }
            usleep(10_000)
        }
        throw LaunchFailure(
            "this host's node is not responding at \(MeshPaths.systemNodeDirectory)",
            fix: HostLoad.explaining("as root: systemctl restart mesh-system"))
    }

    /// A node that ends is started again by its unit after a tenth of a second.
    private static let timeoutMilliseconds = 5_000
}
