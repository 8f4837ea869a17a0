// How updates spread between the nodes of a large domain, each of which has a few neighbours.
//
// Theory of operation
//
//   updates ──▶ some neighbours at once       by these links they come first: they are a tree, nearly
//        └─▶ the others by a digest        who hears of it there and nowhere else asks for it
//
//   Each node wants two copies. Who sends a third is told `slower`, and sends digests from then on. Who had to ask for
//   something, or got one copy alone, has the neighbour that had it send more at once. So the links that are fast carry
//   the updates, and those that are left carry a few bytes; where a node fails, its neighbours take others instead.
//
//   Every half minute a node compares all that it holds with one neighbour (Inventory). What both missed is found so.
//
//   A neighbour that names what it doesn't have, sends what isn't genuine or asks without end has faults, which are
//   counted. It is replaced at some; an honest one makes them good by its answers.
//
//   Where a domain is small enough for all to be connected, nothing is spared: each is told everything at once.
//
//   This is the order of events only. Who uses it verifies and keeps the updates, and sends them.
//
//   After Leitão, Pereira and Rodrigues: Epidemic Broadcast Trees (2007).

import Primitives

package struct Gossip: Sendable {
    /// A neighbour, by the number that the shell gave it.
    package typealias Link = UInt64

    package enum Effect: Equatable, Sendable {
        case push(UpdateID, to: Link)
        case say(OverlayMessage, to: Link)
        /// Tell it the sums of all that is held.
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
        /// It is sent what is new at once.
        var isPushedTo: Bool
        var faults = 0
        /// Of what it had named: things that it didn't have when it was asked.
        var lacks = 0
        /// Its digests and questions, of which there can't be many.
        var words: UInt16 = 0
        var wordsSince: UInt32 = 0
    }

    struct GossipUpdate: Sendable {
        /// Neighbours that have it, or were told of it, by their places.
        var knownBy: UInt64
        var copies: UInt8
        let learned: MonotonicTime
    }

    /// What a neighbour has, and this node hasn't.
    struct Gap: Sendable {
        let id: UpdateID
        var holders: UInt64
        /// Who was asked last, and hasn't answered.
        var asked: Int?
        var due: MonotonicTime
    }

    /// By place; nil where one has left.
    var peers: [Peer?] = []
    // The newest updates, around and around.
    var ids: [UpdateID] = []
    var updates: [GossipUpdate] = []
    var nextPlace = 0
    /// Of the newest so many no digest has gone out yet.
    var untold = 0
    var digestDue: MonotonicTime?
    var gaps: [Gap] = []
    var comparisonDue: MonotonicTime?
    var comparisons = 0
    var nextSpec = MonotonicTime(nanoseconds: 0)
    var nextReplacement = MonotonicTime(nanoseconds: 0)
    let capacity: Int
    /// What is new goes to all neighbours at once, and renewals alone along the tree: for domains of some hundred nodes,
    /// which have few updates.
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
        // Who hears too late by digests asks, and is sent more from then on.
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

    /// - Returns: false where there are too many: this one is told everything.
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

    /// Not all at once, whose links came all at once.
    func comparisonDuration(_ link: Link) -> MonotonicTime.Duration {
        let half = Limits.gossipComparisonDuration.nanoseconds / 2
        return MonotonicTime.Duration(nanoseconds: half + (link &* 0x9E37_79B9_7F4A_7C15) % half * 2)
    }

    // MARK: Updates

    package func isKnown(_ id: UpdateID) -> Bool { ids.contains(id) }

    /// Something was verified and is new here.
    ///
    /// - Parameters:
    ///   - sender: nil for this node's own.
    ///   - isRenewal: it only says again what is known, so that digests have time.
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
            // Only what it was asked for makes up for faults.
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

    /// Neighbours want it now that weren't interested before.
    package mutating func tellAgain(_ id: UpdateID, at now: MonotonicTime, effects: inout [Effect]) {
        if let index = ids.firstIndex(of: id) {
            // Its place is taken by what comes next; until then it is nothing.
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

    /// It has come again, from another side, or is older than what is known.
    package mutating func repeated(_ id: UpdateID, from sender: Link, effects: inout [Effect]) {
        guard let position = position(of: sender) else { return }
        guard let index = ids.firstIndex(of: id) else {
            // It was asked for, and is over: nobody needs to be asked again.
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
