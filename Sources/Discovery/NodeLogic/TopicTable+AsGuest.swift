// The side of a guest (a container that joined without being a host) in its connection to a host; see TopicTable+Guests. The
// guest announces its own discovery topics and workloads, and doesn't forward other nodes' announcements.

import Identity
import Primitives
import SidecarProtocol

extension TopicTable {
    /// Handles this node's own announcement if the node runs in a container that joined without being a host (a guest). A host
    /// would publish the announcement. A guest instead reads its identity and topics from the announcement, and sends the topics
    /// to the connected host.
    mutating func updateGuestAnnouncement(_ bytes: [UInt8], at now: Now, effects: inout [Effect]) {
        guard let announcement = try? Announcement(canonical: bytes) else { return }
        isGuest = true
        ownHost = announcement.identity
        let topics = TopicBloomFilter(of: announcement)
        if topics != listening.said {
            listening.said = topics
            effects += sortedNeighbours.map { .tell($0, topicsMessage) }
        }
        updateAnnouncedSubscriptions(at: now.monotonic, effects: &effects)
    }

    private var topicsMessage: NodeMessage {
        .guest(.listens(topics: (listening.said ?? TopicBloomFilter()).bytes, version: MeshRelease.version))
    }

    mutating func handleHostMessage(
        _ message: NodeMessage, _ link: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    ) {
        switch message {
        case .guest(.accepted(false)):
            effects.append(.replace(link, because: "the host has no room for more guests"))
        // Also resend this container's state on `.trust`, which means that the connected host has a new list of trusted roots.
        // The host may now accept what it rejected before.
        case .guest(.accepted(true)), .trust:
            neighbours[link]?.hasAccepted = true
            sentChains[link] = []
            sendGuestInstanceListToHost(effects: &effects)
            effects.append(.tell(link, topicsMessage))
            sendInitialPolicyMessages(link, effects: &effects)
            askSidecarsToReannounce(registeredClients, effects: &effects)
        case .refused(let reason): effects += registeredClients.map { .send($0, .refused(reason)) }
        case .certificate, .announcement, .tombstone, .policy, .reach(.request), .reach(.relays),
            .reach(.waits):
            processNodeMessage(message, from: link, at: now, effects: &effects)
        default: break
        }
    }

    /// If this node runs in a container that joined without being a host, sends the list of its running instances to the
    /// connected host. The list is needed because workloads that only make calls don't announce themselves.
    func sendGuestInstanceListToHost(effects: inout [Effect]) {
        guard isGuest else { return }
        let instances: [KnownGuest.Instance] = KnownGuest.Instance.sortedPrefixFittingInNodeMessage(
            registrations.values.compactMap { KnownGuest.Instance(of: $0.chain) })
        for link in sortedNeighbours where neighbours[link]?.hasAccepted == true {
            effects.append(.tell(link, .guest(.runs(instances))))
        }
    }

    /// Handles the loss of the connection to a host that had accepted this guest.
    func handleLostConnectionToHost(effects: inout [Effect]) {
        if neighbours.values.contains(where: \.hasAccepted) {
            return askSidecarsToReannounce(registeredClients, effects: &effects)
        }
        effects += registeredClients.map { .send($0, .guest(.disconnected)) }
    }

    /// Tells the sidecars that this joined container (a guest) is connected to a host, so that they announce themselves again.
    /// The container may have left signed withdrawals of their announcements with a previous host, which is about to publish
    /// those withdrawals.
    func askSidecarsToReannounce(_ clients: [ClientConnectionID], effects: inout [Effect]) {
        guard isGuest,
            let host = sortedNeighbours.compactMap({ neighbours[$0] }).last(where: \.hasAccepted)?.host
        else { return }
        effects += clients.map { .send($0, .guest(.connected(host: host))) }
    }

    mutating func sendGuestAnnouncementToHost(
        _ entry: AnnouncementStore.Entry, at now: Now, effects: inout [Effect]
    ) {
        guard let registration = registrations[entry.announcement.instance],
            let tombstone = registration.tombstone
        else { return }
        for link in sortedNeighbours {
            sendCertificateChainIfNeeded(
                link, registration.chain.message, registration.chain.leaf.hash, effects: &effects)
            effects.append(.tell(link, .guest(.deposit(tombstone: tombstone))))
            sendToNeighbour(link, entry, at: now, effects: &effects)
        }
    }
}
