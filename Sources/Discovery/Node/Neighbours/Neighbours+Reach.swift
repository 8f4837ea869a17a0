// Whether other hosts can connect to this one, and by which relays its sidecars call, and are called, where that fails.
//
// Theory of operation
//
//   Each neighbour knows by which first flights this host's sidecars are called, and passes them on. That is of use to
//   two others that don't reach each other, whatever keeps them apart, and so it takes no vote: a caller whose direct way
//   has failed asks the neighbours of its own host (`detours`), of which one may reach the callee's.
//
//   A host that others can't connect to names relays besides, in what its sidecars announce. So does one that hears of
//   a host through others alone: callers of earlier releases know only of these.

import Identity
import Logging
import NIOCore
import NodeLogic
import Primitives
import SidecarProtocol
import Transport

/// Neighbours' reports of whether this host is reachable.
struct HostReach {
    /// Whether each could connect to this host's port.
    private(set) var probes: [TopicTable.Neighbour: Bool] = [:]
    private(set) var willing: Set<TopicTable.Neighbour> = []
    /// Where a neighbour sees this host, other than at an address of its own.
    var seenAt: Endpoint?
    var relays: [Endpoint] = []
    /// Neighbours that pass on what this host's sidecars can't reach themselves.
    var detours: [Endpoint] = []

    /// Nil before anybody has tried. A neighbour that can't connect stands for all those outside of a local network.
    var isReachable: Bool? { probes.isEmpty ? nil : !probes.values.contains(false) }

    mutating func probed(by neighbour: TopicTable.Neighbour, isReached: Bool) {
        probes[neighbour] = isReached
    }

    mutating func offers(_ neighbour: TopicTable.Neighbour, _ isWilling: Bool) {
        if isWilling { willing.insert(neighbour) } else { willing.remove(neighbour) }
    }

    mutating func left(_ neighbour: TopicTable.Neighbour) {
        probes[neighbour] = nil
        willing.remove(neighbour)
    }
}

extension Neighbours {
    func wasProbed(by neighbour: TopicTable.Neighbour, isReached: Bool, seenAt: Endpoint?) {
        let before = reach.isReachable
        reach.probed(by: neighbour, isReached: isReached)
        if let seenAt, let link = links[neighbour] {
            reach.seenAt = seenAt.address == link.localAddress ? nil : seenAt
        }
        if reach.isReachable != before {
            logger.info("other hosts \(reach.isReachable == true ? "can" : "can't") connect to this host")
        }
        chooseRelays()
        // A firewall may be opened, a router changed.
        guard !isReached else { return }
        eventLoop.assumeIsolated().scheduleTask(in: .seconds(60)) {
            if let link = self.links[neighbour] { self.askForProbe(link) }
        }
    }

    func describeReach(in status: inout NodeStatus) {
        status.isReachable = reach.isReachable
        status.relays = reach.relays
        status.relayed = UInt64(relays.count)
        status.seenAt = reach.seenAt
        status.internet = internet?.status
        status.unlinked = unlinkedHosts
    }

    /// Where a neighbour is that this host has connected to, or that has come from where it says that it is called.
    func endpoint(of neighbour: TopicTable.Neighbour) -> Endpoint? {
        guard let link = links[neighbour] else { return nil }
        if link.seed != nil { return link.endpoint }
        let host = delegate.hosts.first { $0.name == link.hostName }
        return host?.endpoints.first { $0.address == link.address }
    }

    // MARK: Being relayed

    /// Tells a relay how to recognize handshakes for this host's sidecars.
    func askToRelay(_ link: NeighbourLink) { tellRelay(link, calls.relayed, isAll: true) }

    /// A sidecar answers under a new key.
    func answers(_ process: Int32, _ topic: TopicID, _ key: X25519PublicKey, of instance: InstanceID) {
        guard let callee = calls.answers(process, topic, key, of: instance) else { return }
        // A neighbour may agree to relay later, and gets the whole list only when it connects.
        for neighbour in established {
            if let link = links[neighbour] { tellRelay(link, [callee], isAll: false) }
        }
    }

    private func tellRelay(_ link: NeighbourLink, _ callees: [RelayedCallee], isAll: Bool) {
        var (rest, isFirst) = (callees[...], isAll)
        repeat {
            link.send(.reach(.relayMe(Array(rest.prefix(Limits.relayedCalleesInMessage)), isAll: isFirst)))
            rest = rest.dropFirst(Limits.relayedCalleesInMessage)
            isFirst = false
        } while !rest.isEmpty
    }

    func isRelay(_ neighbour: TopicTable.Neighbour, _ isWilling: Bool) {
        guard established.contains(neighbour) else { return }
        reach.offers(neighbour, isWilling)
        chooseRelays()
    }

    /// A call for another neighbour's callee waits at this one's.
    func fetch(_ number: CallNumber, for callee: InstanceID, from neighbour: TopicTable.Neighbour) {
        guard let endpoint = endpoint(of: neighbour), let domain, let discoveryKey else { return }
        relays.fetch(callee, at: endpoint, by: number.flight(of: domain, discoveryKey))
    }

    /// Chooses two relays, so that one may end. Public ones first: those of the own network are of no use to others.
    func chooseRelays() {
        var endpoints: [Endpoint] = []
        let willing = reach.willing.sorted { $0.number < $1.number }.compactMap { endpoint(of: $0) }
        for endpoint in willing.filter({ !$0.address.pointsInward }) + willing
        where !endpoints.contains(endpoint) {
            endpoints.append(endpoint)
        }
        let isCalled = reach.isReachable == true && unlinkedHosts.isEmpty
        reach.relays = isCalled ? [] : Array(endpoints.prefix(Limits.relaysMaximum))
        reach.detours = Array(endpoints.prefix(Limits.detoursMaximum))
        delegate.handleNeighbour(
            .relays(reach.relays, detours: reach.detours, isOpen: reach.isReachable == true))
    }

    /// Hosts that are there, as others say, and that this one isn't connected with. Of many, that is most of them.
    var unlinkedHosts: [String] {
        let here = delegate.hosts.filter(\.isHere)
        guard !isGuest, here.count < Limits.hostsAllConnected else { return [] }
        let linked = Set(established.compactMap { links[$0]?.hostName })
        return here.filter { !$0.isOwn && !linked.contains($0.name) }.map(\.name)
    }
}

extension Limits {
    /// Relays by which a host's sidecars are called.
    static let relaysMaximum = 2
}
