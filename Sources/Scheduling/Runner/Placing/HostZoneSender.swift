// Notifies this host's node of the zone in the host's labels. The node passes it on to the sidecars.

import Glibc
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct HostZoneSender {
    /// The zone last sent to the node: `nil` if nothing was sent yet, `.some(nil)` if "no zone" was sent.
    private var told: Zone??

    /// Sends the zone to the node unless it was already sent. The node retains the zone if the sender is the node's user or root.
    /// If the node isn't running, the next call tries again.
    mutating func sendZone(_ zone: Zone?, _ paths: MeshPaths) {
        guard told != .some(zone) else { return }
        guard let socket = Socket.makeConnected(to: paths.topicsSocket, isBlocking: false) else { return }
        defer { close(socket) }
        if Socket.send(LengthPrefix.frame(ClientMessage.zone(zone).encoded()), to: socket) { told = zone }
    }
}
