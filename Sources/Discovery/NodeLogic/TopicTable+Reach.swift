// Callees that can't be connected to: requests to call back find their way along the nodes, and calls that wait at a
// relay are told to those whom they are for.
//
// Theory of operation
//
//   A request goes to the neighbour from whom its callee was heard of, and where that one has left to all; each node
//   passes it on once. The callee's node adds where it knows the caller's host to be, which the callee compares.

import Identity
import Primitives
import SidecarProtocol

extension TopicTable {
    /// A sidecar of this host wants to be called back.
    mutating func call(_ route: CallRoute, from client: Client, effects: inout [Effect]) {
        guard passedCalls.insert(route.number) else { return }
        effects.append(.awaits(client, route.number))
        pass(route, except: nil, effects: &effects)
    }

    mutating func reached(_ message: ReachMessage, _ neighbour: Neighbour, effects: inout [Effect]) {
        switch message {
        case .request(let route):
            if passedCalls.insert(route.number) { pass(route, except: neighbour, effects: &effects) }
        case .relayMe(let callees, let isAll):
            effects.append(.relay(neighbour, callees, isAll: isAll))
        case .relays(let isWilling): effects.append(.isRelay(neighbour, isWilling))
        case .waits(let number, let callee):
            if let client = registrations[callee]?.owner {
                effects.append(.fetch(client, number, from: neighbour))
            } else if isBehindThis(callee) {
                effects.append(.passOn(number, to: callee, from: neighbour))
            }
        // From a node to its own sidecars.
        case .requested, .fetch, .detours: break
        }
    }

    private func pass(_ route: CallRoute, except sender: Neighbour?, effects: inout [Effect]) {
        if let client = registrations[route.callee]?.owner {
            let host = knownHosts?.hosts.values.first { $0.issuerKeyID == route.issuerKeyID }
            let message = ReachMessage.requested(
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

    /// Whether an instance is on a host or guest that this host is connected with.
    private func isBehindThis(_ instance: InstanceID) -> Bool {
        if let way = ways[instance], guests.links[way] != nil { return true }
        let entry = store?.allEntries.first { $0.announcement.instance == instance }
        return entry.flatMap { host(of: $0.announcement) }.map { linkedHosts[$0] != nil } ?? false
    }

    private func host(of announcement: Announcement) -> String? {
        store?.chain(announcement.certificateHash)?.issuer.hostName
    }

    /// The callees on hosts that this one isn't connected with. Empty in a large domain, whose hosts have few neighbours.
    package var furtherCallees: [RelayedCallee] {
        guard !isLarge, !isGuest else { return [] }
        return (store?.allEntries ?? []).map(\.announcement).filter { announcement in
            guard announcement.topic != store?.hostsTopic, registrations[announcement.instance] == nil,
                let host = host(of: announcement)
            else { return false }
            return linkedHosts[host] == nil
        }.sorted { $0.instance.bytes.lexicographicallyPrecedes($1.instance.bytes) }.map {
            RelayedCallee(
                topic: $0.topic, tagKey: FirstFlight.tagKey(staticKey: $0.staticKey), instance: $0.instance)
        }
    }

    /// Notes the neighbour from which an instance's announcement came.
    mutating func heard(of announcement: Announcement, from neighbour: Neighbour) {
        // Instances that have ended are forgotten all at once.
        if ways.count >= capacity.instances { ways = ways.filter { store?.memories[$0.key] != nil } }
        if ways.count < capacity.instances { ways[announcement.instance] = neighbour }
    }

    /// Others reach this host's sidecars through these relays, where they can't connect to it.
    mutating func relayed(by relays: [Endpoint], _ detours: Detours, effects: inout [Effect]) {
        if detours != self.detours {
            self.detours = detours
            for client in owners { effects.append(.send(client, detours.message)) }
        }
        guard relays != self.relays else { return }
        self.relays = relays
        tellReachable(effects: &effects)
    }

    /// How this host's sidecars call those that it can't connect to.
    struct Detours: Equatable, Sendable {
        var endpoints: [Endpoint] = []
        var isOpen = false

        var message: NodeMessage { .reach(.detours(endpoints, isOpen: isOpen)) }
    }

    /// The connections of this host's sidecars.
    var owners: [Client] { Set(registrations.values.map(\.owner)).sorted { $0.number < $1.number } }
}
