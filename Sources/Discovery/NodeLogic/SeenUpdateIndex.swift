// The updates that a node has seen, by id, and which neighbours support ids.

import Identity
import Overlay
import Primitives

struct SeenUpdateIndex: Sendable {
    enum GossipUpdateSubject: Sendable {
        case announcement(InstanceID, TopicID)
        case end(InstanceID)
    }

    /// The gossip state. While the domain is large, the node sends some neighbours only the ids of updates.
    var gossip = Gossip(isSparing: false, hurries: true)
    /// All topics that any host subscribes to, as far as this node knows. In a large domain, every host stores the announcements
    /// on these topics.
    var listened = TopicBloomFilter()
    /// The subject of each seen update. Superseded updates are included, so that they are recognized if they arrive again.
    private var subjects: [UpdateID: GossipUpdateSubject] = [:]
    /// The neighbours that haven't sent anything yet, each with the deadline after which it is assumed not to support update ids.
    var silent: [TopicTable.NeighbourConnectionID: MonotonicTime] = [:]

    /// Whether gossip saves traffic by sending only update ids to some neighbours.
    var usesDigests: Bool { gossip.isSparing }

    func supportsUpdateIDs(_ neighbour: TopicTable.NeighbourConnectionID) -> Bool {
        gossip.hasNeighbour(neighbour.number)
    }

    mutating func removeGossipNeighbour(_ neighbour: TopicTable.NeighbourConnectionID) {
        silent[neighbour] = nil
        gossip.removeNeighbour(neighbour.number)
    }

    func subject(ofUpdate id: UpdateID) -> GossipUpdateSubject? { subjects[id] }

    /// Records what a seen update is about (its subject).
    ///
    /// - Parameter held: returns the updates that the node currently stores. A full index is rebuilt from just these updates.
    mutating func recordSeenUpdate(
        _ id: UpdateID, subject: GossipUpdateSubject,
        storedUpdates held: () -> [(UpdateID, GossipUpdateSubject)]
    ) {
        if subjects.count >= Limits.updateSubjectsMaximum {
            subjects = Dictionary(held(), uniquingKeysWith: { first, _ in first })
        }
        subjects[id] = subject
    }

    mutating func forgetSeenUpdates() { subjects = [:] }

    var nextDeadline: MonotonicTime? { .earlier(gossip.nextDeadline, silent.values.min()) }
}

extension Limits {
    /// The maximum number of update ids in the index: twice the number of updates that a node can store.
    static let updateSubjectsMaximum = 2 * (nodeAnnouncementsMaximum + nodeInstancesMaximum)
    /// The hysteresis margin, in hosts. Gossip by update ids begins when the host count exceeds `hostsAllConnected`, and ends
    /// when the count falls to `hostsAllConnected` minus this margin.
    static let hostsSparedLess = 4
    /// A neighbour's rate limit for requesting updates: the burst (as many updates as can exist), and the refill per second.
    static let updatesAskedBurst = nodeAnnouncementsMaximum + nodeInstancesMaximum
    static let updatesAskedPerSecond: UInt64 = 64
    /// A neighbour's rate limit for inventory comparisons: the burst, and the refill per second.
    static let updatesComparedBurst = 8
    static let updatesComparedPerSecond: UInt64 = 1
}
