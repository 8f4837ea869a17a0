// The connections of guests. They are in `links`, but never in `established`, which has only hosts.

import Identity
import Logging
import NIOCore
import NodeLogic

extension Neighbours {
    func guestConnected(_ link: NeighbourLink, issuer: Certificate) {
        guard link.seed == nil else { return link.close("the node at this address is a guest") }
        guests.insert(link.neighbour)
        logger.info("guest \(link.name) is connected")
        if let bundle = delegate.bundle { tellManagers(of: bundle, to: link) }
        delegate.handleNeighbour(.guestCame(link.neighbour, issuer: issuer))
    }

    func guestDisconnected(_ link: NeighbourLink, reason: String) {
        logger.info("guest \(link.name) is disconnected: \(reason)")
        delegate.handleNeighbour(.neighbourLeft(link.neighbour))
        relays.left(link.neighbour)
    }

    func dismiss(_ guest: TopicTable.Neighbour, because reason: String) {
        eventLoop.assumeIsolated().scheduleTask(in: .seconds(2)) { self.links[guest]?.close(reason) }
    }
}
