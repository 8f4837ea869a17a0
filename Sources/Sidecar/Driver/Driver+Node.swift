// The node's end is this sidecar's business, too: its launcher starts the next one.

import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// What a driver keeps of a node that it misses.
struct NodeSearch {
    var absence = NodeAbsence()
    var request: Scheduled<Void>?
}

extension Driver {
    /// Who made the socket that this process got from its launcher. Unlike its parent's number it stays the
    /// launcher's once that has ended. 0 where it can't be said.
    static var launcherProcessID: Int32 {
        Socket.peer(of: Sidecar.launcherSocket)?.process ?? 0
    }

    func foundNode() {
        isNodeConnected = true
        search.request?.cancel()
        search = NodeSearch()
    }

    /// The connection is lost, or couldn't be made; more such words follow until there is a node.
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
