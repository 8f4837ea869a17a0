// Stores and verifies the announcements that a node holds.
//
// Theory of operation
//
//   Only verified data is stored or relayed: the chain is checked against the trust bundle, and the announcement
//   against its certificate. An announcement whose certificate is missing waits for it in a short queue, and is
//   dropped if that queue is full.
//
//   For each instance the highest incarnation wins, and on each topic the highest sequence number. A tombstone
//   cancels exactly one incarnation, up to its sequence number. Incarnations and tombstones are remembered for as
//   long as any host may still hold the announcements that they cancel, unless the store is full. The node saves
//   its own instances' tombstones across restarts.
//
//   An instance that may not announce on any topic leaves no state, so past instances add no cost for running ones.
//
//   The time to live is measured on this host's monotonic clock, and includes the time that other nodes have used up.

import Identity
import Overlay
import Primitives

package struct AnnouncementStore: Sendable {
    /// A verified certificate chain, and the discovery topics on which the owner of the leaf certificate may announce itself.
    package struct VerifiedCertificateChain: Sendable {
        package let verified: VerifiedIdentity
        package let topics: [TopicID]

        package var leaf: Certificate { verified.certificate }
        package var issuer: Certificate { verified.chain.issuer }
    }

    package struct Entry: Sendable {
        package let announcement: Announcement
        /// The bytes as received and relayed.
        package let bytes: [UInt8]
        package let id: UpdateID
        package let expires: MonotonicTime
        /// Whether this announcement only renews the instance's previous announcement on this topic.
        package let isRenewal: Bool
        fileprivate let arrived: MonotonicTime
        fileprivate let ageAtArrival: MonotonicTime.Duration

        /// Returns how long the announcement has been held, by this node and by the nodes that relayed it.
        package func age(at now: MonotonicTime) -> MonotonicTime.Duration {
            ageAtArrival + (now - arrived)
        }
    }

    /// The facts about an instance that outlive its announcements: the highest number of its sidecar process (incarnation) seen
    /// so far, and its signed exit notice, if any.
    package struct InstanceIncarnationRecord: Hashable, Sendable {
        package var incarnation: UInt64
        /// The time by which all of the instance's announcements are expected to have expired on every host.
        package var until: MonotonicTime
        package var tombstone: StoredTombstone?
        /// The topics on which the instance is announced now.
        fileprivate(set) var topics: Set<TopicID> = []

        fileprivate func isExpired(at now: MonotonicTime) -> Bool { topics.isEmpty && until <= now }
    }

    package struct StoredTombstone: Hashable, Sendable {
        package let tombstone: Tombstone
        package let bytes: [UInt8]
        package let id: UpdateID
        package let leaf: [UInt8]
        package let issuer: [UInt8]
        package let topics: [TopicID]
        /// Whether a cancelled announcement was offered to linked pools. Those pools learn nothing of other instances.
        package let wasOfferedToPools: Bool
    }

    private struct PendingAnnouncement: Sendable {
        let certificateHash: [UInt8]
        let bytes: [UInt8]
        let age: MonotonicTime.Duration
        let arrived: MonotonicTime
        var until: MonotonicTime { arrived + Limits.nodeWaitingLife }
    }

    package enum AnnouncementAcceptResult: Equatable, Sendable {
        /// The announcement is new. It was stored, and should be relayed.
        case stored(Announcement)
        /// The announcement is already known, expired, or older than the stored one.
        case stale
        /// The announcement is queued until its certificate arrives.
        case waits(certificateHash: [UInt8])
        case refused(AnnouncementStoreError)
    }

    private var bundle: TrustBundle
    private let discoveryKey: DiscoveryKey
    /// The topic on which hosts announce themselves.
    package let hostsTopic: TopicID
    private let capacity: NodeCapacity
    private var chains: [[UInt8]: VerifiedCertificateChain] = [:]
    private var entries: [TopicID: [InstanceID: Entry]] = [:]
    private var waiting: [PendingAnnouncement] = []
    package private(set) var memories: [InstanceID: InstanceIncarnationRecord]
    package private(set) var announcementCount = 0
    /// A lower bound on the time at which the next announcement expires.
    package private(set) var nextExpiry: MonotonicTime?

    package init(
        bundle: TrustBundle, discoveryKey: DiscoveryKey, capacity: NodeCapacity = NodeCapacity(),
        memories: [InstanceID: InstanceIncarnationRecord] = [:]
    ) {
        self.capacity = capacity
        self.bundle = bundle
        self.discoveryKey = discoveryKey
        hostsTopic = TopicID(name: TopicName.hosts, key: discoveryKey)
        self.memories = memories.mapValues { memory in
            var memory = memory
            memory.topics = []
            return memory
        }
    }

    /// Switches to a newer trust bundle of the same domain, and drops the certificates and announcements that it no longer trusts.
    ///
    /// - Returns: false, without changing anything, if the bundle or discovery key belongs to another domain.
    package mutating func updateTrustBundle(
        _ bundle: TrustBundle, _ discoveryKey: DiscoveryKey, at now: Now
    ) -> Bool {
        guard bundle.id == self.bundle.id, discoveryKey == self.discoveryKey else { return false }
        self.bundle = bundle
        chains = chains.filter { (try? bundle.verify($0.value.verified.chain, at: now.wall)) != nil }
        let known = Set(chains.keys)
        removeEntries { !known.contains($0.announcement.certificateHash) }
        return true
    }

    package var certificateCount: Int { chains.count }
    package var tombstoneCount: Int { memories.values.count { $0.tombstone != nil } }

    package func certificateChain(leafHash hash: [UInt8]) -> VerifiedCertificateChain? { chains[hash] }

    package func announcements(on topic: TopicID) -> [Entry] {
        entries[topic].map { Array($0.values) } ?? []
    }

    /// The announcements with which hosts advertise themselves. `announcementCount` counts these too.
    package var hostAnnouncements: [Entry] { announcements(on: hostsTopic) }

    package var allEntries: [Entry] { entries.values.flatMap(\.values) }

    package func storedTombstone(of instance: InstanceID) -> StoredTombstone? {
        memories[instance]?.tombstone
    }

    package func entry(_ instance: InstanceID, on topic: TopicID) -> Entry? { entries[topic]?[instance] }

    package func serviceTopic(of name: WorkloadName) -> TopicID {
        TopicID(service: name, discoveryKey: discoveryKey)
    }

    package var topics: [TopicID] { Array(entries.keys) }

    package func entries(of instance: InstanceID) -> [Entry] {
        (memories[instance]?.topics ?? []).compactMap { entry(instance, on: $0) }
    }

    /// Returns the key IDs of the certificate authorities that signed the certificates behind an instance's announcements.
    package func issuerKeyIDs(announcing instance: InstanceID) -> [[UInt8]] {
        entries(of: instance).compactMap { chains[$0.announcement.certificateHash]?.leaf.issuerKeyID }
    }

    package var storedTombstones: [StoredTombstone] { memories.values.compactMap(\.tombstone) }

    package func tombstones(on topic: TopicID) -> [StoredTombstone] {
        storedTombstones.filter { $0.topics.contains(topic) }
    }

    /// Returns the gossip update ID of a signed message: the first 8 bytes of its SHA-256 hash.
    package static func gossipUpdateID(of signed: [UInt8]) -> UpdateID {
        SHA256.hash(signed).prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
    }
}

package enum AnnouncementStoreError: Error, Equatable, Sendable, CustomStringConvertible {
    case certificate(CertificateError)
    case untrusted(TrustError)
    case announcement(AnnouncementError)
    /// The announcement is from a sidecar process that has been replaced. `incarnation` is the number of the instance's newer
    /// sidecar process.
    case replaced(incarnation: UInt64)
    /// The instance has signed an exit notice (tombstone) for the sidecar process with this number.
    case buried(incarnation: UInt64)
    case full(String, limit: Int)
    /// A guest (a container that joined the domain without being a host) has announced itself as a host.
    case guestAsHost

    package var description: String {
        switch self {
        case .certificate(let error): "\(error)"
        case .untrusted(let error): "\(error)"
        case .announcement(let error): "announcement refused: \(error)"
        case .replaced(let incarnation): "superseded by incarnation \(incarnation) of the instance"
        case .buried(let incarnation): "incarnation \(incarnation) of the instance has exited"
        case .guestAsHost: "a guest may not announce itself as a host"
        case .full(let what, let limit): "the node has reached its limit of \(limit) \(what)"
        }
    }
}

extension AnnouncementStoreError {
    /// Whether this error indicates a forged announcement. An honest node wouldn't have relayed such an announcement, whichever
    /// root certificates it trusts.
    package var isForgery: Bool {
        switch self {
        case .announcement(let error):
            switch error {
            case .certificateOver, .unknownCriticalField, .needsReader: false
            default: true
            }
        case .certificate, .untrusted, .replaced, .buried, .full, .guestAsHost: false
        }
    }
}

// MARK: - Certificates

extension AnnouncementStore {
    /// Verifies a certificate chain and caches it, so that announcements that refer to it can be verified.
    package mutating func addCertificateChain(
        leaf: [UInt8], issuer: [UInt8], at now: Now
    ) throws(AnnouncementStoreError) -> VerifiedCertificateChain {
        let leafHash = SHA256.hash(leaf)
        if let known = chains[leafHash], known.isValid(at: now.wall) { return known }
        let chain = try verify(leaf: leaf, issuer: issuer, at: now)
        if chains.count >= capacity.certificates { forgetUnusedChains(at: now) }
        guard chains.count < capacity.certificates else {
            throw .full("certificates", limit: capacity.certificates)
        }
        chains[leafHash] = chain
        return chain
    }

    /// Verifies a certificate chain without caching it.
    package func verify(leaf: [UInt8], issuer: [UInt8], at now: Now) throws(AnnouncementStoreError)
        -> VerifiedCertificateChain
    {
        let pair: CertificateChain
        do {
            pair = CertificateChain(
                leaf: try Certificate(canonical: leaf), issuer: try Certificate(canonical: issuer))
        } catch { throw .certificate(error) }
        let verified: VerifiedIdentity
        do { verified = try bundle.verify(pair, at: now.wall) } catch { throw .untrusted(error) }
        return VerifiedCertificateChain(
            verified: verified, topics: pair.leaf.topics.map { TopicID(name: $0, key: discoveryKey) })
    }

    /// Removes and returns the announcements that were waiting for this certificate. Pass each of them to `verifyAndStoreAnnouncement` again.
    package mutating func takeAnnouncementsAwaitingCertificate(
        withHash certificateHash: [UInt8], at now: MonotonicTime
    ) -> [(bytes: [UInt8], age: MonotonicTime.Duration)] {
        let ready = waiting.filter { $0.certificateHash == certificateHash }
            .map { (bytes: $0.bytes, age: $0.age + (now - $0.arrived)) }
        waiting.removeAll { $0.certificateHash == certificateHash }
        return ready
    }

    /// Drops the cached certificate chains that have expired, or that no stored announcement refers to.
    private mutating func forgetUnusedChains(at now: Now) {
        var used: Set<[UInt8]> = []
        for topic in entries.values {
            for entry in topic.values { used.insert(entry.announcement.certificateHash) }
        }
        chains = chains.filter { used.contains($0.key) && $0.value.isValid(at: now.wall) }
    }
}

extension AnnouncementStore.VerifiedCertificateChain {
    package func isValid(at now: WallTime) -> Bool {
        now < verified.validUntil + Limits.peerClockSkew
    }
}

// MARK: - Announcements

extension AnnouncementStore {
    /// Verifies an announcement without storing it. Returns nil if its certificate is unknown. When a local instance registers,
    /// the node can thus check all of the instance's announcements before storing any.
    package func verifyAnnouncement(
        _ bytes: [UInt8], at now: Now
    ) throws(AnnouncementStoreError) -> (Announcement, VerifiedCertificateChain)? {
        let announcement: Announcement
        do { announcement = try Announcement(canonical: bytes) } catch { throw .announcement(error) }
        guard let chain = chains[announcement.certificateHash] else { return nil }
        guard chain.isValid(at: now.wall) else { throw .announcement(.certificateOver) }
        if announcement.topic == hostsTopic || chain.leaf.kind == .host, chain.issuer.isGuest {
            throw .guestAsHost
        }
        do {
            try announcement.verify(
                certificate: chain.leaf, discoveryKey: discoveryKey, at: now.wall)
        } catch { throw .announcement(error) }
        if let memory = memories[announcement.instance] {
            if let burial = memory.tombstone, burial.tombstone.cancels(announcement) {
                throw .buried(incarnation: announcement.incarnation)
            }
            guard announcement.incarnation >= memory.incarnation else {
                throw .replaced(incarnation: memory.incarnation)
            }
        }
        return (announcement, chain)
    }

    /// Verifies an announcement and stores it if it is new.
    ///
    /// - Parameter age: how long other nodes have already held the announcement.
    package mutating func verifyAndStoreAnnouncement(
        _ bytes: [UInt8], age: MonotonicTime.Duration = .seconds(0), at now: Now
    ) -> AnnouncementAcceptResult {
        do {
            guard let (announcement, chain) = try verifyAnnouncement(bytes, at: now) else {
                return queueUntilCertificateArrives(bytes, age: age, at: now)
            }
            guard age < announcement.timeToLive else { return .stale }
            let known = entries[announcement.topic]?[announcement.instance]
            if let known, !announcement.supersedes(known.announcement) { return .stale }
            guard known != nil || announcementCount < capacity.announcements else {
                return .refused(.full("announcements", limit: capacity.announcements))
            }
            let expires =
                now.monotonic + announcement.remainingLifetime(under: chain.leaf, at: now.wall, age: age)
            try recordHighestIncarnation(
                of: announcement.instance, incarnation: announcement.incarnation, retainUntil: expires,
                at: now.monotonic)
            memories[announcement.instance]?.topics.insert(announcement.topic)
            entries[announcement.topic, default: [:]][announcement.instance] = Entry(
                announcement: announcement, bytes: bytes, id: AnnouncementStore.gossipUpdateID(of: bytes),
                expires: expires,
                isRenewal: known.map { announcement.isRenewal(of: $0.announcement) } ?? false,
                arrived: now.monotonic, ageAtArrival: age)
            if known == nil { announcementCount += 1 }
            nextExpiry = min(nextExpiry ?? expires, expires)
            return .stored(announcement)
        } catch {
            return .refused(error)
        }
    }

    private mutating func queueUntilCertificateArrives(
        _ bytes: [UInt8], age: MonotonicTime.Duration, at now: Now
    )
        -> AnnouncementAcceptResult
    {
        guard let announcement = try? Announcement(canonical: bytes) else { return .stale }
        guard waiting.count < capacity.waiting else {
            return .refused(
                .full("announcements without certificate", limit: capacity.waiting))
        }
        waiting.append(
            PendingAnnouncement(
                certificateHash: announcement.certificateHash, bytes: bytes, age: age,
                arrived: now.monotonic))
        return .waits(certificateHash: announcement.certificateHash)
    }

    /// Records `incarnation`, the number of the instance's sidecar process, unless a higher one is known. The store retains the
    /// number at least until `until`.
    private mutating func recordHighestIncarnation(
        of instance: InstanceID, incarnation: UInt64, retainUntil until: MonotonicTime, at now: MonotonicTime
    ) throws(AnnouncementStoreError) {
        guard var memory = memories[instance] else {
            if memories.count >= capacity.instances { evictOldestInstances(at: now) }
            guard memories.count < capacity.instances else {
                throw .full("instances", limit: capacity.instances)
            }
            memories[instance] = InstanceIncarnationRecord(incarnation: incarnation, until: until)
            return
        }
        memory.incarnation = max(memory.incarnation, incarnation)
        memory.until = max(memory.until, until)
        memories[instance] = memory
    }

    /// Frees space by forgetting instances whose records have expired. If that isn't enough, also forgets the oldest instances
    /// that are no longer announced, up to a quarter of the capacity. At worst, a peer that missed a forgotten instance's exit
    /// keeps dialling the instance until its announcement expires.
    private mutating func evictOldestInstances(at now: MonotonicTime) {
        memories = memories.filter { !$0.value.isExpired(at: now) }
        let quarter = max(1, capacity.instances / 4)
        guard memories.count > capacity.instances - quarter else { return }
        let past = memories.filter { $0.value.topics.isEmpty }.sorted { $0.value.until < $1.value.until }
        for (instance, _) in past.prefix(quarter) { memories[instance] = nil }
    }
}

// MARK: - Tombstones and expiry

extension AnnouncementStore {
    /// Applies a tombstone (an instance's signed exit notice), and removes the announcements that it cancels. Returns nil if an
    /// equal or newer tombstone is already stored, or if the instance can't have any announcements.
    ///
    /// - Parameter chain: the verified chain of the leaf certificate that signed the tombstone.
    package mutating func applyTombstone(
        _ bytes: [UInt8], chain: VerifiedCertificateChain, at now: MonotonicTime
    ) throws(AnnouncementStoreError) -> StoredTombstone? {
        let tombstone: Tombstone
        do {
            tombstone = try Tombstone(canonical: bytes)
            try tombstone.verify(certificate: chain.leaf)
        } catch { throw .announcement(error) }
        guard !chain.topics.isEmpty || memories[tombstone.instance] != nil else { return nil }
        if let known = memories[tombstone.instance]?.tombstone?.tombstone,
            (known.incarnation, known.sequence) >= (tombstone.incarnation, tombstone.sequence)
        {
            return nil
        }
        // Retain the exit notice (tombstone) for as long as an announcement lives. Another node may hold one of the cancelled
        // announcements for that long after receiving it.
        try recordHighestIncarnation(
            of: tombstone.instance, incarnation: tombstone.incarnation,
            retainUntil: now + Limits.announcementLife,
            at: now)
        let burial = StoredTombstone(
            tombstone: tombstone, bytes: bytes, id: AnnouncementStore.gossipUpdateID(of: bytes),
            leaf: chain.leaf.encoded,
            issuer: chain.issuer.encoded, topics: chain.topics,
            wasOfferedToPools: entries(of: tombstone.instance).contains { $0.announcement.isOfferedToPools })
        memories[tombstone.instance]?.tombstone = burial
        for topic in memories[tombstone.instance]?.topics ?? [] {
            guard let entry = entries[topic]?[tombstone.instance], tombstone.cancels(entry.announcement)
            else {
                continue
            }
            remove(entry.announcement)
        }
        return burial
    }

    /// Restores the facts about instances that an earlier node process saved to disk. Skips the signed exit notices (tombstones)
    /// that can no longer be verified.
    package mutating func restore(_ saved: [ExitedInstanceRecord], at now: Now) {
        for item in saved where item.until > now.wall {
            let left = min(now.wall.duration(until: item.until), Limits.announcementLife)
            guard
                (try? recordHighestIncarnation(
                    of: item.instance, incarnation: item.incarnation, retainUntil: now.monotonic + left,
                    at: now.monotonic)) != nil
            else { return }
            // Skip the exit notice (tombstone) if the instance's certificate doesn't allow any announcements. Earlier nodes saved
            // exit notices for such instances too.
            guard let end = item.tombstone, (try? Certificate(canonical: end.leaf))?.topics.isEmpty == false,
                let chain = try? addCertificateChain(leaf: end.leaf, issuer: end.issuer, at: now)
            else { continue }
            _ = try? applyTombstone(end.bytes, chain: chain, at: now.monotonic)
        }
    }

    /// Removes expired announcements, including those that are still waiting for their certificate.
    package mutating func removeExpiredAnnouncements(at now: MonotonicTime) {
        waiting.removeAll { $0.until <= now }
        if let nextExpiry, nextExpiry <= now { removeEntries { $0.expires <= now } }
    }

    /// Removes expired certificates, and forgets each instance whose announcements have expired on all hosts. This scans
    /// everything, so it should be called only occasionally.
    package mutating func removeExpiredInstancesAndChains(at now: Now) {
        memories = memories.filter { !$0.value.isExpired(at: now.monotonic) }
        chains = chains.filter { $0.value.isValid(at: now.wall) }
    }

    private mutating func removeEntries(where isOver: (Entry) -> Bool) {
        for entry in allEntries where isOver(entry) { remove(entry.announcement) }
        nextExpiry = entries.values.flatMap { $0.values.map(\.expires) }.min()
    }

    private mutating func remove(_ announcement: Announcement) {
        let instance = announcement.instance
        let topic = announcement.topic
        guard entries[topic]?.removeValue(forKey: instance) != nil else { return }
        if entries[topic]?.isEmpty == true { entries[topic] = nil }
        memories[instance]?.topics.remove(topic)
        announcementCount -= 1
    }
}
