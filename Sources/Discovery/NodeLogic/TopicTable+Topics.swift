// Local topic subscriptions, and the messages that subscribers are sent.

import Identity
import SidecarProtocol

extension TopicTable {
    /// Subscribes a client to a topic, and immediately sends it the topic's stored tombstones and announcements. Later changes
    /// are sent as they arrive.
    mutating func subscribe(_ client: ClientConnectionID, to topic: TopicID, effects: inout [Effect]) {
        guard let state = clients[client] else { return }
        guard state.topics.contains(topic) || state.topics.count < capacity.subscriptions else {
            effects.append(
                .send(
                    client,
                    .refused("too many topic subscriptions (limit \(capacity.subscriptions))")))
            return
        }
        clients[client]?.topics.insert(topic)
        subscribers[topic, default: []].insert(client)
        for burial in store?.tombstones(on: topic) ?? [] {
            effects.append(.send(client, .tombstone(burial.bytes)))
        }
        for entry in store?.announcements(on: topic) ?? [] {
            guard registrations[entry.announcement.instance]?.owner != client else { continue }
            send(entry.announcement, entry.bytes, to: client, effects: &effects)
        }
    }

    mutating func unsubscribe(_ client: ClientConnectionID, from topic: TopicID) {
        guard clients[client]?.topics.remove(topic) != nil else { return }
        removeSubscriber(client, from: topic)
    }

    mutating func removeSubscriber(_ client: ClientConnectionID, from topic: TopicID) {
        subscribers[topic]?.remove(client)
        if subscribers[topic]?.isEmpty == true { subscribers[topic] = nil }
    }

    /// Sends an announcement's original bytes to `client`. The announcement's certificate chain is sent first, unless the client
    /// is known to have received it.
    private mutating func send(
        _ announcement: Announcement, _ bytes: [UInt8], to client: ClientConnectionID, effects: inout [Effect]
    ) {
        let hash = announcement.certificateHash
        if let chain = store?.certificateChain(leafHash: hash),
            clients[client]?.certificates.contains(hash) == false
        {
            // Clear the set of certificates sent to this client when it is full. A client that has discarded a certificate
            // requests it again.
            if clients[client]!.certificates.count >= capacity.certificates {
                clients[client]?.certificates.removeAll()
            }
            clients[client]?.certificates.insert(hash)
            effects.append(.send(client, chain.message))
        }
        effects.append(.send(client, .announcement(bytes)))
    }

    mutating func sendAnnouncementToSubscribers(
        _ announcement: Announcement, _ bytes: [UInt8], except sender: ClientConnectionID?,
        effects: inout [Effect]
    ) {
        for client in subscribers[announcement.topic] ?? [] where client != sender {
            send(announcement, bytes, to: client, effects: &effects)
        }
    }

    /// Sends an instance's exit notice (tombstone) to every client that subscribes to one of the instance's topics.
    func sendTombstoneToSubscribers(_ burial: AnnouncementStore.StoredTombstone, effects: inout [Effect]) {
        var told: Set<ClientConnectionID> = []
        for topic in burial.topics { told.formUnion(subscribers[topic] ?? []) }
        for client in told { effects.append(.send(client, .tombstone(burial.bytes))) }
    }
}
