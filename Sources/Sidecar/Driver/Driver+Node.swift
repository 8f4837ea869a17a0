// Handles the loss of the node: this sidecar's launcher starts the next one.

import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// The driver's state while its node is unreachable.
struct NodeSearch {
    var absence = NodeAbsence()
    var request: Scheduled<Void>?
}

extension Driver {
    /// The process that made the launcher's socket. Unlike the parent's pid, it stays the launcher's after that has ended. 0 if
    /// unknown.
    static var launcherProcessID: Int32 {
        Socket.peer(of: Sidecar.launcherSocket)?.process ?? 0
    }

    func foundNode() {
        isNodeConnected = true
        search.request?.cancel()
        search = NodeSearch()
    }

    /// Called when the connection is lost or can't be made, and repeatedly until there is a node.
    func missesNode() {
        isNodeConnected = false
        guard search.request == nil, stage != .stopping else { return }
        let pause = search.absence.pause(isLaunching: stage == .starting, chance: .random(in: 0...UInt64.max))
        let bound = NIOLoopBound(self, eventLoop: loop)
        search.request = loop.scheduleTask(in: .nanoseconds(Int64(pause.nanoseconds))) {
            bound.value.requestNode()
        }
    }

    private func requestNode() {
        search.request = nil
        guard !isNodeConnected, stage != .stopping else { return }
        tellLauncher(.needsNode)
        missesNode()
    }
}
