// Spreads updates between the nodes of a large domain, each of which has a few neighbours.
//
// Theory of operation
//
//   updates ──▶ pushed to some neighbours       these are the fastest links, and roughly form a tree
//           └─▶ listed in digests to the rest   a node that sees an update only in a digest requests it
//
//   Each node aims to receive two copies of an update. A neighbour that sends a third is sent `slower`, and sends digests from
//   then on. A node that had to request an update, or got only one copy, asks a neighbour that had it to push future ones. So the
//   fast links carry the updates, and the others only a few bytes; when a node fails, its neighbours switch to others.
//
//   Nodes set `hurries`, so only renewals of known data use the tree. Other updates are pushed to all interested neighbours.
//
//   Every half minute a node compares all its stored updates with one neighbour (`GossipUpdateInventory`). That finds updates
//   that both pushes and digests missed.
//
//   A neighbour gets a fault for offering updates that it lacks, sending forged ones, or flooding this node with requests. After
//   several faults it is replaced; an honest neighbour cancels its faults with good answers.
//
//   If a domain is small enough to be fully connected, an update is pushed to each neighbour that is interested in it.
//
//   This type only decides what to send and when. Its caller verifies, stores and sends the updates.
//
//   After Leitão, Pereira and Rodrigues: Epidemic Broadcast Trees (2007).

import Primitives

package struct Gossip: Sendable {
    /// A connection to a neighbour, identified by a number that the I/O layer assigns.
    package typealias Link = UInt64

    package enum Effect: Equatable, Sendable {
        case push(UpdateID, to: Link)
        case say(GossipControlMessage, to: Link)
        /// Send this neighbour the checksums of this node's stored updates, so that the two nodes can compare them.
        case compare(with: Link)
        /// Replace this neighbour with another.
        case replace(Link, because: NeighbourMisbehaviour)
    }

    package enum NeighbourMisbehaviour: String, Sendable {
        case withholds = "it withholds updates that it has offered"
        case junk = "it sends forged updates"
        case floods = "it sends too much"
    }

    struct Peer: Sendable {
        let link: Link
        /// Whether new updates are pushed to this neighbour immediately, rather than listed in digests.
        var isPushedTo: Bool
        var faults = 0
        /// How many times the neighbour has offered an update and then failed to supply it. Restarts at zero when these failures
        /// are counted as a fault of the neighbour.
        var lacks = 0
        /// The number of control messages from this neighbour in the current second.
        var words: UInt16 = 0
        var wordsSince: UInt32 = 0
    }

    struct GossipUpdate: Sendable {
        /// The neighbours that have this update, were told about it, or aren't interested in it. The value is a bit mask with one
        /// bit per neighbour index.
        var knownBy: UInt64
        var copies: UInt8
        let learned: MonotonicTime
    }

    /// An update that a neighbour has and this node lacks.
    struct MissingUpdate: Sendable {
        let id: UpdateID
        var holders: UInt64
        /// The index of the neighbour to which the outstanding request was sent, if any.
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
    var gaps: [MissingUpdate] = []
    var comparisonDue: MonotonicTime?
    var comparisons = 0
    var nextGraft = MonotonicTime(nanoseconds: 0)
    var nextReplacement = MonotonicTime(nanoseconds: 0)
    let capacity: Int
    /// Whether new updates are sent to all neighbours immediately, instead of along the broadcast tree. This doesn't apply to
    /// updates that merely renew known data. Intended for domains of a few hundred nodes, which have few updates.
    private let hurries: Bool
    /// Whether gossip saves traffic by sending only digests to some neighbours.
    package private(set) var isSparing: Bool

    /// Creates the gossip state.
    ///
    /// - Parameter capacity: how many updates are remembered.
    package init(
        capacity: Int = Limits.gossipUpdatesMaximum, isSparing: Bool = true, hurries: Bool = false
    ) {
        self.capacity = capacity
        self.isSparing = isSparing
        self.hurries = hurries
    }

    /// Sets whether some neighbours get just lists of update IDs (digests) instead of the updates. Digests are enabled when the
    /// domain has become large, and disabled when it has become small.
    package mutating func setDigestsEnabled(_ isSparing: Bool, at now: MonotonicTime) {
        guard isSparing != self.isSparing else { return }
        self.isSparing = isSparing
        // If digests (lists of update IDs) are enabled, send whole updates to only the first few neighbours. The other neighbours
        // ask for whole updates if digests are too slow for them.
        for index in peers.indices {
            peers[index]?.isPushedTo = !isSparing || index < Limits.gossipPushesMaximum
        }
        let first = peers.lazy.compactMap { $0?.link }.first
        comparisonDue = isSparing ? first.map { now + firstInventoryComparisonDelay(for: $0) } : nil
    }

    package var nextDeadline: MonotonicTime? {
        var next = MonotonicTime?.earlier(digestDue, comparisonDue)
        for gap in gaps { next = .earlier(next, gap.due) }
        return next
    }

    // MARK: Neighbours

    /// Adds a neighbour. Returns false if there are too many; such a neighbour must be sent every update directly.
    package mutating func addNeighbour(_ link: Link, at now: MonotonicTime, effects: inout [Effect]) -> Bool {
        guard neighbourIndex(of: link) == nil else { return true }
        let isPushedTo = !isSparing || pushedNeighbourCount < Limits.gossipPushesMaximum
        let peer = Peer(link: link, isPushedTo: isPushedTo)
        if let free = peers.firstIndex(where: { $0 == nil }) {
            peers[free] = peer
        } else {
            guard peers.count < Limits.gossipLinksMaximum else { return false }
            peers.append(peer)
        }
        effects.append(.compare(with: link))
        if isSparing, comparisonDue == nil { comparisonDue = now + firstInventoryComparisonDelay(for: link) }
        return true
    }

    package mutating func removeNeighbour(_ link: Link) {
        guard let position = neighbourIndex(of: link) else { return }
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

    package func hasNeighbour(_ link: Link) -> Bool { neighbourIndex(of: link) != nil }

    func neighbourIndex(of link: Link) -> Int? { peers.firstIndex { $0?.link == link } }

    var pushedNeighbourCount: Int { peers.reduce(0) { $0 + ($1?.isPushedTo == true ? 1 : 0) } }

    /// Returns the delay before this node first compares its stored updates with the neighbour at `link`. The delay varies by
    /// connection, so that connections that were opened together don't compare at the same time.
    func firstInventoryComparisonDelay(for link: Link) -> MonotonicTime.Duration {
        let half = Limits.gossipComparisonDuration.nanoseconds / 2
        return MonotonicTime.Duration(nanoseconds: half + (link &* 0x9E37_79B9_7F4A_7C15) % half * 2)
    }

    // MARK: Updates

    package func isUpdateKnown(_ id: UpdateID) -> Bool { ids.contains(id) }

    /// Records a new, verified update, and pushes it or schedules a digest.
    ///
    /// - Parameters:
    ///   - sender: the neighbour that sent the update; nil if it originated at this node.
    ///   - isRenewal: whether the update only renews known data, so that its digest can wait.
    ///   - wants: returns whether a given neighbour is interested in the update.
    package mutating func recordNewUpdate(
        _ id: UpdateID, from sender: Link?, at now: MonotonicTime, isRenewal: Bool = false,
        effects: inout [Effect],
        wants: (Link) -> Bool = { _ in true }
    ) {
        guard !isUpdateKnown(id) else { return }
        var knownBy: UInt64 = 0
        let origin = sender.flatMap { neighbourIndex(of: $0) }
        if let gap = gaps.firstIndex(where: { $0.id == id }) {
            knownBy = gaps[gap].holders
            // If this node had asked the sender for the update, the sender has answered well. Cancel one of the faults counted
            // against it.
            if let asked = gaps[gap].asked, asked == origin { peers[asked]?.decrementFaultCount() }
            gaps.remove(at: gap)
        }
        if let origin {
            knownBy |= 1 << UInt64(origin)
            // Send future updates to this sender directly too. The broadcast tree's connections then carry updates in both
            // directions, so that the tree has no dead ends.
            if isSparing, pushedNeighbourCount < Limits.gossipPushesMaximum + Limits.gossipPushesReturned {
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
        addRecentUpdate(id, GossipUpdate(knownBy: knownBy, copies: sender == nil ? .max : 1, learned: now))
        if isLeft || untold > 0 { untold = min(untold + 1, ids.count) }
        guard isLeft else { return }
        let due = now + (isRenewal ? Limits.gossipRenewalDigestDuration : Limits.gossipDigestDuration)
        digestDue = .earlier(digestDue, due)
    }

    /// Spreads a known update as if it were new, so that it reaches neighbours that weren't interested in it before.
    package mutating func gossipUpdateAgain(_ id: UpdateID, at now: MonotonicTime, effects: inout [Effect]) {
        if let index = ids.firstIndex(of: id) {
            // Clear the update's ring buffer entry, so that the update counts as new. The entry stays blank until a later update
            // reuses it.
            ids[index] = 0
            updates[index] = GossipUpdate(knownBy: .max, copies: .max, learned: now)
        }
        recordNewUpdate(id, from: nil, at: now, effects: &effects)
    }

    private mutating func addRecentUpdate(_ id: UpdateID, _ item: GossipUpdate) {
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
    package mutating func handleDuplicate(_ id: UpdateID, from sender: Link, effects: inout [Effect]) {
        guard let position = neighbourIndex(of: sender) else { return }
        guard let index = ids.firstIndex(of: id) else {
            // If the update is on this node's list of missing updates, stop requesting it, because the update has turned out to
            // be obsolete.
            guard let gap = gaps.firstIndex(where: { $0.id == id }) else { return }
            if gaps[gap].asked == position { peers[position]?.decrementFaultCount() }
            let knownBy = gaps.remove(at: gap).holders
            return addRecentUpdate(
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
    mutating func decrementFaultCount() { faults = max(0, faults - 1) }
}
