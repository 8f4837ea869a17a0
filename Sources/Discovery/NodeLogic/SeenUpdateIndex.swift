// Tracks the ids of the gossip updates that this node has seen, and which neighbouring nodes can refer to updates by id.

import Identity
import Overlay
import Primitives

struct SeenUpdateIndex: Sendable {
    enum GossipUpdateSubject: Sendable {
        case announcement(InstanceID, TopicID)
        case end(InstanceID)
    }

    /// The state of the gossip protocol. In a large domain, this node sends some neighbours only the ids of updates instead of
    /// their contents.
    var gossip = Gossip(isSparing: false, hurries: true)
    /// The topics that at least one host subscribes to, as far as this node knows. In a large domain, every host stores the
    /// instance announcements that are published on these topics.
    var listened = TopicBloomFilter()
    /// For each gossip update seen so far: which instance's announcement or exit it reports. Superseded updates are included, so
    /// that they are recognized if they arrive again.
    private var subjects: [UpdateID: GossipUpdateSubject] = [:]
    /// In a large domain, the neighbours that haven't sent anything yet. Each has the deadline after which it is assumed not to
    /// support update ids.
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

    var isFull: Bool { subjects.count >= Limits.updateSubjectsMaximum }

    /// Records which instance's announcement or exit a gossip update reports.
    mutating func recordSeenUpdate(_ id: UpdateID, subject: GossipUpdateSubject) { subjects[id] = subject }

    mutating func forgetSeenUpdates() { subjects = [:] }

    var nextDeadline: MonotonicTime? { .earlier(gossip.nextDeadline, silent.values.min()) }
}

extension Limits {
    /// The maximum number of update ids in the index: twice the number of updates that a node can store.
    static let updateSubjectsMaximum = 2 * (nodeAnnouncementsMaximum + nodeInstancesMaximum)
    /// A hysteresis margin, in hosts. Above `hostsAllConnected` hosts, a node starts sending some neighbours only the ids of
    /// updates. The node stops doing so when the host count falls to `hostsAllConnected` minus this margin.
    static let hostsSparedLess = 4
    /// A neighbour's rate limit for requesting updates: the burst (as many updates as can exist), and the refill per second.
    static let updatesAskedBurst = nodeAnnouncementsMaximum + nodeInstancesMaximum
    static let updatesAskedPerSecond: UInt64 = 64
    /// The rate at which a neighbour may compare its stored updates with this node's: the burst size, and the refill per second.
    static let updatesComparedBurst = 8
    static let updatesComparedPerSecond: UInt64 = 1
}
