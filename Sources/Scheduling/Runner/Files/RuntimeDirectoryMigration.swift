// Handles the switch from the login session's runtime directory to the first runner's runtime directory. The session's workloads
// are linked into the new directory, so that the workloads of both directories find each other and share one node.
//
// Theory of operation
//
//   The session's node is stopped, and its directory is replaced by a symlink to the next node's directory, so that the session's
//   sidecars find the new node. The session's instances appear in the new directory as symlinks. After such an instance has
//   exited, a launcher that cleans up the new directory removes the symlink.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

enum RuntimeDirectoryMigration {
    static func migrate(from session: MeshPaths, to lasting: MeshPaths) throws(RunnerFailure) {
        guard session.runtime != lasting.runtime, isDirectory(session.nodeDirectory) else { return }
        try makePrivateDirectory(lasting.nodeDirectory)
        try makePrivateDirectory(lasting.instancesDirectory)
        // Retry, because a sidecar that loses its node soon has another one started, which may recreate the directory.
        for _ in 0..<50 where isDirectory(session.nodeDirectory) {
            stopNode(session)
            if let rights = FileBytes.read(session.issuerRightsFile, limit: 1 << 20, followsLink: false) {
                try performWriteOrThrowRunnerFailure(
                    FileBytes.replace(lasting.issuerRightsFile, with: rights))
            }
            let former = session.nodeDirectory + ".former"
            rename(session.nodeDirectory, former)
            symlink(lasting.nodeDirectory, session.nodeDirectory)
            _ = try? removeTree(former)
        }
        for name in FileBytes.entryNames(inDirectory: session.instancesDirectory) {
            symlink("\(session.instancesDirectory)/\(name)", "\(lasting.instancesDirectory)/\(name)")
        }
    }

    private static func isDirectory(_ path: String) -> Bool {
        var status = stat()
        return lstat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFDIR
    }

    private static func stopNode(_ paths: MeshPaths) {
        guard let node = RunnerSocket.listeningProcess(at: paths.topicsSocket), node > 1 else { return }
        kill(node, SIGTERM)
        for _ in 0..<Limits.nodeEndMilliseconds where RunnerSocket.isListening(at: paths.topicsSocket) {
            usleep(1_000)
        }
    }
}
