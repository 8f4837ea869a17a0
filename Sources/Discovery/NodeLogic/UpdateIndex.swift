// The updates that a node has seen, by id, and which neighbours support ids.

import Identity
import Overlay
import Primitives

struct UpdateIndex: Sendable {
    enum Subject: Sendable {
        case announcement(InstanceID, TopicID)
        case end(InstanceID)
    }

    /// Sends only ids on some links while the domain is large.
    var gossip = Gossip(isSparing: false, hurries: true)
    /// The topics that any host of the domain listens to, as far as this one knows: all hosts of a large domain hold that.
    var listened = HostTopics()
    /// Includes superseded updates, so that they are recognized when they come again.
    private var subjects: [UpdateID: Subject] = [:]
    /// Neighbours that haven't said anything yet, and when they count as those who know no ids.
    var silent: [TopicTable.Neighbour: MonotonicTime] = [:]

    /// Whether some neighbours hear by ids alone.
    var isSparing: Bool { gossip.isSparing }

    func knowsIDs(_ neighbour: TopicTable.Neighbour) -> Bool { gossip.knows(neighbour.number) }

    mutating func left(_ neighbour: TopicTable.Neighbour) {
        silent[neighbour] = nil
        gossip.left(neighbour.number)
    }

    func subject(_ id: UpdateID) -> Subject? { subjects[id] }

    /// - Parameter held: all that stands now; the rest is forgotten once there is too much.
    mutating func note(_ id: UpdateID, _ subject: Subject, held: () -> [(UpdateID, Subject)]) {
        if subjects.count >= Limits.updateSubjectsMaximum {
            subjects = Dictionary(held(), uniquingKeysWith: { first, _ in first })
        }
        subjects[id] = subject
    }

    mutating func forgetSubjects() { subjects = [:] }

    var nextDeadline: MonotonicTime? { .earlier(gossip.nextDeadline, silent.values.min()) }
}

extension Limits {
    /// Ids that a node knows the subjects of: twice what it can hold.
    static let updateSubjectsMaximum = 2 * (nodeAnnouncementsMaximum + nodeInstancesMaximum)
    /// Hysteresis: gossip by ids begins above `hostsAllConnected` hosts, and ends this many below it.
    static let hostsSparedLess = 4
    /// Updates that a neighbour may request at once (as many as can exist), and each second after those.
    static let updatesAskedBurst = nodeAnnouncementsMaximum + nodeInstancesMaximum
    static let updatesAskedPerSecond: UInt64 = 64
    /// Comparisons of all that is held that a neighbour may want at once, and each second after those.
    static let updatesComparedBurst = 8
    static let updatesComparedPerSecond: UInt64 = 1
}
