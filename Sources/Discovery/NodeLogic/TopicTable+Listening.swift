// Topic subscriptions between hosts: in a small domain, announcements are forwarded only towards the hosts that listen to their
// topics. For large domains, see TopicTable+Updates.
//
// Theory of operation
//
//   a host's announcement, with its topics ──▶ all hosts
//   a workload's announcement ──▶ neighbours that listen to its topic; all neighbours if a non-neighbour listens to it
//
//   Every host knows every other host's topics, so intermediate hosts forward what the hosts behind them need, and a cycle of
//   hosts can't keep a stale subscription alive. Host announcements, tombstones and policies go to all hosts.
//
//   A neighbour that never declares its topics, such as one of release 0.1.0, is assumed to listen to everything, and this host
//   then listens to everything on its behalf.
//
//   A host announces new topics immediately, and receives all current announcements on them in reply. It normally withdraws
//   unused topics minutes later, so that a workload that restarts soon finds its callees already known.

import Identity
import Primitives
import SidecarProtocol

/// The topics that the domain's hosts listen to, and the topics that this host has announced to them.
struct TopicSubscriptions: Sendable {
    /// The topics that another host has subscribed to. `instance` identifies the other host's node process. The stored
    /// announcements on `topics` have already been sent to the other host.
    struct HostSubscriptions: Sendable {
        /// The ID of the other host's node process, from that host's latest announcement. Nil until the host has announced itself.
        var instance: InstanceID?
        var topics: TopicBloomFilter
    }

    var heard: [String: HostSubscriptions] = [:]
    /// The subscribed topics that this host has announced; nil before this host's first announcement.
    var said: TopicBloomFilter?
    /// The time at which to check whether unused topics can be removed from this host's announcement.
    var narrows: MonotonicTime?
    /// The deadline for new neighbours to declare their topics. After it, they are treated as hosts that never declare any.
    var silenceEnds: MonotonicTime?

    var nextDeadline: MonotonicTime? { [narrows, silenceEnds].compactMap { $0 }.min() }
}

/// A snapshot of which hosts listen to which topics.
struct TopicSubscriberSnapshot {
    var neighbours: [String: TopicBloomFilter] = [:]
    /// The topics of all hosts that aren't neighbours.
    var others = TopicBloomFilter()

    /// Returns whether announcements on `topic` should be sent to the neighbour `host`.
    ///
    /// - Parameter host: the neighbour's name; nil if unknown.
    func shouldForwardAnnouncements(on topic: TopicID, toHost host: String?) -> Bool {
        guard let topics = host.flatMap({ neighbours[$0] }) else { return true }
        return others.contains(topic) || topics.contains(topic)
    }
}

extension TopicTable {
    func topicSubscriberSnapshot(at now: MonotonicTime) -> TopicSubscriberSnapshot {
        let linked = Set(neighbours.values.compactMap(\.host))
        var listeners = TopicSubscriberSnapshot()
        for entry in store?.hostAnnouncements ?? [] where now < entry.expires {
            let identity = entry.announcement.identity
            guard case .host(let name) = identity.subject, identity != ownHost else { continue }
            let topics = TopicBloomFilter(of: entry.announcement)
            if linked.contains(name) {
                // A neighbour may have several announcements, because one from before its node restarted may still be stored.
                // Merge their topics.
                listeners.neighbours[name] = listeners.neighbours[name]?.union(topics) ?? topics
            } else {
                listeners.others = listeners.others.union(topics)
            }
        }
        return listeners
    }

    /// Returns the union of all hosts' topics. In a large domain, every host stores the announcements on these topics.
    func topicsSubscribedByAnyHost(at now: MonotonicTime) -> TopicBloomFilter {
        (store?.hostAnnouncements ?? []).reduce(listening.said ?? TopicBloomFilter()) { topics, entry in
            now < entry.expires ? topics.union(TopicBloomFilter(of: entry.announcement)) : topics
        }
    }

    // MARK: Other hosts' topics

    /// If a new neighbour hasn't declared its topics, records it as listening to all topics, and sets a deadline for the declaration.
    mutating func assumeAllTopicsIfUndeclared(
        by host: String?, _ listeners: TopicSubscriberSnapshot, at now: MonotonicTime
    ) {
        guard let host, listeners.neighbours[host] == nil else { return }
        listening.heard[host] = TopicSubscriptions.HostSubscriptions(instance: nil, topics: .everything)
        listening.silenceEnds = listening.silenceEnds ?? now + Limits.hostSilenceTimeout
    }

    /// Records the topics that a host has declared, and sends it the announcements on its newly added topics.
    mutating func handleHostSubscriptions(
        ofHost name: String, in host: Announcement, at now: Now, effects: inout [Effect]
    ) {
        let topics = TopicBloomFilter(of: host)
        gossipNewlySubscribedTopics(topics, at: now, effects: &effects)
        let last = listening.heard[name]
        let known = last?.instance == nil || last?.instance == host.instance ? last?.topics : nil
        if listening.heard.count >= Limits.registeredHostsMaximum { listening.heard = [:] }
        listening.heard[name] = TopicSubscriptions.HostSubscriptions(instance: host.instance, topics: topics)
        guard known?.isSuperset(of: topics) != true else { return }
        let own = neighbours.filter { $0.value.host == name }.keys
        // In a large domain, skip neighbours that take part in gossip by update id, in which only the ids of updates may be sent.
        // Such a neighbour already stores the announcements on all topics that any host subscribes to.
        let ways = (own.isEmpty ? Array(neighbours.keys) : Array(own)).filter {
            !updates.usesDigests || lacksUpdateIDSupport($0)
        }.sorted { $0.number < $1.number }
        for entry in store?.allEntries ?? [] where now.monotonic < entry.expires {
            let topic = entry.announcement.topic
            guard topics.contains(topic), known?.contains(topic) != true, topic != store?.hostsTopic else {
                continue
            }
            for way in ways { sendToNeighbour(way, entry, at: now, effects: &effects) }
        }
    }

    // MARK: This host's topics

    private func topicsThisHostMustReceive(at now: MonotonicTime) -> TopicBloomFilter {
        guard !isGuest else { return TopicBloomFilter(subscribers.keys) }
        let known = topicSubscriberSnapshot(at: now).neighbours
        let speaksForOthers = neighbours.values.contains { neighbour in
            neighbour.came + Limits.hostSilenceTimeout <= now && neighbour.host.flatMap { known[$0] } == nil
        }
        return speaksForOthers
            ? .everything
            : TopicBloomFilter(subscribers.keys).union(guests.topics).union(linked.foreignTopics)
    }

    /// Updates this host's topics after subscribers or neighbours have changed. New topics are announced immediately, and unused
    /// ones are withdrawn later.
    mutating func updateAnnouncedSubscriptions(at now: MonotonicTime, effects: inout [Effect]) {
        guard let said = listening.said else { return }
        let wanted = topicsThisHostMustReceive(at: now)
        if !said.isSuperset(of: wanted) { effects.append(.listen(said.union(wanted))) }
        if said != wanted, listening.narrows == nil { listening.narrows = now + Limits.hostTopicsKept }
    }

    mutating func handleTopicDeadlines(at now: MonotonicTime, effects: inout [Effect]) {
        if let end = listening.silenceEnds, end <= now {
            // Schedule the next deadline, for neighbours that connected later and still have time to declare their topics.
            let next = neighbours.values.map { $0.came + Limits.hostSilenceTimeout }.filter { now < $0 }.min()
            listening.silenceEnds = next
            updateAnnouncedSubscriptions(at: now, effects: &effects)
        }
        if let due = listening.narrows, due <= now {
            listening.narrows = nil
            let wanted = topicsThisHostMustReceive(at: now)
            if let said = listening.said, said != wanted { effects.append(.listen(wanted)) }
        }
    }
}

extension Limits {
    /// How long a neighbour has to declare its topics, before this host listens to all topics on its behalf.
    static let hostSilenceTimeout = MonotonicTime.Duration.seconds(1)
    /// The longest time for which this host keeps receiving a topic that nobody here listens to any more.
    static let hostTopicsKept = MonotonicTime.Duration.seconds(600)
}
