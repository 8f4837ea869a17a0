// Exits the node when it is idle, when its files were removed, or on request.

import Glibc
import Identity
import Logging
import NIOCore
import NodeLogic
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

extension TopicServer {
    func updateIdleTimer() {
        let isIdle =
            table.isIdle && connections.isEmpty && !directories.hasPendingRemovals
            && neighbours?.isNeededByOtherHosts != true
        if !isIdle {
            idleTimer?.cancel()
            idleTimer = nil
        } else if idleTimer == nil {
            idleTimer = eventLoop.assumeIsolated().scheduleTask(
                in: .nanoseconds(Int64(Limits.nodeIdleDelay.nanoseconds))
            ) {
                self.idleTimer = nil
                self.exitIfStillIdle()
            }
        }
    }

    private func exitIfStillIdle() {
        let paths = directory.paths
        let isRetired = directory.removeSocketsIfIdle(listeners: [
            (paths.topicsSocket, sockets.topics), (paths.issuerSocket, sockets.issuer),
        ])
        guard isRetired else { return updateIdleTimer() }
        unlink(paths.callsSocket)
        logger.info("node \(getpid()) exiting: idle")
        exit(0)
    }

    /// Exits if the node's lock or socket files were removed. Without these files, clients can't find this node, and would start
    /// a second node.
    func exitIfFilesRemoved() {
        guard !directory.hasAllFiles else { return }
        stop("its files in \(directory.paths.nodeDirectory) were removed", exitCode: NodeProgram.failure)
    }

    func stop(_ reason: String, exitCode: Int32 = 0) {
        let paths: MeshPaths = directory.paths
        if directory.holdsLock {
            for socket in [paths.topicsSocket, paths.issuerSocket, paths.callsSocket] { unlink(socket) }
        }
        logger.info("node \(getpid()) exiting: \(reason)")
        exit(exitCode)
    }
}
