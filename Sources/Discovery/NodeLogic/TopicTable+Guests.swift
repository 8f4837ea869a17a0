// A host's side of the connections to its guests (containers that have joined the domain without being hosts).
//
// Theory of operation
//
//   A guest isn't a neighbour: it takes no part in gossip, and doesn't appear in lists of hosts. The host treats a guest almost
//   like a sidecar. The host subscribes to the guest's topics, forwards their updates to the guest, and spreads the announcements
//   of the guest's own workloads. Other hosts, including those of earlier releases, need no connection to the guest's node to
//   find these workloads.
//
//   A container's processes are killed together, so no node is left to publish the tombstones (exit notices) of its instances.
//   The guest therefore deposits the tombstones with its host in advance. The host publishes them if the connection closes and
//   the guest doesn't reconnect promptly. A guest that has only moved to another host announces its workloads again, with
//   sequence numbers that these tombstones don't cancel.

import Identity
import Primitives
import SidecarProtocol

extension TopicTable {
    struct GuestState: Sendable {
        struct GuestConnection: Sendable {
            var guest: KnownGuest
            var topics = TopicBloomFilter()
            /// For each instance that the connected container has announced, an exit notice (tombstone) that the container
            /// supplied in advance. This host publishes the notices if the container disappears.
            var deposits: [InstanceID: [UInt8]] = [:]
        }

        var links: [NeighbourConnectionID: GuestConnection] = [:]
        /// The closed connections of guests (containers that joined without being hosts). Each has the time at which this host is
        /// to publish the exit notices of that guest's instances, and the list is ordered by that time.
        var ended: [(link: GuestConnection, due: MonotonicTime)] = []
        /// The containers that this host last reported to neighbouring hosts as connected to it, by the ID of each container's CA key.
        var listed: [[UInt8]: KnownGuest] = [:]
        /// The containers that were connected to a neighbouring host when that host was lost, by the ID of each container's CA
        /// key. Each entry is retained until the container has had time to find another host.
        var stranded: [[UInt8]: (guest: KnownGuest, until: MonotonicTime)] = [:]
        /// Containers that connect to this host leave exit notices for their instances in advance. When a container disconnects,
        /// this host schedules the publication of its notices for no earlier than this time.
        private(set) var depositsHeldUntil = MonotonicTime(nanoseconds: 0)

        /// Called after this host has lost an IP address, to delay announcing that the instances of disconnected containers have
        /// exited. Containers that used the address are still running, but notice the loss and reconnect only after a timeout.
        mutating func delayTombstonesAfterLosingIPAddress(at now: MonotonicTime) {
            depositsHeldUntil = now + Limits.guestMoveDuration
        }

        mutating func retainGuestsOfLostHost(_ guests: some Sequence<KnownGuest>, at now: MonotonicTime) {
            stranded = stranded.filter { now < $0.value.until }
            for var guest in guests {
                guest.isStranded = true
                stranded[guest.issuerKeyID] = (guest, now + Limits.guestMoveDuration)
            }
        }

        var topics: TopicBloomFilter { links.values.reduce(TopicBloomFilter()) { $0.union($1.topics) } }

        /// Returns the connections that satisfy `isWanted`. The result is sorted, so that the caller's actions are deterministic.
        func connections(where isWanted: (GuestConnection) -> Bool) -> [NeighbourConnectionID] {
            links.compactMap { isWanted($0.value) ? $0.key : nil }.sorted { $0.number < $1.number }
        }
    }

    mutating func handleGuestConnect(
        _ link: NeighbourConnectionID, _ issuer: Certificate, at now: Now, effects: inout [Effect]
    ) {
        guard !isGuest, case .host(let own)? = ownHost?.subject,
            var guest = KnownGuest(issuer, host: own, since: now.wall)
        else { return effects.append(.dismiss(link, because: "this node doesn't accept guests")) }
        // Send the list of hosts before checking the limit on connected containers, because a rejected container needs the list
        // to find another host.
        sentChains[link] = []
        sendHostAnnouncements(to: link, at: now, effects: &effects)
        let hasRoom: Bool = guests.links.count < capacity.guests
        effects.append(.tell(link, .guest(.accepted(hasRoom))))
        guard hasRoom else {
            return effects.append(.dismiss(link, because: "too many guests (limit \(capacity.guests))"))
        }
        guest.rootKeyID = issuer.issuerKeyID
        guests.links[link] = GuestState.GuestConnection(guest: guest)
        sendInitialPolicyMessages(link, effects: &effects)
    }

    mutating func handleGuestMessage(
        _ message: NodeMessage, _ link: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    ) {
        guard let state = guests.links[link] else { return }
        switch message {
        case .guest(.listens(let filter, let version)):
            guests.links[link]?.guest.version = version
            publishGuestIfChanged(link, effects: &effects)
            updateGuestSubscriptions(
                for: link, to: TopicBloomFilter(filter) ?? .everything, at: now, effects: &effects)
        case .guest(.runs(let instances)):
            guests.links[link]?.guest.renewsAnywhere = true
            updateGuestInstances(instances, of: link, effects: &effects)
        case .certificate(let leaf, _):
            guard (try? Certificate(canonical: leaf))?.issuerKeyID == state.guest.issuerKeyID else { return }
            processNodeMessage(message, from: link, at: now, effects: &effects)
        case .guest(.deposit(let bytes)):
            guard let tombstone = try? Tombstone(canonical: bytes),
                isCertificateValidForGuest(hash: tombstone.certificateHash, guest: state.guest)
            else { return }
            guard
                state.deposits[tombstone.instance] != nil
                    || state.deposits.count < Limits.guestInstancesMaximum
            else {
                let problem: String =
                    "guest \(state.guest.name) may announce at most \(Limits.guestInstancesMaximum) instances"
                effects += [.log(.warning, problem), .tell(link, .refused(problem))]
                return
            }
            guests.links[link]?.deposits[tombstone.instance] = bytes
            deriveGuestInstancesFromTombstones(of: link, effects: &effects)
        case .announcement(let bytes, _):
            guard let announcement = try? Announcement(canonical: bytes),
                state.deposits[announcement.instance] != nil,
                isCertificateValidForGuest(hash: announcement.certificateHash, guest: state.guest)
            else { return }
            // Record now that this connection leads to the instance. This is a separate step because the announcement may already
            // be stored, from the same container's previous connection.
            recordNextHop(toInstanceIn: announcement, via: link)
            processNodeMessage(message, from: link, at: now, effects: &effects)
        case .tombstone(let bytes):
            guard let tombstone = try? Tombstone(canonical: bytes),
                isCertificateValidForGuest(hash: tombstone.certificateHash, guest: state.guest)
            else { return }
            guests.links[link]?.deposits[tombstone.instance] = nil
            deriveGuestInstancesFromTombstones(of: link, effects: &effects)
            processNodeMessage(message, from: link, at: now, effects: &effects)
        case .trust:
            // The connected container has a new list of root certificates. Send all announcements again, because the container
            // may have rejected some whose root it didn't know yet.
            sentChains[link] = []
            guests.links[link]?.topics = TopicBloomFilter()
            sendHostAnnouncements(to: link, at: now, effects: &effects)
            sendInitialPolicyMessages(link, effects: &effects)
            updateGuestSubscriptions(for: link, to: state.topics, at: now, effects: &effects)
        case .policy, .reach(.relayMe): processNodeMessage(message, from: link, at: now, effects: &effects)
        default: break
        }
    }

    /// Returns whether the certificate was signed by the CA key of the container `guest`, and the certificate's instance ID isn't
    /// announced under any other CA key.
    private func isCertificateValidForGuest(hash certificateHash: [UInt8], guest: KnownGuest) -> Bool {
        guard let chain = store?.certificateChain(leafHash: certificateHash),
            chain.leaf.issuerKeyID == guest.issuerKeyID
        else {
            return false
        }
        return store?.issuerKeyIDs(announcing: chain.verified.instance).allSatisfy { $0 == guest.issuerKeyID }
            == true
    }

    private mutating func updateGuestSubscriptions(
        for link: NeighbourConnectionID, to topics: TopicBloomFilter, at now: Now, effects: inout [Effect]
    ) {
        guard let known = guests.links[link]?.topics, known != topics else { return }
        guests.links[link]?.topics = topics
        func isNew(_ topic: TopicID) -> Bool { topics.contains(topic) && !known.contains(topic) }
        for burial in store?.storedTombstones ?? [] where burial.topics.contains(where: isNew) {
            sendTombstone(to: link, burial, effects: &effects)
        }
        for topic in store?.topics ?? [] where isNew(topic) && topic != store?.hostsTopic {
            for entry in store?.announcements(on: topic) ?? [] where now.monotonic < entry.expires {
                sendToNeighbour(link, entry, at: now, effects: &effects)
            }
        }
        updateAnnouncedSubscriptions(at: now.monotonic, effects: &effects)
    }

    // MARK: Forwarding updates to guests

    /// Forwards an announcement to the guests (containers that joined without being hosts) other than `sender`. A workload's
    /// announcement goes to the guests that subscribe to its topic, and a host's announcement goes to all guests.
    mutating func notifyGuests(
        of announcement: Announcement, except sender: NeighbourConnectionID?, at now: Now,
        effects: inout [Effect]
    ) {
        let topic: TopicID = announcement.topic
        guard !guests.links.isEmpty, let entry = store?.entry(announcement.instance, on: topic) else {
            return
        }
        let needed: TopicBloomFilter =
            topic == store?.hostsTopic ? TopicBloomFilter() : TopicBloomFilter([topic])
        for link in guests.connections(where: { $0.topics.isSuperset(of: needed) }) where link != sender {
            sendToNeighbour(link, entry, at: now, effects: &effects)
        }
    }

    mutating func notifyGuests(
        of burial: AnnouncementStore.StoredTombstone, except sender: NeighbourConnectionID?,
        effects: inout [Effect]
    ) {
        for link in guests.connections(where: { burial.topics.contains(where: $0.topics.contains) })
        where link != sender {
            sendTombstone(to: link, burial, effects: &effects)
        }
    }

    // MARK: Guest disconnection

    mutating func handleGuestDisconnect(_ link: NeighbourConnectionID, at now: MonotonicTime) {
        guard let state = guests.links.removeValue(forKey: link) else { return }
        guests.ended.append((state, max(now + Limits.guestReturnDelay, guests.depositsHeldUntil)))
    }

    mutating func publishTombstonesOfDepartedGuests(at now: Now, effects: inout [Effect]) {
        while let (link, due) = guests.ended.first, due <= now.monotonic {
            guests.ended.removeFirst()
            for bytes in link.deposits.values.sorted(by: { $0.lexicographicallyPrecedes($1) }) {
                guard let tombstone = try? Tombstone(canonical: bytes),
                    isCertificateValidForGuest(hash: tombstone.certificateHash, guest: link.guest),
                    store?.entries(of: tombstone.instance).contains(where: {
                        tombstone.cancels($0.announcement)
                    }) == true
                else { continue }
                acceptTombstone(bytes, from: nil, at: now, effects: &effects)
            }
            unlistGuestIfDisconnected(keyID: link.guest.issuerKeyID, effects: &effects)
        }
    }
}

extension Limits {
    /// How long a container that joined without being a host has to reconnect before its workloads are considered terminated.
    static let guestReturnDelay: MonotonicTime.Duration = .seconds(2)
    /// The time that a container connected to an unresponsive host needs to detect the failure and connect to another host.
    static let guestMoveDuration: MonotonicTime.Duration = Limits.silenceTimeout + .seconds(15)
}
