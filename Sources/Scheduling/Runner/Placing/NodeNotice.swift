// Tells this host's node the zone from the host's labels. The node passes it on to the sidecars.

import Glibc
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct NodeNotice {
    /// Nil before the node was told of one, or of none.
    private var told: Zone??

    /// Does nothing if the node knows the zone. An absent node is told at the next decision; a node keeps what it is told.
    mutating func tell(_ zone: Zone?, _ paths: MeshPaths) {
        guard told != .some(zone) else { return }
        guard let socket = Socket.connected(to: paths.topicsSocket, isBlocking: false) else { return }
        defer { close(socket) }
        if Socket.send(LengthPrefix.frame(ClientMessage.zone(zone).encoded()), to: socket) { told = zone }
    }
}
