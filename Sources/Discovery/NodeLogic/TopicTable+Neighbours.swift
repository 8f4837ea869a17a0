// Gossip with neighbours (the connected nodes of other hosts): what they are sent, and how their messages are handled.
//
// Theory of operation
//
//   A new neighbour is sent the known hosts, every tombstone, and the local and remote announcements on the topics that it
//   listens to (TopicTable+Listening); after that, each change. In large domains it is sent only what it lacks
//   (TopicTable+Updates). A neighbour's messages are verified like local ones, stored, delivered to local subscribers and relayed
//   to the other neighbours. Duplicate and outdated messages aren't relayed, so even a cycle of nodes carries each announcement
//   once along each connection.
//
//   An announcement's time to live starts at its origin, and doesn't restart at each host: its current age is sent along with its
//   signed bytes. A node that understates the age gains no more than it could by delaying the bytes, and the expiry of the
//   announcement's certificate limits that gain.

import Identity
import Primitives
import SidecarProtocol

extension TopicTable {
    mutating func neighbourCame(
        _ neighbour: Neighbour, _ host: String?, at now: Now, effects: inout [Effect]
    ) {
        neighbours[neighbour] = NeighbourState(host: host, came: now.monotonic)
        sentChains[neighbour] = []
        // A guest sends nothing until its host has accepted it.
        guard !isGuest else { return }
        let isToldAll = beginUpdates(neighbour, host, at: now, effects: &effects)
        sendOpeningMessages(neighbour, effects: &effects)
        tellGuestList(to: neighbour, effects: &effects)
        noteSilence(of: host, listeners(at: now.monotonic), at: now.monotonic)
        if isToldAll { return tellEverything(to: neighbour, at: now, effects: &effects) }
        // Send this host's announcement, from which the neighbour learns this host's topics.
        for entry in store?.hostAnnouncements ?? [] where entry.announcement.identity == ownHost {
            tell(neighbour, entry, at: now, effects: &effects)
        }
    }

    mutating func tellEverything(to neighbour: Neighbour, at now: Now, effects: inout [Effect]) {
        let host = neighbours[neighbour]?.host
        let listeners = listeners(at: now.monotonic)
        // Send host announcements first, because the neighbour learns this host's topics from them.
        tellHosts(to: neighbour, at: now, effects: &effects)
        for burial in store?.storedTombstones ?? [] { tell(neighbour, burial, effects: &effects) }
        for entry in store?.allEntries ?? [] where now.monotonic < entry.expires {
            let topic = entry.announcement.topic
            guard topic != store?.hostsTopic, listeners.want(topic, at: host) else { continue }
            tell(neighbour, entry, at: now, effects: &effects)
        }
    }

    mutating func tellHosts(to neighbour: Neighbour, at now: Now, effects: inout [Effect]) {
        for entry in store?.hostAnnouncements ?? [] where now.monotonic < entry.expires {
            tell(neighbour, entry, at: now, effects: &effects)
        }
    }

    mutating func neighbourSaid(
        _ message: NodeMessage, _ neighbour: Neighbour, at now: Now, effects: inout [Effect]
    ) {
        guard store != nil else { return }
        guard neighbours[neighbour] != nil else {
            return guestSaid(message, neighbour, at: now, effects: &effects)
        }
        guard !isGuest else { return hostSaid(message, neighbour, at: now, effects: &effects) }
        heardFirst(message, neighbour, at: now, effects: &effects)
        receive(message, from: neighbour, at: now, effects: &effects)
    }

    mutating func receive(
        _ message: NodeMessage, from neighbour: Neighbour, at now: Now, effects: inout [Effect]
    ) {
        switch message {
        case .certificate(let leaf, let issuer):
            do {
                let chain = try store!.addChain(leaf: leaf, issuer: issuer, at: now)
                hasChain(neighbour, chain.leaf.hash)
                for (bytes, age) in store!.takePendingAnnouncements(for: chain.leaf.hash, at: now.monotonic) {
                    accept(bytes, age: age, from: neighbour, at: now, effects: &effects)
                }
            } catch {
                effects.append(.log(.warning, "rejected another node's certificate: \(error)"))
            }
        case .announcement(let bytes, let age):
            accept(bytes, age: age, from: neighbour, at: now, effects: &effects)
        case .tombstone(let bytes): bury(bytes, from: neighbour, at: now, effects: &effects)
        case .policy(let message): policyMessage(message, from: neighbour, at: now, effects: &effects)
        case .probe(let port): effects.append(.probe(neighbour, port: port))
        case .probed(_, let isReached, let seenAt):
            effects.append(.wasProbed(neighbour, isReached: isReached, seenAt: seenAt))
        case .reach(let message): reached(message, neighbour, effects: &effects)
        case .renewal(let request): effects.append(.renewIssuer(neighbour, request: request))
        case .renewed(let certificate): effects.append(.takeIssuer(certificate))
        case .overlay(let message): heard(message, neighbour, at: now, effects: &effects)
        case .trust: tellAgain(neighbour, at: now, effects: &effects)
        case .guest(let message): updateGuestList(message, from: neighbour)
        case .refused, .status, .hosts, .reachable, .manager, .clock, .unknown: break
        }
    }

    /// Sends everything again to a neighbour whose trusted roots have changed.
    private mutating func tellAgain(_ neighbour: Neighbour, at now: Now, effects: inout [Effect]) {
        sendOpeningMessages(neighbour, effects: &effects)
        guard neighbours[neighbour]?.compared.take(at: now.monotonic) == true else { return }
        sentChains[neighbour] = []
        tellEverything(to: neighbour, at: now, effects: &effects)
    }

    private mutating func accept(
        _ bytes: [UInt8], age: MonotonicTime.Duration, from neighbour: Neighbour, at now: Now,
        effects: inout [Effect]
    ) {
        if isRepeated(bytes, from: neighbour, at: now, effects: &effects) { return }
        switch store?.accept(bytes, age: age, at: now) {
        case .stored(let announcement)?:
            heard(of: announcement, from: neighbour)
            saw(announcement, at: now, effects: &effects)
            relay(announcement, bytes, except: nil, effects: &effects)
            tellNeighbours(of: announcement, except: neighbour, at: now, effects: &effects)
        case .refused(.buried)?, .refused(.replaced)?, .stale?:
            repeated(AnnouncementStore.updateID(of: bytes), from: neighbour, at: now, effects: &effects)
            guard let instance = (try? Announcement(canonical: bytes))?.instance else { return }
            tellEnd(of: instance, to: neighbour, effects: &effects)
        case nil: break
        case .refused(let refusal)?:
            effects.append(.log(.warning, "rejected another node's announcement: \(refusal)"))
            if refusal.isForgery { forged(neighbour, at: now, effects: &effects) }
        case .waits(let hash)?:
            effects.append(.log(.debug, "an announcement is waiting for certificate \(hash.prefix(8).hex)"))
        }
    }

    /// Stores and forwards a tombstone, whose certificate chain must have arrived first. Other hosts' tombstones aren't
    /// persisted, because the neighbours send them again after a restart.
    ///
    /// - Parameter neighbour: the sender; nil for a tombstone that a guest deposited.
    mutating func bury(
        _ bytes: [UInt8], from neighbour: Neighbour?, at now: Now, effects: inout [Effect]
    ) {
        do throws(StoreRefusal) {
            let tombstone: Tombstone
            do { tombstone = try Tombstone(canonical: bytes) } catch {
                throw StoreRefusal.announcement(error)
            }
            guard let chain = store?.chain(tombstone.certificateHash) else { return }
            guard let burial = try store?.applyTombstone(bytes, chain: chain, at: now.monotonic) else {
                guard let neighbour else { return }
                return repeated(
                    AnnouncementStore.updateID(of: bytes), from: neighbour, at: now, effects: &effects)
            }
            tell(burial, effects: &effects)
            tellNeighbours(of: burial, except: neighbour, at: now, effects: &effects)
        } catch {
            effects.append(.log(.warning, "rejected another node's tombstone: \(error)"))
            if error.isForgery, let neighbour { forged(neighbour, at: now, effects: &effects) }
        }
    }

    // MARK: Sending to neighbours

    mutating func tellNeighbours(
        of announcement: Announcement, except sender: Neighbour?, at now: Now,
        effects: inout [Effect]
    ) {
        let topic = announcement.topic
        guard let entry = store?.entry(announcement.instance, on: topic) else { return }
        guard !isGuest else { return tellHost(of: entry, at: now, effects: &effects) }
        // Host announcements are skipped here, because `saw` sends them to guests only when the host has changed.
        if topic != store?.hostsTopic {
            tellGuests(of: announcement, except: sender, at: now, effects: &effects)
        }
        let listeners = topic == store?.hostsTopic ? nil : listeners(at: now.monotonic)
        let hosts = neighbours.mapValues(\.host)
        let isHeldByAll = listeners == nil || updates.listened.contains(topic)
        let isSparing = updates.isSparing
        let isWanted = { (neighbour: Neighbour) -> Bool in
            isSparing ? isHeldByAll : listeners?.want(topic, at: hosts[neighbour] ?? nil) != false
        }
        spread(
            entry.id, .announcement(announcement.instance, topic), from: sender, at: now,
            isRenewal: entry.isRenewal, effects: &effects, isWanted: isWanted)
        for neighbour in hosts.keys where neighbour != sender && isToldAll(neighbour) {
            guard listeners?.want(topic, at: hosts[neighbour] ?? nil) != false else { continue }
            tell(neighbour, entry, at: now, effects: &effects)
        }
    }

    /// Returns whether the neighbour is sent every update in full, because it doesn't support update ids. A neighbour that has
    /// sent nothing yet is brought up to date after its first message.
    func isToldAll(_ neighbour: Neighbour) -> Bool {
        !updates.knowsIDs(neighbour) && updates.silent[neighbour] == nil
    }

    mutating func tellNeighbours(
        of burial: AnnouncementStore.StoredTombstone, except sender: Neighbour?, at now: Now,
        effects: inout [Effect]
    ) {
        guard !isGuest else {
            for link in sortedNeighbours where sender == nil { tell(link, burial, effects: &effects) }
            return
        }
        tellGuests(of: burial, except: sender, effects: &effects)
        spread(
            burial.id, .end(burial.tombstone.instance), from: sender, at: now, effects: &effects,
            isWanted: { _ in true })
        for neighbour in neighbours.keys where neighbour != sender && isToldAll(neighbour) {
            tell(neighbour, burial, effects: &effects)
        }
    }

    mutating func tell(
        _ neighbour: Neighbour, _ entry: AnnouncementStore.Entry, at now: Now, effects: inout [Effect]
    ) {
        let hash = entry.announcement.certificateHash
        guard let chain = store?.chain(hash) else { return }
        tell(neighbour, chain.message, hash, effects: &effects)
        effects.append(.tell(neighbour, .announcement(entry.bytes, age: entry.age(at: now.monotonic))))
    }

    mutating func tell(
        _ neighbour: Neighbour, _ burial: AnnouncementStore.StoredTombstone, effects: inout [Effect]
    ) {
        tell(
            neighbour, .certificate(leaf: burial.leaf, issuer: burial.issuer),
            burial.tombstone.certificateHash, effects: &effects)
        effects.append(.tell(neighbour, .tombstone(burial.bytes)))
    }

    /// Sends a certificate chain unless the neighbour already has it. A chain may be sent again after the record of sent chains
    /// has overflowed.
    mutating func tell(
        _ neighbour: Neighbour, _ chain: NodeMessage, _ hash: [UInt8], effects: inout [Effect]
    ) {
        guard sentChains[neighbour]?.contains(hash) == false else { return }
        hasChain(neighbour, hash)
        effects.append(.tell(neighbour, chain))
    }

    private mutating func hasChain(_ neighbour: Neighbour, _ hash: [UInt8]) {
        guard sentChains[neighbour]?.contains(hash) == false else { return }
        if sentChains[neighbour]?.count == Limits.nodeCertificatesMaximum { sentChains[neighbour] = [] }
        sentChains[neighbour]?.insert(hash)
    }
}
