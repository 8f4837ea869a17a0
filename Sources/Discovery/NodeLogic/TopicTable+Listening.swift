// Announcements go to the hosts that listen to their topics, and no further.
//
// Theory of operation
//
//   a host's announcement, with its topics ──▶ all hosts
//   a workload's announcement ──▶ neighbours that listen to its topic; all neighbours, where a host does that is none
//
//   So hosts in the middle pass on what those behind them want, as everybody knows what everybody wants, and a ring of
//   hosts keeps nobody's subscription alive. Hosts, tombstones and policies go to all.
//
//   A neighbour that never says what it listens to, as one of release 0.1.0, listens to everything, and so does this host
//   for its sake.
//
//   A host's new topics are announced at once, and answered with all that stands on these topics. What it no longer wants
//   is said minutes later: whoever comes again soon finds its callees here.

import Identity
import Primitives
import SidecarProtocol

/// The topics that the hosts of the domain listen to, and what they were told of it.
struct Listening: Sendable {
    /// The source of a host's latest announcement, and the topics on which it was sent everything.
    struct Heard: Sendable {
        /// Nil before the host's first announcement.
        var instance: InstanceID?
        var topics: HostTopics
    }

    var heard: [String: Heard] = [:]
    /// The topics that others believe that this host listens to; nil while it hasn't announced itself.
    var said: HostTopics?
    /// When to check whether those topics can be narrowed.
    var narrows: MonotonicTime?
    /// When neighbours that have come, and not said what they listen to, count as those who never will.
    var silenceEnds: MonotonicTime?

    var nextDeadline: MonotonicTime? { [narrows, silenceEnds].compactMap { $0 }.min() }
}

/// A snapshot of which hosts listen to which topics.
struct TopicListeners {
    var neighbours: [String: HostTopics] = [:]
    /// The topics of all hosts that aren't neighbours.
    var others = HostTopics()

    /// - Parameter host: nil where it isn't known.
    func want(_ topic: TopicID, at host: String?) -> Bool {
        guard let topics = host.flatMap({ neighbours[$0] }) else { return true }
        return others.contains(topic) || topics.contains(topic)
    }
}

extension TopicTable {
    func listeners(at now: MonotonicTime) -> TopicListeners {
        let linked = Set(neighbours.values.compactMap(\.host))
        var listeners = TopicListeners()
        for entry in store?.hostAnnouncements ?? [] where now < entry.expires {
            let identity = entry.announcement.identity
            guard case .host(let name) = identity.subject, identity != ownHost else { continue }
            let topics = HostTopics(of: entry.announcement)
            if linked.contains(name) {
                // A restarted node may still have the announcement of its last run.
                listeners.neighbours[name] = listeners.neighbours[name]?.union(topics) ?? topics
            } else {
                listeners.others = listeners.others.union(topics)
            }
        }
        return listeners
    }

    /// The topics that are held by all hosts of a large domain.
    func listenedByAll(at now: MonotonicTime) -> HostTopics {
        (store?.hostAnnouncements ?? []).reduce(listening.said ?? HostTopics()) { topics, entry in
            now < entry.expires ? topics.union(HostTopics(of: entry.announcement)) : topics
        }
    }

    // MARK: What others listen to

    /// A neighbour that hasn't said what it listens to is sent everything when it comes.
    mutating func noteSilence(of host: String?, _ listeners: TopicListeners, at now: MonotonicTime) {
        guard let host, listeners.neighbours[host] == nil else { return }
        listening.heard[host] = Listening.Heard(instance: nil, topics: .everything)
        listening.silenceEnds = listening.silenceEnds ?? now + Limits.hostSilenceTimeout
    }

    /// A host has stated its topics: it is sent the announcements on those that are new to it.
    mutating func listens(_ name: String, _ host: Announcement, at now: Now, effects: inout [Effect]) {
        let topics = HostTopics(of: host)
        spreadAgain(topics, at: now, effects: &effects)
        let last = listening.heard[name]
        let known = last?.instance == nil || last?.instance == host.instance ? last?.topics : nil
        if listening.heard.count >= Limits.registeredHostsMaximum { listening.heard = [:] }
        listening.heard[name] = Listening.Heard(instance: host.instance, topics: topics)
        guard known?.isSuperset(of: topics) != true else { return }
        let own = neighbours.filter { $0.value.host == name }.keys
        // The other neighbours got these with everything that all hosts hold.
        let ways = (own.isEmpty ? Array(neighbours.keys) : Array(own)).filter {
            !updates.isSparing || isToldAll($0)
        }.sorted { $0.number < $1.number }
        for entry in store?.allEntries ?? [] where now.monotonic < entry.expires {
            let topic = entry.announcement.topic
            guard topics.contains(topic), known?.contains(topic) != true, topic != store?.hostsTopic else {
                continue
            }
            for way in ways { tell(way, entry, at: now, effects: &effects) }
        }
    }

    // MARK: What this host listens to

    private func wanted(at now: MonotonicTime) -> HostTopics {
        guard !isGuest else { return HostTopics(subscribers.keys) }
        let known = listeners(at: now).neighbours
        let speaksForOthers = neighbours.values.contains { neighbour in
            neighbour.came + Limits.hostSilenceTimeout <= now && neighbour.host.flatMap { known[$0] } == nil
        }
        return speaksForOthers ? .everything : HostTopics(subscribers.keys).union(guests.topics)
    }

    /// Subscribers, or neighbours, have changed: new topics are announced at once, and dropped ones later.
    mutating func reviewTopics(at now: MonotonicTime, effects: inout [Effect]) {
        guard let said = listening.said else { return }
        let wanted = wanted(at: now)
        if !said.isSuperset(of: wanted) { effects.append(.listen(said.union(wanted))) }
        if said != wanted, listening.narrows == nil { listening.narrows = now + Limits.hostTopicsKept }
    }

    mutating func listeningDeadline(at now: MonotonicTime, effects: inout [Effect]) {
        if let end = listening.silenceEnds, end <= now {
            // The deadline for neighbours that have connected since.
            let next = neighbours.values.map { $0.came + Limits.hostSilenceTimeout }.filter { now < $0 }.min()
            listening.silenceEnds = next
            reviewTopics(at: now, effects: &effects)
        }
        if let due = listening.narrows, due <= now {
            listening.narrows = nil
            let wanted = wanted(at: now)
            if let said = listening.said, said != wanted { effects.append(.listen(wanted)) }
        }
    }
}

extension Limits {
    /// The time that a neighbour has to say what it listens to, before this host listens to everything for it.
    static let hostSilenceTimeout = MonotonicTime.Duration.seconds(1)
    /// How long this host keeps receiving a topic that nobody here listens to any more.
    static let hostTopicsKept = MonotonicTime.Duration.seconds(600)
}
