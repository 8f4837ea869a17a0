// The core of the DHT process. It runs one `DHTNode` for each address family.

import Primitives

package struct DualStackDHTClient: Sendable {
    package enum Effect: Hashable, Sendable {
        case send([UInt8], to: DHTEndpoint)
        case report(DHTProcessReport)
    }

    private var nodes: [DHTNode]
    private var isIPv4: [Bool]
    /// The outcome of each search that has ended in IPv4 or IPv6, but not yet in the other address family.
    private var halves: [DHTKey: DHTNode.SearchOutcome] = [:]

    /// Creates one DHT node for each address family.
    ///
    /// - Parameter isIPv4: one entry for each address family in which this host has a socket: true for IPv4, false for IPv6.
    package init(_ isIPv4: [Bool], using numbers: inout some RandomNumberGenerator) {
        self.isIPv4 = isIPv4
        nodes = []
        for _ in isIPv4 { nodes.append(DHTNode(DHTKey(using: &numbers), using: &numbers)) }
    }

    package var nextDeadline: MonotonicTime? {
        mutating get {
            var next: MonotonicTime?
            for index in nodes.indices { next = .earlier(next, nodes[index].nextDeadline) }
            return next
        }
    }

    package mutating func handleRequest(
        _ order: DHTProcessRequest, at now: MonotonicTime, using numbers: inout some RandomNumberGenerator
    ) -> [Effect] {
        switch order {
        case .begin(let endpoints):
            for index in nodes.indices {
                nodes[index].setBootstrapNodes(at: endpoints.filter { $0.isIPv4 == isIPv4[index] })
            }
            return []
        case .search(let key, let port):
            var effects: [DHTNode.DHTEffect] = []
            for index in nodes.indices {
                effects += nodes[index].startSearch(key, announcing: port, at: now, using: &numbers)
            }
            return mergeEffectsOfAddressFamilies(effects)
        }
    }

    package mutating func receive(
        _ datagram: [UInt8], from endpoint: DHTEndpoint, at now: MonotonicTime,
        using numbers: inout some RandomNumberGenerator
    ) -> [Effect] {
        guard let index = isIPv4.firstIndex(of: endpoint.isIPv4) else { return [] }
        return mergeEffectsOfAddressFamilies(
            nodes[index].receive(datagram, from: endpoint, at: now, using: &numbers))
    }

    package mutating func passTime(
        to now: MonotonicTime, using numbers: inout some RandomNumberGenerator
    ) -> [Effect] {
        var effects: [DHTNode.DHTEffect] = []
        for index in nodes.indices { effects += nodes[index].handleTimers(at: now, using: &numbers) }
        return mergeEffectsOfAddressFamilies(effects)
    }

    private mutating func mergeEffectsOfAddressFamilies(_ effects: [DHTNode.DHTEffect]) -> [Effect] {
        var conveyed: [Effect] = []
        for effect in effects {
            switch effect {
            case .send(let datagram, let endpoint): conveyed.append(.send(datagram, to: endpoint))
            case .found(let endpoints, let key): conveyed.append(.report(.found(endpoints, under: key)))
            case .ended(let key, let outcome):
                guard nodes.count == 1 || halves[key] != nil else {
                    halves[key] = outcome
                    continue
                }
                let half = halves.removeValue(forKey: key) ?? DHTNode.SearchOutcome()
                let whole = DHTNode.SearchOutcome(
                    asked: half.asked + outcome.asked, answered: half.answered + outcome.answered,
                    kept: half.kept + outcome.kept)
                conveyed += [.report(.ended(key, whole)), .report(knownNodesReport)]
            }
        }
        return conveyed
    }

    private var knownNodesReport: DHTProcessReport {
        let share = DHTLimits.entriesMaximum / 2 / max(nodes.count, 1)
        return .knows(
            nodes.flatMap { $0.knownEndpoints.prefix(share) }, count: nodes.reduce(0) { $0 + $1.knownCount })
    }
}
