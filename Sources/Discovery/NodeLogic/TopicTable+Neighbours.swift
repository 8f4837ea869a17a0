// Gossip with neighbours (the connected nodes of other hosts): what they are sent, and how their messages are handled.
//
// Theory of operation
//
//   A new neighbour is sent the known hosts, every tombstone, and the local and remote announcements on the topics that it
//   listens to (TopicTable+Listening); after that, each change. In large domains it is sent only what it lacks
//   (TopicTable+Updates). A neighbour's messages are verified like local ones, stored, delivered to local subscribers and relayed
//   to the other neighbours. Duplicate and outdated messages aren't relayed, so an announcement doesn't keep circling in a cycle
//   of nodes.
//
//   An announcement's time to live starts at its origin, and doesn't restart at each host: its current age is sent along with its
//   signed bytes. A node that understates the age gains no more than it could by delaying the bytes, and the expiry of the
//   announcement's certificate limits that gain.

import Identity
import Primitives
import SidecarProtocol

extension TopicTable {
    mutating func handleNeighbourConnect(
        _ neighbour: NeighbourConnectionID, _ host: String?, at now: Now, effects: inout [Effect]
    ) {
        neighbours[neighbour] = NeighbourState(host: host, came: now.monotonic)
        sentChains[neighbour] = []
        // If this node runs in a container that joined without being a host (a guest), send its state later, once the host accepts it.
        guard !isGuest else { return }
        let isToldAll = sendChecksumsOrRequireFullSync(
            to: neighbour, hostName: host, at: now, effects: &effects)
        sendInitialPolicyMessages(neighbour, effects: &effects)
        sendOwnGuests(to: neighbour, effects: &effects)
        offerRecords(to: neighbour, effects: &effects)
        assumeAllTopicsIfUndeclared(by: host, topicSubscriberSnapshot(at: now.monotonic), at: now.monotonic)
        if isToldAll { return sendFullState(to: neighbour, at: now, effects: &effects) }
        // Send this host's own announcement, which tells the neighbouring node which discovery topics this host listens to.
        for entry in store?.hostAnnouncements ?? [] where entry.announcement.identity == ownHost {
            sendToNeighbour(neighbour, entry, at: now, effects: &effects)
        }
    }

    mutating func sendFullState(to neighbour: NeighbourConnectionID, at now: Now, effects: inout [Effect]) {
        let host = neighbours[neighbour]?.host
        let listeners = topicSubscriberSnapshot(at: now.monotonic)
        // Send the hosts' announcements first, because they tell the neighbouring node which discovery topics this host listens to.
        sendHostAnnouncements(to: neighbour, at: now, effects: &effects)
        for burial in store?.storedTombstones ?? [] {
            sendTombstone(to: neighbour, burial, effects: &effects)
        }
        for entry in store?.allEntries ?? [] where now.monotonic < entry.expires {
            let topic = entry.announcement.topic
            guard topic != store?.hostsTopic, listeners.shouldForwardAnnouncements(on: topic, toHost: host)
            else { continue }
            sendToNeighbour(neighbour, entry, at: now, effects: &effects)
        }
    }

    mutating func sendHostAnnouncements(
        to neighbour: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    ) {
        for entry in store?.hostAnnouncements ?? [] where now.monotonic < entry.expires {
            sendToNeighbour(neighbour, entry, at: now, effects: &effects)
        }
    }

    mutating func handleNeighbourMessage(
        _ message: NodeMessage, _ neighbour: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    ) {
        guard store != nil else { return }
        guard neighbours[neighbour] != nil else {
            return handleGuestMessage(message, neighbour, at: now, effects: &effects)
        }
        guard !isGuest else { return handleHostMessage(message, neighbour, at: now, effects: &effects) }
        sendAllUpdatesIfNoIDSupport(firstMessage: message, from: neighbour, at: now, effects: &effects)
        processNodeMessage(message, from: neighbour, at: now, effects: &effects)
    }

    mutating func processNodeMessage(
        _ message: NodeMessage, from neighbour: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    ) {
        switch message {
        case .certificate(let leaf, let issuer):
            do {
                let chain = try store!.addCertificateChain(leaf: leaf, issuer: issuer, at: now)
                markCertificateChainKnown(to: neighbour, hash: chain.leaf.hash)
                for (bytes, age) in store!.takeAnnouncementsAwaitingCertificate(
                    withHash: chain.leaf.hash, at: now.monotonic)
                {
                    acceptAnnouncement(bytes, age: age, from: neighbour, at: now, effects: &effects)
                }
            } catch {
                effects.append(.log(.warning, "rejected another node's certificate: \(error)"))
            }
        case .announcement(let bytes, let age):
            acceptAnnouncement(bytes, age: age, from: neighbour, at: now, effects: &effects)
        case .tombstone(let bytes): acceptTombstone(bytes, from: neighbour, at: now, effects: &effects)
        case .policy(let message): handlePolicyMessage(message, from: neighbour, at: now, effects: &effects)
        case .probe(let port): effects.append(.probe(neighbour, port: port))
        case .probed(_, let isReached, let seenAt):
            effects.append(.wasProbed(neighbour, isReached: isReached, seenAt: seenAt))
        case .reach(let message): handleReachabilityMessage(message, neighbour, effects: &effects)
        case .renewal(let request): effects.append(.renewIssuer(neighbour, request: request))
        case .renewed(let certificate): effects.append(.takeIssuer(certificate))
        case .overlay(let message):
            handleGossipControlMessage(message, from: neighbour, at: now, effects: &effects)
        case .trust: resendFullState(neighbour, at: now, effects: &effects)
        case .guest(let message): handleNeighbourGuestChange(message, from: neighbour)
        case .pool(let message): handlePoolMessage(message, from: neighbour, at: now, effects: &effects)
        case .refused, .status, .hosts, .reachable, .manager, .clock, .unknown: break
        }
    }

    /// Updates a neighbouring node whose trusted root certificates have changed. Tells it again which policy versions this node
    /// has. Then sends all stored updates, if the rate limit allows.
    private mutating func resendFullState(
        _ neighbour: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    ) {
        sendInitialPolicyMessages(neighbour, effects: &effects)
        guard neighbours[neighbour]?.compared.tryTakeToken(at: now.monotonic) == true else { return }
        sentChains[neighbour] = []
        sendFullState(to: neighbour, at: now, effects: &effects)
    }

    private mutating func acceptAnnouncement(
        _ bytes: [UInt8], age: MonotonicTime.Duration, from neighbour: NeighbourConnectionID, at now: Now,
        effects: inout [Effect]
    ) {
        if consumeIfDuplicateUpdate(bytes, from: neighbour, at: now, effects: &effects) { return }
        switch store?.verifyAndStoreAnnouncement(bytes, age: age, at: now) {
        case .stored(let announcement)?:
            recordNextHop(toInstanceIn: announcement, via: neighbour)
            recordAnnouncedHost(announcement, at: now, effects: &effects)
            sendAnnouncementToSubscribers(announcement, bytes, except: nil, effects: &effects)
            notifyNeighbours(of: announcement, except: neighbour, at: now, effects: &effects)
        case .refused(.buried)?, .refused(.replaced)?, .stale?:
            reportDuplicateToGossip(
                AnnouncementStore.gossipUpdateID(of: bytes), from: neighbour, at: now, effects: &effects)
            guard let instance = (try? Announcement(canonical: bytes))?.instance else { return }
            sendTombstone(of: instance, to: neighbour, effects: &effects)
        case nil: break
        case .refused(let refusal)?:
            effects.append(.log(.warning, "rejected another node's announcement: \(refusal)"))
            if refusal.isForgery { penalizeForgedUpdate(from: neighbour, at: now, effects: &effects) }
        case .waits(let hash)?:
            effects.append(.log(.debug, "an announcement is waiting for certificate \(hash.prefix(8).hex)"))
        }
    }

    /// Stores and forwards a tombstone (an instance's signed exit notice). The certificate chain of its signer must have arrived
    /// first. Tombstones from other hosts aren't saved to disk on arrival, because the neighbouring nodes send them again after
    /// this node
    /// restarts.
    ///
    /// - Parameter neighbour: the sender; nil if a container that joined without being a host left the tombstone with this node.
    mutating func acceptTombstone(
        _ bytes: [UInt8], from neighbour: NeighbourConnectionID?, at now: Now, effects: inout [Effect]
    ) {
        do throws(AnnouncementStoreError) {
            let tombstone: Tombstone
            do { tombstone = try Tombstone(canonical: bytes) } catch {
                throw AnnouncementStoreError.announcement(error)
            }
            guard let chain = store?.certificateChain(leafHash: tombstone.certificateHash) else { return }
            guard let burial = try store?.applyTombstone(bytes, chain: chain, at: now.monotonic) else {
                guard let neighbour else { return }
                return reportDuplicateToGossip(
                    AnnouncementStore.gossipUpdateID(of: bytes), from: neighbour, at: now, effects: &effects)
            }
            sendTombstoneToSubscribers(burial, effects: &effects)
            notifyNeighbours(of: burial, except: neighbour, at: now, effects: &effects)
        } catch {
            effects.append(.log(.warning, "rejected another node's tombstone: \(error)"))
            if error.isForgery, let neighbour {
                penalizeForgedUpdate(from: neighbour, at: now, effects: &effects)
            }
        }
    }

    // MARK: Sending to neighbours

    mutating func notifyNeighbours(
        of announcement: Announcement, except sender: NeighbourConnectionID?, at now: Now,
        effects: inout [Effect]
    ) {
        let topic = announcement.topic
        guard let entry = store?.entry(announcement.instance, on: topic) else { return }
        guard !isGuest else { return sendGuestAnnouncementToHost(entry, at: now, effects: &effects) }
        // Don't forward a host's announcement to guests (containers that joined without being hosts) here. `recordAnnouncedHost`
        // does that, and only when the announced host has changed.
        if topic != store?.hostsTopic {
            notifyGuests(of: announcement, except: sender, at: now, effects: &effects)
            notifyPools(of: entry, at: now, effects: &effects)
        }
        let listeners = topic == store?.hostsTopic ? nil : topicSubscriberSnapshot(at: now.monotonic)
        let hosts = neighbours.mapValues(\.host)
        let isHeldByAll = listeners == nil || updates.listened.contains(topic)
        let isSparing = updates.usesDigests
        let isWanted = { (neighbour: NeighbourConnectionID) -> Bool in
            isSparing
                ? isHeldByAll
                : listeners?.shouldForwardAnnouncements(on: topic, toHost: hosts[neighbour] ?? nil) != false
        }
        spreadUpdateViaGossip(
            entry.id, .announcement(announcement.instance, topic), from: sender, at: now,
            isRenewal: entry.isRenewal, effects: &effects, isWanted: isWanted)
        for neighbour in hosts.keys where neighbour != sender && lacksUpdateIDSupport(neighbour) {
            guard listeners?.shouldForwardAnnouncements(on: topic, toHost: hosts[neighbour] ?? nil) != false
            else { continue }
            sendToNeighbour(neighbour, entry, at: now, effects: &effects)
        }
    }

    /// Returns whether the neighbouring node doesn't understand update IDs, and so must be sent every update in full. Returns
    /// false while this node still waits for the neighbour's first message, which shows whether the neighbour understands the
    /// IDs.
    func lacksUpdateIDSupport(_ neighbour: NeighbourConnectionID) -> Bool {
        !updates.supportsUpdateIDs(neighbour) && updates.silent[neighbour] == nil
    }

    mutating func notifyNeighbours(
        of burial: AnnouncementStore.StoredTombstone, except sender: NeighbourConnectionID?, at now: Now,
        effects: inout [Effect]
    ) {
        guard !isGuest else {
            for link in sortedNeighbours where sender == nil {
                sendTombstone(to: link, burial, effects: &effects)
            }
            return
        }
        notifyGuests(of: burial, except: sender, effects: &effects)
        notifyPools(of: burial, effects: &effects)
        spreadUpdateViaGossip(
            burial.id, .end(burial.tombstone.instance), from: sender, at: now, effects: &effects,
            isWanted: { _ in true })
        for neighbour in neighbours.keys where neighbour != sender && lacksUpdateIDSupport(neighbour) {
            sendTombstone(to: neighbour, burial, effects: &effects)
        }
    }

    mutating func sendToNeighbour(
        _ neighbour: NeighbourConnectionID, _ entry: AnnouncementStore.Entry, at now: Now,
        effects: inout [Effect]
    ) {
        let hash = entry.announcement.certificateHash
        guard let chain = store?.certificateChain(leafHash: hash) else { return }
        sendCertificateChainIfNeeded(neighbour, chain.message, hash, effects: &effects)
        effects.append(.tell(neighbour, .announcement(entry.bytes, age: entry.age(at: now.monotonic))))
    }

    mutating func sendTombstone(
        to neighbour: NeighbourConnectionID, _ burial: AnnouncementStore.StoredTombstone,
        effects: inout [Effect]
    ) {
        sendCertificateChainIfNeeded(
            neighbour, .certificate(leaf: burial.leaf, issuer: burial.issuer),
            burial.tombstone.certificateHash, effects: &effects)
        effects.append(.tell(neighbour, .tombstone(burial.bytes)))
    }

    /// Sends a certificate chain unless the neighbour is known to have it. The record of sent chains is cleared when it is full,
    /// so a chain may be sent twice.
    mutating func sendCertificateChainIfNeeded(
        _ neighbour: NeighbourConnectionID, _ chain: NodeMessage, _ hash: [UInt8], effects: inout [Effect]
    ) {
        guard sentChains[neighbour]?.contains(hash) == false else { return }
        markCertificateChainKnown(to: neighbour, hash: hash)
        effects.append(.tell(neighbour, chain))
    }

    private mutating func markCertificateChainKnown(to neighbour: NeighbourConnectionID, hash: [UInt8]) {
        guard sentChains[neighbour]?.contains(hash) == false else { return }
        if sentChains[neighbour]?.count == Limits.nodeCertificatesMaximum { sentChains[neighbour] = [] }
        sentChains[neighbour]?.insert(hash)
    }
}
