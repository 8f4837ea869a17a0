// An ordinary user's sockets go into the state directory, since /run/user/UID is removed at the last logout while a launch under
// tmux or nohup lives on.
//
// The runner's directory there is the mark by which every release finds them (`MeshPaths`). Links in the session's directory lead
// other clients there.

import Glibc
import SystemIO
import Workloads

enum PersistentRuntime {
    /// Best effort: without the mark the session's directory serves.
    static func choose(for account: Account) {
        guard account.userID != 0, Directories.environment("MESH_RUNTIME_DIR") == nil else { return }
        let session = Directories.paths(for: account)
        let lasting = Directories.paths(for: account, overrides: ["MESH_RUNTIME_DIR": session.state + "/run"])
        // Workloads and a node that run in the session's directory have to be met there.
        guard session.runtime != lasting.runtime, FileBytes.names(in: session.instancesDirectory).isEmpty,
            Directories.isLink(session.nodeDirectory) || NodeStart.answering(session.topicsSocket) == nil
        else { return }
        func make(_ directory: String) -> Bool {
            (try? Directories.make(directory, owner: account.userID, setting: "MESH_STATE_DIR")) != nil
        }
        guard make(lasting.state), isLocal(lasting.state),
            [lasting.runtime, lasting.instancesDirectory, lasting.runnerDirectory, session.runtime]
                .allSatisfy(make)
        else { return }
        for (link, target) in [
            (session.nodeDirectory, lasting.nodeDirectory),
            (session.instancesDirectory, lasting.instancesDirectory),
        ] where !Directories.isLink(link) {
            _ = try? removeTree(link)
            symlink(target, link)
        }
    }

    /// A home on a file server is that of several hosts, and each needs sockets of its own.
    private static func isLocal(_ directory: String) -> Bool {
        var status = stat()
        guard stat(directory, &status) == 0 else { return false }
        let device = "\(status.st_dev >> 8 & 0xFFF):\(status.st_dev & 0xFF | status.st_dev >> 12 & 0xFFF00)"
        let remote = ["nfs", "cifs", "smb", "9p", "ceph", "afs", "lustre", "fuse", "virtiofs"]
        return !MountTable.current().contains { mount in
            mount.device == device && remote.contains { mount.type.hasPrefix($0) }
        }
    }
}
