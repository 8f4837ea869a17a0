// Finds instances across a link.
//
//   sidecar ──subscribe──▶ its node ──subscribe──▶ two nodes of the other pool, which listen to the topic on its behalf
//   sidecar ◀──instance─── its node ◀──instance─── those nodes, for each instance whose `accepts` names another pool

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension TopicTable {
    /// The live instances that this node knows of each service of a linked pool.
    package func foreignInstances(over link: PoolLinkID, at now: MonotonicTime) -> [WorkloadName: Set<
        InstanceID
    >] {
        linked.pools[link]?.instances.announced(at: now) ?? [:]
    }

    // MARK: This host's sidecars

    mutating func handlePoolMessage(
        _ message: PoolMessage, from client: ClientConnectionID, at now: Now, effects: inout [Effect]
    ) {
        let link: PoolLinkID = message.link
        guard linked.followers[link] != nil || linked.followers.count < 2 * Limits.policyLinksMaximum else {
            return
        }
        var replies: [PoolMessage.Body] = []
        switch message.body {
        case .follow:
            if linked.followers[link]?[client] == nil { linked.followers[link, default: [:]][client] = [] }
            guard let pool = linked.pools[link] else { return }
            replies = PoolMessage.offers(of: pool.record.trust.documents) + [.detours(pool.detours)]
        case .request(let ids):
            replies =
                record(of: link)?.trust.documents.first { $0.id == ids.first }?.document.parts ?? [.missing]
        case .subscribe(let name):
            guard
                linked.followers[link]?[client]?.count ?? 0 < Limits.foreignNamesMaximum
                    || linked.followers[link]?[client]?.contains(name) == true
            else { return }
            changeSubscriptions(over: link, at: now, effects: &effects) {
                $0[client, default: []].insert(name)
            }
            replies = (linked.pools[link]?.instances.documents(of: name, at: now.monotonic) ?? []).flatMap(
                \.parts)
        case .unsubscribe(let name):
            changeSubscriptions(over: link, at: now, effects: &effects) { $0[client]?.remove(name) }
        case .offer, .part, .missing, .holds, .contact, .detours, .unknown: break
        }
        effects += replies.map { .send(client, .pool(PoolMessage(link, $0))) }
    }

    mutating func removeFollower(_ client: ClientConnectionID, at now: Now, effects: inout [Effect]) {
        for link in linked.followers.keys.sorted() where linked.followers[link]?[client] != nil {
            changeSubscriptions(over: link, at: now, effects: &effects) { $0[client] = nil }
        }
    }

    /// Changes the sidecars' subscriptions over a link, and tells the other pool which services this host now wants.
    private mutating func changeSubscriptions(
        over link: PoolLinkID, at now: Now, effects: inout [Effect],
        _ change: (inout [ClientConnectionID: Set<WorkloadName>]) -> Void
    ) {
        let before: Set<WorkloadName> = linked.wantedServices(of: link)
        change(&linked.followers[link, default: [:]])
        if linked.followers[link]?.isEmpty == true { linked.followers[link] = nil }
        let after: Set<WorkloadName> = linked.wantedServices(of: link)
        guard before != after else { return }
        let (added, removed): ([WorkloadName], [WorkloadName]) = (
            after.subtracting(before).sorted(), before.subtracting(after).sorted()
        )
        for name in removed { linked.pools[link]?.instances.remove(name) }
        for id in linked.connections(of: link, where: \.isUsableForCalls) {
            send(removed.map { .unsubscribe($0) } + added.map { .subscribe($0) }, on: id, effects: &effects)
        }
        maintainConnections(of: link, at: now, effects: &effects)
    }

    func sendSubscriptions(on id: PoolConnectionID, effects: inout [Effect]) {
        guard let connection = linked.connections[id], connection.isUsableForCalls else { return }
        let names: [WorkloadName] = linked.wantedServices(of: connection.link).sorted()
        send(names.prefix(Limits.poolSubscriptionsMaximum).map { .subscribe($0) }, on: id, effects: &effects)
    }

    func offerTrustToSidecars(of link: PoolLinkID, effects: inout [Effect]) {
        tellSidecars(
            PoolMessage.offers(of: record(of: link)?.trust.documents ?? []), following: link,
            effects: &effects)
    }

    /// Gives the sidecars the endpoints of the connected hosts, if they have changed.
    mutating func updateDetours(of link: PoolLinkID, effects: inout [Effect]) {
        let detours: [Endpoint] = linked.connections(of: link, where: \.isUsableForCalls).compactMap {
            linked.connections[$0]?.endpoint
        }
        guard linked.pools[link]?.detours != detours else { return }
        linked.pools[link]?.detours = detours
        tellSidecars([.detours(detours)], following: link, effects: &effects)
    }

    private func tellSidecars(
        _ bodies: [PoolMessage.Body], following link: PoolLinkID, subscribedTo name: WorkloadName? = nil,
        effects: inout [Effect]
    ) {
        for client in linked.clients(following: link, subscribedTo: name) {
            effects += bodies.map { .send(client, .pool(PoolMessage(link, $0))) }
        }
    }

    /// Verifies an announcement or a tombstone from the other pool, and passes it to the subscribed sidecars if it is new.
    mutating func learnOfInstance(
        _ document: PoolDocument, in link: PoolLinkID, at now: Now, effects: inout [Effect]
    ) throws(PoolRefusal) {
        guard let trust = record(of: link)?.trust else { return }
        guard let sent = try? CertifiedMessage(canonical: document.bytes) else {
            throw PoolRefusal("a malformed announcement")
        }
        let (name, instance, version, life):
            (WorkloadName, InstanceID, (UInt64, UInt64), MonotonicTime.Duration)
        if document.kind == .instance {
            let (announcement, verified, service) = try trust.verifyInstance(sent, at: now.wall)
            let left: MonotonicTime.Duration = announcement.remainingLifetime(
                under: verified.certificate, at: now.wall, age: sent.age)
            (name, instance, version, life) = (
                service, announcement.instance, (announcement.incarnation, announcement.sequence), left
            )
        } else {
            let (tombstone, service) = try trust.verifyTombstone(sent, at: now.wall)
            (name, instance, version, life) = (
                service, tombstone.instance, (tombstone.incarnation, tombstone.sequence),
                Limits.announcementLife
            )
        }
        guard linked.wantedServices(of: link).contains(name),
            linked.pools[link]?.instances.store(
                document.kind, sent, of: instance, in: name, version: version, life: life, at: now.monotonic)
                == true
        else { return }
        tellSidecars(document.parts, following: link, subscribedTo: name, effects: &effects)
    }

    // MARK: Other pools' subscriptions

    mutating func addSubscription(
        to name: WorkloadName, on id: PoolConnectionID, at now: Now, effects: inout [Effect]
    ) {
        guard name.mayCrossPools, let connection = linked.connections[id],
            connection.subscriptions.count < Limits.poolSubscriptionsMaximum
                || connection.subscriptions.contains(name)
        else { return }
        linked.connections[id]?.subscriptions.insert(name)
        if connection.isVerified { serveSubscription(to: name, on: id, at: now, effects: &effects) }
    }

    /// Listens to a service's topic for a verified peer, and sends the instances that are already known.
    mutating func serveSubscription(
        to name: WorkloadName, on id: PoolConnectionID, at now: Now, effects: inout [Effect]
    ) {
        guard let topic = store?.serviceTopic(of: name) else { return }
        let count: Int = effects.count
        linked.foreignSubscribers[topic, default: []].insert(id)
        for burial in store?.tombstones(on: topic) ?? [] where burial.wasOfferedToPools {
            send(document(for: burial).parts, on: id, effects: &effects)
        }
        for entry in store?.announcements(on: topic) ?? [] where now.monotonic < entry.expires {
            send(document(for: entry, at: now)?.parts ?? [], on: id, effects: &effects)
        }
        spend(effects.count - count, on: id, at: now)
        guard !linked.foreignTopics.contains(topic) else { return }
        linked.foreignTopics = linked.foreignTopics.union(TopicBloomFilter([topic]))
        linked.hasUnannouncedTopics = true
        announceForeignTopicsIfDue(at: now.monotonic, effects: &effects)
    }

    /// Announces new foreign subscriptions together, because every announcement of this host goes to all hosts of this pool.
    mutating func announceForeignTopicsIfDue(at now: MonotonicTime, effects: inout [Effect]) {
        guard linked.hasUnannouncedTopics else { return }
        guard linked.nextTopicAnnouncement <= now else {
            return linked.wake(at: linked.nextTopicAnnouncement)
        }
        linked.hasUnannouncedTopics = false
        linked.nextTopicAnnouncement = now + Limits.poolTopicAnnouncementInterval
        updateAnnouncedSubscriptions(at: now, effects: &effects)
    }

    mutating func forgetUnusedForeignTopics(at now: MonotonicTime, effects: inout [Effect]) {
        let used = TopicBloomFilter(linked.foreignSubscribers.keys)
        guard used != linked.foreignTopics else { return }
        linked.foreignTopics = used
        updateAnnouncedSubscriptions(at: now, effects: &effects)
    }

    mutating func endSubscription(to name: WorkloadName, on id: PoolConnectionID) {
        linked.connections[id]?.subscriptions.remove(name)
        guard let topic = store?.serviceTopic(of: name), linked.foreignSubscribers[topic]?.remove(id) != nil,
            linked.foreignSubscribers[topic]?.isEmpty == true
        else { return }
        linked.foreignSubscribers[topic] = nil
    }

    func notifyPools(of entry: AnnouncementStore.Entry, at now: Now, effects: inout [Effect]) {
        guard let subscribers = linked.foreignSubscribers[entry.announcement.topic],
            let parts = document(for: entry, at: now)?.parts
        else { return }
        for id in subscribers.sorted() { send(parts, on: id, effects: &effects) }
    }

    func notifyPools(of burial: AnnouncementStore.StoredTombstone, effects: inout [Effect]) {
        guard !linked.foreignSubscribers.isEmpty, burial.wasOfferedToPools else { return }
        let subscribers = Set(burial.topics.flatMap { linked.foreignSubscribers[$0] ?? [] })
        for id in subscribers.sorted() { send(document(for: burial).parts, on: id, effects: &effects) }
    }

    /// Returns nil for an instance that isn't offered to other pools.
    private func document(for entry: AnnouncementStore.Entry, at now: Now) -> PoolDocument? {
        guard entry.announcement.isOfferedToPools,
            let chain = store?.certificateChain(leafHash: entry.announcement.certificateHash),
            !chain.issuer.isGuest
        else { return nil }
        let sent = CertifiedMessage(
            leaf: chain.leaf.encoded, issuer: chain.issuer.encoded, message: entry.bytes,
            age: entry.age(at: now.monotonic))
        return PoolDocument(.instance, sent.encoded())
    }

    private func document(for burial: AnnouncementStore.StoredTombstone) -> PoolDocument {
        PoolDocument(
            .tombstone,
            CertifiedMessage(leaf: burial.leaf, issuer: burial.issuer, message: burial.bytes).encoded())
    }
}
