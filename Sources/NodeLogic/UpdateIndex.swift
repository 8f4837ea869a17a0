// The updates that a node has seen, by id, and which neighbours support ids.

import Identity
import Overlay
import Primitives

struct UpdateIndex: Sendable {
    enum Subject: Sendable {
        case announcement(InstanceID, TopicID)
        case end(InstanceID)
    }

    /// Sparing while the domain is large.
    var gossip = Gossip(isSparing: false, hurries: true)
    /// The topics that any host of the domain listens to, as far as this one knows: all hosts of a large domain hold that.
    var listened = HostTopics()
    /// Also what something newer has taken the place of, so that it is known when it comes again.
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
    /// A domain of more hosts than are all connected spares its links, and one of so many less no longer.
    static let hostsSparedLess = 4
    /// Things that a neighbour may ask for at once, all that there can be; and each second after those.
    static let updatesAskedBurst = nodeAnnouncementsMaximum + nodeInstancesMaximum
    static let updatesAskedPerSecond: UInt64 = 64
    /// Comparisons of all that is held that a neighbour may want at once, and each second after those.
    static let updatesComparedBurst = 8
    static let updatesComparedPerSecond: UInt64 = 1
}
