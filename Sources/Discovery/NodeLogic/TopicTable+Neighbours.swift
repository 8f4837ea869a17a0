// Nodes of other hosts: what they are told, and what becomes of what they say.
//
// Theory of operation
//
//   A neighbour is told, when it comes, what is known: the hosts, every tombstone, and on the topics that it listens
//   to (TopicTable+Listening) what this host's own instances announce, and what was heard of others; then each
//   change. In large domains it is told what it lacks (TopicTable+Updates). What it says in turn is verified as if it came from this host, stored, handed to the subscribers here and
//   relayed to the other neighbours: once, since what is known already, or older, goes no further. So a ring of nodes
//   carries each announcement once along each connection.
//
//   The time to live runs from where an announcement began, and not again at each host: beside its own bytes,
//   as they were signed, goes the age that it has reached. A node that understates the age gains what it
//   could have by holding the bytes back: until its certificate ends, at most.

import Identity
import Primitives
import SidecarProtocol

extension TopicTable {
    mutating func neighbourCame(
        _ neighbour: Neighbour, _ host: String?, at now: Now, effects: inout [Effect]
    ) {
        neighbours[neighbour] = NeighbourState(host: host, came: now.monotonic)
        sentChains[neighbour] = []
        // A guest speaks once its host has accepted it.
        guard !isGuest else { return }
        let isToldAll = beginUpdates(neighbour, host, at: now, effects: &effects)
        sendOpeningMessages(neighbour, effects: &effects)
        tellGuestList(to: neighbour, effects: &effects)
        noteSilence(of: host, listeners(at: now.monotonic), at: now.monotonic)
        if isToldAll { return tellEverything(to: neighbour, at: now, effects: &effects) }
        // This host's announcement tells the neighbour what it listens to.
        for entry in store?.hostAnnouncements ?? [] where entry.announcement.identity == ownHost {
            tell(neighbour, entry, at: now, effects: &effects)
        }
    }

    mutating func tellEverything(to neighbour: Neighbour, at now: Now, effects: inout [Effect]) {
        let host = neighbours[neighbour]?.host
        let listeners = listeners(at: now.monotonic)
        // Hosts go first: their announcements tell the neighbour what this one listens to.
        tellHosts(to: neighbour, at: now, effects: &effects)
        for burial in store?.burials ?? [] { tell(neighbour, burial, effects: &effects) }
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
                let chain = try store!.admit(leaf: leaf, issuer: issuer, at: now)
                hasChain(neighbour, chain.leaf.hash)
                for (bytes, age) in store!.takeWaiting(for: chain.leaf.hash, at: now.monotonic) {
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

    /// Sends everything again to a neighbour that trusts other roots now.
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

    /// The tombstone's chain came before it. The tombstones of other hosts aren't kept on this one's disk: after a
    /// restart, the neighbours tell of them again.
    ///
    /// - Parameter neighbour: nil for a guest's deposit.
    mutating func bury(
        _ bytes: [UInt8], from neighbour: Neighbour?, at now: Now, effects: inout [Effect]
    ) {
        do throws(StoreRefusal) {
            let tombstone: Tombstone
            do { tombstone = try Tombstone(canonical: bytes) } catch {
                throw StoreRefusal.announcement(error)
            }
            guard let chain = store?.chain(tombstone.certificateHash) else { return }
            guard let burial = try store?.bury(bytes, chain: chain, at: now.monotonic) else {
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

    // MARK: Telling

    mutating func tellNeighbours(
        of announcement: Announcement, except sender: Neighbour?, at now: Now,
        effects: inout [Effect]
    ) {
        let topic = announcement.topic
        guard let entry = store?.entry(announcement.instance, on: topic) else { return }
        guard !isGuest else { return tellHost(of: entry, at: now, effects: &effects) }
        // Guests hear of a host only when it changes (`saw`).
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

    /// Whether the neighbour doesn't support update ids. A silent one is sent what there is after its first message.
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

    /// Sends a chain once; again if the list of the neighbour's known chains was full.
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
