// Connections from guests: containers that joined the domain without being hosts. These connections are in `links`, but never in
// `established`, which contains only hosts.

import Identity
import Logging
import NIOCore
import NodeLogic
import Primitives
import SidecarProtocol
import SystemIO

extension NeighbourConnections {
    func handleGuestConnected(_ link: NeighbourLink, issuer: Certificate) {
        guard link.seed == nil else { return link.close("the node at this address is a guest") }
        guests.insert(link.neighbour)
        logger.info("guest \(link.name) is connected")
        if let bundle = delegate.bundle { sendManagerStatements(of: bundle, to: link) }
        delegate.handleTopicTableInput(.guestCame(link.neighbour, issuer: issuer))
    }

    func handleGuestDisconnected(_ link: NeighbourLink, reason: String) {
        logger.info("guest \(link.name) is disconnected: \(reason)")
        delegate.handleTopicTableInput(.neighbourLeft(link.neighbour))
        relays.removeNeighbour(link.neighbour)
    }

    /// Handles a new credential of this node. A host loads and shares the tokens with which containers join. A container that
    /// joined with such a token reconnects if its token or signing root has changed.
    func updateGuestHandling(forOwnCredential credential: Credential) {
        guard let issuer = credential.chain.first, issuer.isGuest else {
            return guestTokens.loadAndShareTokens(
                secrets: joins.guestSecrets.all.values, endpoints: presence.endpoints)
        }
        let former: Certificate? = guestIssuer
        guestIssuer = issuer
        if hasGuestRootOrTokenChanged(since: former) {
            perform(neighbourhood.reconnectWithNewGuestCertificate(at: .current()))
        }
    }

    /// Returns whether this container's current certificate has a different signing root than the earlier certificate `issuer`,
    /// or was obtained with a different token.
    func hasGuestRootOrTokenChanged(since issuer: Certificate?) -> Bool {
        guard let issuer, let guestIssuer else { return false }
        return issuer.issuerKeyID != guestIssuer.issuerKeyID
            || issuer.guestTokenID != guestIssuer.guestTokenID
    }

    func handleGuestTokenOrTrustMessage(
        _ message: NodeMessage, from neighbour: TopicTable.NeighbourConnectionID
    ) {
        switch message {
        case .guest(.token(let message)): guestTokens.handle(message, from: neighbour)
        // When the neighbour's trust bundle changes, offer it the tokens for joining containers again. The neighbour may have
        // refused tokens from a manager that it didn't know yet.
        case .trust: guestTokens.offerActiveTokens(to: neighbour)
        default: break
        }
    }

    var ownName: String? { credential.current?.chain.first?.hostName }

    var connectedManagers: [TopicTable.NeighbourConnectionID] {
        let managers: Set<[UInt8]> = Set(delegate.bundle?.roster.managers.map(\.hostKeyID) ?? [])
        return established.filter { neighbour in
            guard let link = links[neighbour], let host = link.session.peer?.issuerKeyID else { return false }
            // If the list of managers is empty, try all neighbours. The list is empty while the domain's first host is the only
            // manager, because no signed statement names that host yet.
            return (managers.isEmpty || managers.contains(host)) && !delegate.isPeerRemovedFromDomain(link)
        }
    }

    func disconnectGuest(_ guest: TopicTable.NeighbourConnectionID, because reason: String) {
        eventLoop.assumeIsolated().scheduleTask(in: .seconds(2)) { self.links[guest]?.close(reason) }
    }
}
