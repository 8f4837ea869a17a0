// Helps callers reach callees that can't accept connections. Nodes forward callback requests (asking the callee to connect to the
// caller), and notify callees of calls that are waiting for them at a relay.
//
// Theory of operation
//
//   A node sends a request to the neighbour from which the callee's announcement came. If that neighbour is unknown, has
//   disconnected or sent the request, the node sends the request to all other neighbours. Each node forwards a request once. The
//   callee's node attaches the endpoints that it knows for the caller's host, and the callee compares them with the endpoints in
//   the request.

import Identity
import Primitives
import SidecarProtocol

extension TopicTable {
    /// Forwards a request from a sidecar on this host. The request asks the sidecar that it is calling to open the connection instead.
    mutating func handleLocalCallbackRequest(
        _ route: ForwardedCallbackRequest, from client: ClientConnectionID, effects: inout [Effect]
    ) {
        guard passedCalls.insertIfNew(route.number) else { return }
        effects.append(.awaits(client, route.number))
        forwardCallbackRequest(route, except: nil, effects: &effects)
    }

    mutating func handleReachabilityMessage(
        _ message: ReachabilityMessage, _ neighbour: NeighbourConnectionID, effects: inout [Effect]
    ) {
        switch message {
        case .request(let route):
            if passedCalls.insertIfNew(route.number) {
                forwardCallbackRequest(route, except: neighbour, effects: &effects)
            }
        case .relayMe(let callees, let isAll):
            effects.append(.relay(neighbour, callees, isAll: isAll))
        case .relays(let isWilling): effects.append(.isRelay(neighbour, isWilling))
        case .waits(let number, let callee):
            if let client = registrations[callee]?.owner {
                effects.append(.fetch(client, number, from: neighbour))
            } else if isInstanceOnConnectedHostOrGuest(callee) {
                effects.append(.passOn(number, to: callee, from: neighbour))
            }
        // Ignore these messages from another host's node. A node sends them only to the sidecars on its own host.
        case .requested, .fetch, .detours: break
        }
    }

    private func forwardCallbackRequest(
        _ route: ForwardedCallbackRequest, except sender: NeighbourConnectionID?, effects: inout [Effect]
    ) {
        if let client = registrations[route.callee]?.owner {
            let host = knownHosts?.hosts.values.first { $0.issuerKeyID == route.issuerKeyID }
            let message = ReachabilityMessage.requested(
                sealed: route.sealed, issuerKeyID: route.issuerKeyID, endpoints: host?.endpoints ?? [])
            return effects.append(.send(client, .reach(message)))
        }
        guard route.hops > 0, !isGuest else { return }
        var next = route
        next.hops -= 1
        let way = ways[route.callee].flatMap {
            neighbours[$0] == nil && guests.links[$0] == nil || $0 == sender ? nil : $0
        }
        for neighbour in way.map({ [$0] }) ?? sortedNeighbours
        where neighbour != sender {
            effects.append(.tell(neighbour, .reach(.request(next))))
        }
    }

    /// Returns whether an instance runs on a host, or in a joined container, that is directly connected to this host.
    private func isInstanceOnConnectedHostOrGuest(_ instance: InstanceID) -> Bool {
        if let way = ways[instance], guests.links[way] != nil { return true }
        let entry = store?.allEntries.first { $0.announcement.instance == instance }
        return entry.flatMap { hostName(of: $0.announcement) }.map { linkedHosts[$0] != nil } ?? false
    }

    private func hostName(of announcement: Announcement) -> String? {
        store?.certificateChain(leafHash: announcement.certificateHash)?.issuer.hostName
    }

    /// The instances that can be called on hosts that have no connection to this host. Empty in a large domain, where each host
    /// connects to only a few others, and in a container that joined without being a host.
    package var calleesOnUnconnectedHosts: [RelayedCalleeIdentifiers] {
        guard !isLargeDomain, !isGuest else { return [] }
        return (store?.allEntries ?? []).map(\.announcement).filter { announcement in
            guard announcement.topic != store?.hostsTopic, registrations[announcement.instance] == nil,
                let host = hostName(of: announcement)
            else { return false }
            return linkedHosts[host] == nil
        }.sorted { $0.instance.bytes.lexicographicallyPrecedes($1.instance.bytes) }.map {
            RelayedCalleeIdentifiers(
                topic: $0.topic, tagKey: InitialHandshakePacket.authenticationTagKey(staticKey: $0.staticKey),
                instance: $0.instance)
        }
    }

    /// Records the neighbour from which an instance's announcement came, as the route to that instance.
    mutating func recordNextHop(toInstanceIn announcement: Announcement, via neighbour: NeighbourConnectionID)
    {
        // When the route table is full, remove the routes to instances that the announcement store no longer knows.
        if ways.count >= capacity.instances { ways = ways.filter { store?.memories[$0.key] != nil } }
        if ways.count < capacity.instances { ways[announcement.instance] = neighbour }
    }

    /// Stores `relays` and `detours`, and notifies this host's sidecars if either has changed. Peers that can't connect directly
    /// reach the sidecars through `relays`. `detours` are the indirect routes for the sidecars' outgoing connections.
    mutating func updateRelays(
        _ relays: [Endpoint], indirectRoutes detours: IndirectRoutes, effects: inout [Effect]
    ) {
        if detours != self.detours {
            self.detours = detours
            for client in registeredClients { effects.append(.send(client, detours.message)) }
        }
        guard relays != self.relays else { return }
        self.relays = relays
        sendReachableEndpoints(effects: &effects)
    }

    /// The indirect routes that this host's sidecars use to call a host when a direct connection isn't possible.
    struct IndirectRoutes: Equatable, Sendable {
        var endpoints: [Endpoint] = []
        var isOpen = false

        var message: NodeMessage { .reach(.detours(endpoints, isOpen: isOpen)) }
    }

    /// The client connections of the sidecars that are registered with this node.
    var registeredClients: [ClientConnectionID] {
        Set(registrations.values.map(\.owner)).sorted { $0.number < $1.number }
    }
}
