// The node that serves all users of this host, where root runs one: `mesh-system.service`.
//
// A user's launches find it by a link in the place of the folder of the user's own node, as workloads do that root
// starts for other users (SystemLaunch). Everything else stays where it is.

import Glibc
import SystemIO
import Workloads

enum SystemNode {
    /// Whether these folders lead to it.
    static func serves(_ paths: MeshPaths) -> Bool {
        SharedFolder.isReached(MeshPaths.systemNodeFolder, by: paths.nodeFolder)
    }

    /// Has the launches of an ordinary user meet there, or at the user's own node again where there is none.
    ///
    /// - Returns: the folders as they are from now on.
    static func meet(_ own: MeshPaths, _ account: Account) throws(LaunchFailure) -> MeshPaths {
        // Folders that somebody has named are a mesh of their own.
        guard account.userID != 0, Folders.environment("MESH_RUNTIME_DIR") == nil,
            Folders.environment("MESH_STATE_DIR") == nil
        else { return own }
        let folder = own.nodeFolder
        var status = stat()
        let isThere = lstat(folder, &status) == 0
        let isLink = isThere && status.st_mode & S_IFMT == S_IFLNK
        if isOpen {
            if !isLink {
                // Workloads that run have the identities of the user's own domain, and keep its node.
                if isThere, NodeStart.answering(own.topicsSocket) != nil { return own }
                _ = try? removeTree(folder)
                symlink(MeshPaths.systemNodeFolder, folder)
            }
            try waitForAnswer(own)
        } else if isLink {
            unlink(folder)
        }
        return Folders.paths(for: account)
    }

    /// Root's word: only root could have made the folder for another user.
    private static var isOpen: Bool {
        var (above, folder) = (stat(), stat())
        return lstat(MeshPaths.systemRuntime, &above) == 0 && above.st_uid == 0 && above.st_mode & 0o022 == 0
            && lstat(MeshPaths.systemNodeFolder, &folder) == 0 && folder.st_uid != 0
            && folder.st_mode & S_IFMT == S_IFDIR
    }

    private static func waitForAnswer(_ paths: MeshPaths) throws(LaunchFailure) {
        for _ in 0..<patienceMilliseconds / 10 {
            if NodeStart.answering(paths.topicsSocket) != nil { return }
            usleep(10_000)
        }
        throw LaunchFailure(
            "the node of this host doesn't answer at \(MeshPaths.systemNodeFolder)",
            fix: "as root: systemctl restart mesh-system")
    }

    /// A node that ends is started again by its unit after a tenth of a second.
    private static let patienceMilliseconds = 5_000
}
