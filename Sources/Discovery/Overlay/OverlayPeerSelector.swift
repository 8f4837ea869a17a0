// Chooses the few nodes of a large domain that this node is linked with.
//
// Theory of operation
//
//   discovered ──▶ candidates ──fewer than 6 links──▶ desired ──▶ linked ──more than 9──▶ no longer desired
//                                                       │           │
//                                                       └── lost ◀──┘   one lost node is retried periodically,
//                                                                       even if there are enough links
//
//   Each node manages only the links that it initiated, and leaves incoming links open. With six random links per node, a domain
//   is likely to stay connected when a third of it fails at once. After a partition each side has enough links of its own, so
//   lost nodes are retried to reunite the sides.
//
//   After Leitão, Pereira and Rodrigues: HyParView (2007).

import Primitives

package struct OverlayPeerSelector: Sendable {
    /// A node, identified by any stable number.
    package typealias Peer = UInt64

    private struct Exclusion: Sendable {
        let peer: Peer
        let until: MonotonicTime
    }

    /// The peers that are currently linked, regardless of which side initiated the link.
    package private(set) var linked: [Peer] = []
    /// The peers that this node wants connections to, whether or not they are connected now.
    package private(set) var desired: [Peer] = []
    private var candidates: [Peer] = []
    private var lost: [Peer] = []
    private var refused: [Exclusion] = []
    private var chance: UInt64
    private var nextParting = MonotonicTime(nanoseconds: 0)
    private var nextCheck: MonotonicTime?
    private let capacity: Int
    private let links: ClosedRange<Int>

    /// Creates a selection without peers.
    ///
    /// - Parameters:
    ///   - chance: a random seed, so that others can't predict the choice.
    ///   - capacity: the maximum number of candidates to retain.
    ///   - links: the target number of links. Below this range the node adds links, and above it drops links that it initiated.
    package init(
        chance: UInt64, capacity: Int = Limits.overlayCandidatesMaximum,
        links: ClosedRange<Int> = Limits.overlayLinksMinimum...Limits.overlayLinksMaximum
    ) {
        self.chance = chance
        self.capacity = capacity
        self.links = links
    }

    /// The time at which `choosePeersToDialAndDisconnect` should be called again if no other event occurs.
    package var nextDeadline: MonotonicTime? {
        linked.count > links.upperBound && linked.contains(where: desired.contains)
            ? .earlier(nextParting, nextCheck) : nextCheck
    }

    // MARK: Peer events

    /// Adds a node as a candidate for new links. If the list is full, the node replaces a random candidate.
    package mutating func addCandidate(_ peer: Peer) {
        guard !candidates.contains(peer) else { return }
        if let index = lost.firstIndex(of: peer) { lost.remove(at: index) }
        if candidates.count < capacity {
            candidates.append(peer)
        } else {
            candidates[randomIndex(capacity)] = peer
        }
    }

    package mutating func recordConnectionEstablished(to peer: Peer) {
        if !linked.contains(peer) { linked.append(peer) }
        if let index = lost.firstIndex(of: peer) { lost.remove(at: index) }
    }

    /// Records that the connection to `peer` has closed, or couldn't be established.
    ///
    /// - Parameter isLost: whether the peer may return, and should be retried later.
    package mutating func recordConnectionClosed(to peer: Peer, shouldRetry isLost: Bool) {
        linked.removeAll { $0 == peer }
        desired.removeAll { $0 == peer }
        guard isLost else { return }
        candidates.removeAll { $0 == peer }
        guard !lost.contains(peer) else { return }
        if lost.count < Limits.overlayLostMaximum {
            lost.append(peer)
        } else {
            lost[randomIndex(lost.count)] = peer
        }
    }

    /// Adds an already connected peer to `desired`, the peers that this node wants connections to.
    package mutating func markConnectionDesired(to peer: Peer) {
        if !desired.contains(peer) { desired.append(peer) }
    }

    /// Avoids a peer for a while, because it has faults or doesn't answer.
    package mutating func exclude(
        _ peer: Peer, for duration: MonotonicTime.Duration = Limits.overlayRefusalDuration,
        at now: MonotonicTime
    ) {
        desired.removeAll { $0 == peer }
        candidates.removeAll { $0 == peer }
        lost.removeAll { $0 == peer }
        if refused.count >= Limits.overlayRefusedMaximum { refused.removeFirst() }
        refused.append(Exclusion(peer: peer, until: now + duration))
    }

    package func isExcluded(_ peer: Peer, at now: MonotonicTime) -> Bool {
        refused.contains { $0.peer == peer && now < $0.until }
    }

    // MARK: Choosing peers

    /// Returns the peers to connect to, and the peers to disconnect from.
    package mutating func choosePeersToDialAndDisconnect(at now: MonotonicTime) -> (
        dial: [Peer], part: [Peer]
    ) {
        var dial: [Peer] = []
        let count = linked.count + desired.reduce(0) { $0 + (linked.contains($1) ? 0 : 1) }
        if count < links.lowerBound {
            var free = candidates.filter {
                !linked.contains($0) && !desired.contains($0) && !isExcluded($0, at: now)
            }
            while count + dial.count < links.lowerBound, !free.isEmpty {
                dial.append(free.remove(at: randomIndex(free.count)))
            }
        }
        if now >= nextCheck ?? now {
            // Jitter, so that nodes that started together don't all check at once.
            let duration = Limits.overlayLostDuration.nanoseconds
            nextCheck =
                now + MonotonicTime.Duration(nanoseconds: duration / 2 + UInt64(randomIndex(Int(duration))))
            let free = lost.filter { !isExcluded($0, at: now) && !desired.contains($0) && !dial.contains($0) }
            if !free.isEmpty { dial.append(free[randomIndex(free.count)]) }
        }
        desired += dial
        return (dial, dropSurplusConnection(at: now))
    }

    /// If this node has too many connections, picks one to close. Only one is closed at a time, because other nodes close their
    /// surplus connections too.
    private mutating func dropSurplusConnection(at now: MonotonicTime) -> [Peer] {
        guard linked.count > links.upperBound, nextParting <= now else { return [] }
        let own = linked.filter { desired.contains($0) }
        guard !own.isEmpty else { return [] }
        let peer = own[randomIndex(own.count)]
        nextParting = now + Limits.overlayPartingDuration
        desired.removeAll { $0 == peer }
        return [peer]
    }

    private mutating func randomIndex(_ count: Int) -> Int {
        chance = chance &* 6_364_136_223_846_793_005 &+ 1_442_695_040_888_963_407
        return Int((chance >> 33) % UInt64(max(count, 1)))
    }
}
