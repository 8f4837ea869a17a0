// Outbound flows that are offered to one instance of their callee, while others could take them.

import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import Transport

struct Offer {
    var link: PeerLink
    var stream: StreamID
    var permit: FlowPermit
    var lendsSocket: Bool
}

extension Driver {
    /// Opens a stream that carries nothing yet. The flow's bytes stay in its socket.
    func offerStream(_ id: FlowHandle, _ linkID: LinkID, _ open: FlowOpen, _ permit: FlowPermit) {
        guard let flow = flows[id] else { return }
        var open = open
        open.lendsSocket = mayLend(flow, over: links[linkID])
        guard let link = links[linkID], let stream = link.openStream(open, permit: permit, end: OfferedEnd())
        else {
            offers[id] = nil
            let reason = links[linkID] == nil ? CloseReason.sessionLost : .limit
            return feed(.offerFailed(id, linkID, reason))
        }
        offers[id] = Offer(link: link, stream: stream, permit: permit, lendsSocket: open.lendsSocket)
        feed(.streamOpened(id, stream))
    }

    /// The instance accepted the offered flow.
    func joinStream(_ id: FlowHandle) {
        guard let offer = offers.removeValue(forKey: id), let flow = flows[id] else { return }
        offer.link.hand(offer.stream, to: flow)
        join(flow, offer.link, offer.stream, offer.permit, lendsSocket: offer.lendsSocket)
    }
}

/// The end of a stream that nobody has taken. The link tells the core what becomes of it.
private final class OfferedEnd: StreamEnd {
    func receive(_ bytes: ByteBuffer) {}
    func receiveDatagram(_ bytes: ByteBuffer) {}
    func receiveEnd() {}
    func receiveReset(_ reason: CloseReason) {}
    func becameSendable() {}
}
