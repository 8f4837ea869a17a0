// Tracks whether other hosts can connect to this one, and chooses the relays that its sidecars use when direct connections fail.
//
// Theory of operation
//
//   Each neighbour (a connected node on another host) can recognize handshakes for this host's sidecars, and forwards them unless
//   its relaying is off. This helps hosts that can't reach each other, and needs no coordination. A caller whose direct path has
//   failed tries the neighbours of its own host (`detours`), and one of them may reach the callee's host.
//
//   A host that accepts no inbound connections also lists relays in its sidecars' announcements. A host that knows some other
//   host only indirectly lists relays too, because callers of earlier releases use only announced relays.

import Identity
import Logging
import NIOCore
import NodeLogic
import Primitives
import SidecarProtocol
import Transport

/// Neighbours' reports of whether this host is reachable.
struct HostReachability {
    /// Whether each neighbour could connect to this host's port.
    private(set) var probes: [TopicTable.NeighbourConnectionID: Bool] = [:]
    private(set) var willing: Set<TopicTable.NeighbourConnectionID> = []
    /// This host's endpoint as a neighbour last saw it. Nil before the first report, or if the neighbour saw the connection's own
    /// local address, which is the case without NAT.
    var seenAt: Endpoint?
    var relays: [Endpoint] = []
    /// The endpoints of the neighbours that act as relays when this host's sidecars can't connect directly.
    var detours: [Endpoint] = []

    /// Whether all neighbours that have tried could connect to this host, or nil if none has tried. A single failure makes this
    /// false, because other hosts outside the local network would probably fail too.
    var isReachable: Bool? { probes.isEmpty ? nil : !probes.values.contains(false) }

    mutating func recordReachabilityProbe(
        by neighbour: TopicTable.NeighbourConnectionID, didReachThisHost isReached: Bool
    ) {
        probes[neighbour] = isReached
    }

    mutating func setWillingToRelay(_ neighbour: TopicTable.NeighbourConnectionID, _ isWilling: Bool) {
        if isWilling { willing.insert(neighbour) } else { willing.remove(neighbour) }
    }

    mutating func removeNeighbour(_ neighbour: TopicTable.NeighbourConnectionID) {
        probes[neighbour] = nil
        willing.remove(neighbour)
    }
}

extension NeighbourConnections {
    func handleProbeResult(
        from neighbour: TopicTable.NeighbourConnectionID, isReached: Bool, seenAt: Endpoint?
    ) {
        let before = reach.isReachable
        reach.recordReachabilityProbe(by: neighbour, didReachThisHost: isReached)
        if let seenAt, let link = links[neighbour] {
            reach.seenAt = seenAt.address == link.localAddress ? nil : seenAt
        }
        if reach.isReachable != before {
            logger.info("other hosts \(reach.isReachable == true ? "can" : "can't") connect to this host")
        }
        chooseRelays()
        // Probe again later after a failure, because a firewall or router may have been reconfigured.
        guard !isReached else { return }
        eventLoop.assumeIsolated().scheduleTask(in: .seconds(60)) {
            if let link = self.links[neighbour] { self.askNeighbourToConnectBack(over: link) }
        }
    }

    func fillReachabilityFields(of status: inout NodeStatus) {
        status.isReachable = reach.isReachable
        status.relays = reach.relays
        status.relayed = UInt64(relays.count)
        status.seenAt = reach.seenAt
        status.internet = internet?.status
        status.unlinked = unlinkedHosts
    }

    /// Returns the endpoint at which a neighbouring host accepts connections. If this host dialled the neighbour, that is the
    /// dialled endpoint. Otherwise it is the announced endpoint whose address the neighbour connected from, or nil if there is
    /// none.
    func listeningEndpoint(of neighbour: TopicTable.NeighbourConnectionID) -> Endpoint? {
        guard let link = links[neighbour] else { return nil }
        if link.seed != nil { return link.endpoint }
        let host = delegate.hosts.first { $0.name == link.hostName }
        return host?.endpoints.first { $0.address == link.address }
    }

    /// Returns the endpoint at which this host can fetch a call that waits at a neighbour. A neighbour behind the same router may
    /// advertise only the router's public address, which many routers don't forward from inside.
    func endpointForFetching(from neighbour: TopicTable.NeighbourConnectionID) -> Endpoint? {
        if let endpoint = listeningEndpoint(of: neighbour) { return endpoint }
        guard let link = links[neighbour], let name = link.hostName else { return nil }
        if let dialled = established.first(where: { links[$0]?.hostName == name && links[$0]?.seed != nil }) {
            return links[dialled]?.endpoint
        }
        guard let address = link.address,
            let port = delegate.hosts.first(where: { $0.name == name })?.endpoints.first?.port
        else { return nil }
        return Endpoint(address, port)
    }

    // MARK: Using relays

    /// Asks the host at the other end of `link` to relay connections to this host's sidecars, and tells it how to recognize their
    /// handshakes.
    func requestRelaying(from link: NeighbourLink) {
        sendCalleesToRelay(link, calls.relayedCallees, isCompleteList: true)
    }

    /// Registers a sidecar's new static key, and sends it to the neighbours that may relay for it.
    func registerSidecarKey(
        _ process: Int32, _ topic: TopicID, _ key: X25519PublicKey, of instance: InstanceID
    ) {
        guard
            let callee = calls.registerStaticKey(process: process, topic: topic, key: key, instance: instance)
        else { return }
        // Send the sidecar's new key to all connected hosts, even those that don't relay connections. Such a host may start
        // relaying later, and would miss the key, because the full list of keys is sent only when a host connects.
        for neighbour in established {
            if let link = links[neighbour] { sendCalleesToRelay(link, [callee], isCompleteList: false) }
        }
    }

    private func sendCalleesToRelay(
        _ link: NeighbourLink, _ callees: [RelayedCalleeIdentifiers], isCompleteList isAll: Bool
    ) {
        var (rest, isFirst) = (callees[...], isAll)
        repeat {
            link.send(.reach(.relayMe(Array(rest.prefix(Limits.relayedCalleesInMessage)), isAll: isFirst)))
            rest = rest.dropFirst(Limits.relayedCalleesInMessage)
            isFirst = false
        } while !rest.isEmpty
    }

    func handleRelayReply(from neighbour: TopicTable.NeighbourConnectionID, isWillingToRelay isWilling: Bool)
    {
        guard established.contains(neighbour) else { return }
        reach.setWillingToRelay(neighbour, isWilling)
        chooseRelays()
    }

    /// Makes this host a second relay. Fetches a connection that is waiting at the first relay, `neighbour`, and forwards it to
    /// `callee` on another neighbouring host.
    func fetchConnectionWaitingAtRelay(
        _ number: CallbackID, for callee: InstanceID, from neighbour: TopicTable.NeighbourConnectionID
    ) {
        guard let endpoint = endpointForFetching(from: neighbour), let domain, let discoveryKey else {
            return
        }
        relays.fetchWaitingConnection(
            for: callee, fromRelay: endpoint,
            firstMessage: number.encodeCallbackOpeningMessage(domain: domain, discoveryKey: discoveryKey))
    }

    /// Chooses the relays that this host's sidecars announce (up to two, in case one fails), and the relays through which the
    /// sidecars dial. Public addresses are preferred, because hosts outside this private network can't reach private addresses.
    func chooseRelays() {
        var endpoints: [Endpoint] = []
        let willing = reach.willing.sorted { $0.number < $1.number }.compactMap { listeningEndpoint(of: $0) }
        for endpoint in willing.filter({ !$0.address.isInternal }) + willing
        where !endpoints.contains(endpoint) {
            endpoints.append(endpoint)
        }
        let isCalled = reach.isReachable == true && unlinkedHosts.isEmpty
        reach.relays = isCalled ? [] : Array(endpoints.prefix(Limits.relaysMaximum))
        reach.detours = Array(endpoints.prefix(Limits.detoursMaximum))
        delegate.handleTopicTableInput(
            .relays(reach.relays, detours: reach.detours, isOpen: reach.isReachable == true))
    }

    /// The hosts that other hosts report as running, but that this host isn't connected to. Empty in a large domain, where a host
    /// isn't connected to most other hosts anyway. Also empty in a container that joined without being a host.
    var unlinkedHosts: [String] {
        let here = delegate.hosts.filter(\.isHere)
        guard !isGuest, here.count < Limits.hostsAllConnected else { return [] }
        let linked = Set(established.compactMap { links[$0]?.hostName })
        return here.filter { !$0.isOwn && !linked.contains($0.name) }.map(\.name)
    }
}

extension Limits {
    /// The maximum number of relays that a host's sidecars announce.
    static let relaysMaximum = 2
}
