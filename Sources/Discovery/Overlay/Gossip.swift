// How updates spread between the nodes of a large domain, each of which has a few neighbours.
//
// Theory of operation
//
//   updates ──▶ some neighbours at once       by these links they come first: they are a tree, nearly
//        └─▶ the others by a digest        a node that sees an update only there requests it
//
//   Each node wants two copies. A neighbour that sends a third is told `slower`, and sends digests from then on. A node that had
//   to request an update, or got only one copy, asks a neighbour that had it to push future ones. So the fast links carry the
//   updates, and the others only a few bytes; when a node fails, its neighbours switch to others.
//
//   Every half minute a node compares all that it holds with one neighbour (Inventory). That finds updates that both pushes and
//   digests missed.
//
//   A neighbour gets a fault for naming updates that it lacks, sending forged ones, or flooding this node with requests. After
//   several faults it is replaced; an honest neighbour cancels its faults with good answers.
//
//   Where a domain is small enough for all to be connected, every update is pushed to every node.
//
//   This type only orders the events. Its caller verifies, stores and sends the updates.
//
//   After Leitão, Pereira and Rodrigues: Epidemic Broadcast Trees (2007).

import Primitives

package struct Gossip: Sendable {
    /// A neighbour, by the number that the shell gave it.
    package typealias Link = UInt64

    package enum Effect: Equatable, Sendable {
        case push(UpdateID, to: Link)
        case say(OverlayMessage, to: Link)
        /// Send this neighbour the inventory's sums.
        case compare(with: Link)
        /// Take another neighbour in its place.
        case replace(Link, because: Fault)
    }

    package enum Fault: String, Sendable {
        case withholds = "it withholds updates that it has offered"
        case junk = "it sends forged updates"
        case floods = "it sends too much"
    }

    struct Peer: Sendable {
        let link: Link
        /// New updates are pushed to this neighbour at once.
        var isPushedTo: Bool
        var faults = 0
        /// The number of updates that the neighbour named but didn't have when asked.
        var lacks = 0
        /// The number of digests and requests from this neighbour in the current second.
        var words: UInt16 = 0
        var wordsSince: UInt32 = 0
    }

    struct GossipUpdate: Sendable {
        /// A bit for each neighbour, by index, that has the update or was told of it.
        var knownBy: UInt64
        var copies: UInt8
        let learned: MonotonicTime
    }

    /// An update that a neighbour has and this node lacks.
    struct Gap: Sendable {
        let id: UpdateID
        var holders: UInt64
        /// The neighbour that was asked last and hasn't answered.
        var asked: Int?
        var due: MonotonicTime
    }

    /// The neighbours by index; nil where one has left.
    var peers: [Peer?] = []
    // A ring buffer of the newest updates.
    var ids: [UpdateID] = []
    var updates: [GossipUpdate] = []
    var nextPlace = 0
    /// How many of the newest updates haven't been in a digest yet.
    var untold = 0
    var digestDue: MonotonicTime?
    var gaps: [Gap] = []
    var comparisonDue: MonotonicTime?
    var comparisons = 0
    var nextGraft = MonotonicTime(nanoseconds: 0)
    var nextReplacement = MonotonicTime(nanoseconds: 0)
    let capacity: Int
    /// New updates go to all neighbours at once, and only renewals follow the tree: for domains of some hundred nodes, which have
    /// few updates.
    private let hurries: Bool
    /// Whether some neighbours hear by digests alone.
    package private(set) var isSparing: Bool

    /// - Parameter capacity: how many updates are remembered.
    package init(
        capacity: Int = Limits.gossipUpdatesMaximum, isSparing: Bool = true, hurries: Bool = false
    ) {
        self.capacity = capacity
        self.isSparing = isSparing
        self.hurries = hurries
    }

    /// The domain has become large, or small.
    package mutating func spare(_ isSparing: Bool, at now: MonotonicTime) {
        guard isSparing != self.isSparing else { return }
        self.isSparing = isSparing
        // A neighbour for which digests are too slow will ask, and gets pushes from then on.
        for index in peers.indices {
            peers[index]?.isPushedTo = !isSparing || index < Limits.gossipPushesMaximum
        }
        let first = peers.lazy.compactMap { $0?.link }.first
        comparisonDue = isSparing ? first.map { now + comparisonDuration($0) } : nil
    }

    package var nextDeadline: MonotonicTime? {
        var next = MonotonicTime?.earlier(digestDue, comparisonDue)
        for gap in gaps { next = .earlier(next, gap.due) }
        return next
    }

    // MARK: Neighbours

    /// - Returns: false if there are too many neighbours; this one is then sent every update.
    package mutating func came(_ link: Link, at now: MonotonicTime, effects: inout [Effect]) -> Bool {
        guard position(of: link) == nil else { return true }
        let isPushedTo = !isSparing || pushes < Limits.gossipPushesMaximum
        let peer = Peer(link: link, isPushedTo: isPushedTo)
        if let free = peers.firstIndex(where: { $0 == nil }) {
            peers[free] = peer
        } else {
            guard peers.count < Limits.gossipLinksMaximum else { return false }
            peers.append(peer)
        }
        effects.append(.compare(with: link))
        if isSparing, comparisonDue == nil { comparisonDue = now + comparisonDuration(link) }
        return true
    }

    package mutating func left(_ link: Link) {
        guard let position = position(of: link) else { return }
        peers[position] = nil
        let others = ~(UInt64(1) << UInt64(position))
        for index in updates.indices { updates[index].knownBy &= others }
        for index in gaps.indices {
            gaps[index].holders &= others
            if gaps[index].asked == position { gaps[index].asked = nil }
        }
        if peers.allSatisfy({ $0 == nil }) {
            comparisonDue = nil
            gaps = []
        }
    }

    package func knows(_ link: Link) -> Bool { position(of: link) != nil }

    func position(of link: Link) -> Int? { peers.firstIndex { $0?.link == link } }

    var pushes: Int { peers.reduce(0) { $0 + ($1?.isPushedTo == true ? 1 : 0) } }

    /// Staggers the comparisons of links that came up at the same time.
    func comparisonDuration(_ link: Link) -> MonotonicTime.Duration {
        let half = Limits.gossipComparisonDuration.nanoseconds / 2
        return MonotonicTime.Duration(nanoseconds: half + (link &* 0x9E37_79B9_7F4A_7C15) % half * 2)
    }

    // MARK: Updates

    package func isKnown(_ id: UpdateID) -> Bool { ids.contains(id) }

    /// Records a new, verified update.
    ///
    /// - Parameters:
    ///   - sender: nil for this node's own.
    ///   - isRenewal: the update only renews known data, so its digest can wait.
    ///   - wants: whether a neighbour is interested at all.
    package mutating func learned(
        _ id: UpdateID, from sender: Link?, at now: MonotonicTime, isRenewal: Bool = false,
        effects: inout [Effect],
        wants: (Link) -> Bool = { _ in true }
    ) {
        guard !isKnown(id) else { return }
        var knownBy: UInt64 = 0
        let origin = sender.flatMap { position(of: $0) }
        if let gap = gaps.firstIndex(where: { $0.id == id }) {
            knownBy = gaps[gap].holders
            // Only a requested update cancels a fault.
            if let asked = gaps[gap].asked, asked == origin { peers[asked]?.pardon() }
            gaps.remove(at: gap)
        }
        if let origin {
            knownBy |= 1 << UInt64(origin)
            // A link that carries updates one way carries them the other way, too: so the tree has no dead ends.
            if isSparing, pushes < Limits.gossipPushesMaximum + Limits.gossipPushesReturned {
                peers[origin]?.isPushedTo = true
            }
        }
        let isHurried = hurries && !isRenewal
        var isLeft = false
        for index in peers.indices where knownBy >> UInt64(index) & 1 == 0 {
            guard let peer = peers[index] else { continue }
            if !wants(peer.link) {
                knownBy |= 1 << UInt64(index)
            } else if peer.isPushedTo || isHurried {
                knownBy |= 1 << UInt64(index)
                effects.append(.push(id, to: peer.link))
            } else {
                isLeft = true
            }
        }
        keep(id, GossipUpdate(knownBy: knownBy, copies: sender == nil ? .max : 1, learned: now))
        if isLeft || untold > 0 { untold = min(untold + 1, ids.count) }
        guard isLeft else { return }
        let due = now + (isRenewal ? Limits.gossipRenewalDigestDuration : Limits.gossipDigestDuration)
        digestDue = .earlier(digestDue, due)
    }

    /// Offers an update again, for neighbours that weren't interested before.
    package mutating func tellAgain(_ id: UpdateID, at now: MonotonicTime, effects: inout [Effect]) {
        if let index = ids.firstIndex(of: id) {
            // The slot stays blank until a later update reuses it.
            ids[index] = 0
            updates[index] = GossipUpdate(knownBy: .max, copies: .max, learned: now)
        }
        learned(id, from: nil, at: now, effects: &effects)
    }

    private mutating func keep(_ id: UpdateID, _ item: GossipUpdate) {
        if ids.count < capacity {
            ids.append(id)
            updates.append(item)
        } else {
            ids[nextPlace] = id
            updates[nextPlace] = item
        }
        nextPlace = (nextPlace + 1) % capacity
    }

    /// Handles an update that has arrived again from another neighbour, or is older than the known one.
    package mutating func repeated(_ id: UpdateID, from sender: Link, effects: inout [Effect]) {
        guard let position = position(of: sender) else { return }
        guard let index = ids.firstIndex(of: id) else {
            // The requested update is obsolete, so no other neighbour needs to be asked.
            guard let gap = gaps.firstIndex(where: { $0.id == id }) else { return }
            if gaps[gap].asked == position { peers[position]?.pardon() }
            let knownBy = gaps.remove(at: gap).holders
            return keep(
                id, GossipUpdate(knownBy: knownBy, copies: .max, learned: MonotonicTime(nanoseconds: 0)))
        }
        updates[index].knownBy |= 1 << UInt64(position)
        guard updates[index].copies < .max else { return }
        updates[index].copies += 1
        guard isSparing, updates[index].copies > Limits.gossipCopiesWanted else { return }
        peers[position]?.isPushedTo = false
        effects.append(.say(.slower, to: sender))
    }
}

extension Gossip.Peer {
    mutating func pardon() { faults = max(0, faults - 1) }
}
