// A node's state for the pools that its own pool is linked to. A domain without links has none of this state.

import Identity
import Primitives
import SidecarProtocol
import Workloads

struct LinkedPools: Sendable {
    /// The policy's usable links. A link has no entry in `pools` until its anchor has arrived.
    var links: [PoolLinkID: PoolLink] = [:]
    var pools: [PoolLinkID: LinkedPool] = [:]
    var connections: [PoolConnectionID: ForeignConnection] = [:]
    /// The local sidecars that follow each link, and the services that they subscribe to. A sidecar may know a link before its node.
    var followers: [PoolLinkID: [TopicTable.ClientConnectionID: Set<WorkloadName>]] = [:]
    /// The connections that subscribe to each topic of this pool.
    var foreignSubscribers: [TopicID: Set<PoolConnectionID>] = [:]
    /// The keys of `foreignSubscribers`. Topics that have lost their subscribers are removed at the next periodic check.
    var foreignTopics: TopicBloomFilter = TopicBloomFilter()
    /// The earliest time at which this host announces itself again for new foreign subscriptions, and whether any are waiting.
    var nextTopicAnnouncement: MonotonicTime = MonotonicTime(nanoseconds: 0)
    var hasUnannouncedTopics: Bool = false
    /// This pool's announced hosts, by name, as they are offered to the linked pools.
    var ownHosts: [String: ForeignHost] = [:]
    /// The links of which a document is being requested from a neighbour.
    var offers: [PoolLinkID: NeighbourOfferQueue] = [:]
    /// The incomplete documents from hosts of the local pool.
    var assemblers: [TopicTable.NeighbourConnectionID: PoolDocumentAssembler] = [:]
    var lastDial: UInt64 = 0
    /// The time of the next periodic check, and the earliest time at which any timer is due.
    var nextCheck: MonotonicTime?
    var nextDeadline: MonotonicTime?

    mutating func wake(at time: MonotonicTime?) {
        nextDeadline = .earlier(nextDeadline, time)
    }

    /// The services of a pool that this host's sidecars subscribe to.
    func wantedServices(of link: PoolLinkID) -> Set<WorkloadName> {
        Set((followers[link] ?? [:]).values.joined())
    }

    func clients(following link: PoolLinkID, subscribedTo name: WorkloadName? = nil) -> [TopicTable
        .ClientConnectionID]
    {
        (followers[link] ?? [:]).filter { name.map($0.value.contains) ?? true }.keys.sorted {
            $0.number < $1.number
        }
    }

    func connections(of link: PoolLinkID, where isWanted: (ForeignConnection) -> Bool) -> [PoolConnectionID] {
        (pools[link]?.connections ?? []).filter { connections[$0].map(isWanted) == true }
    }
}

struct LinkedPool: Sendable {
    var record: PoolRecord
    /// The connections with this pool and the dials to it, oldest first.
    var connections: [PoolConnectionID] = []
    var dialler: PoolDialler = PoolDialler()
    /// Whether this host is one of those that stay connected without subscriptions, so that revocations cross. Nil until this host
    /// has announced itself.
    var carriesTrust: Bool?
    var due: MonotonicTime?
    /// The IDs of the host entries that the neighbours will be offered at `hostOfferDue`.
    var newHosts: [UInt64] = []
    var hostOfferDue: MonotonicTime?
    /// Whether an instance was refused or dropped that may be valid after the next change of the pool's trust.
    var hasRefusedInstances: Bool = false
    var instances: ForeignInstances = ForeignInstances()
    /// The endpoints that the sidecars were last given as relays.
    var detours: [Endpoint] = []
    var allowance: PoolAllowance = PoolAllowance()
}

struct ForeignConnection: Sendable {
    let link: PoolLinkID
    /// The address that this host has dialled; nil for an accepted connection.
    var address: JoinToken.Address?
    /// The peer's certificates; nil until the handshake has completed.
    var chain: CertificateChain?
    var endpoint: Endpoint?
    /// When the handshake completed.
    var since: MonotonicTime
    /// Whether the peer is a host of the linked pool. Until then, only that pool's and this pool's statements are exchanged.
    var isVerified: Bool = false
    /// Whether the peer has verified this host, and has asked for this pool's documents.
    var isFollowing: Bool = false
    /// The earlier connections from the same host, which are closed if this connection lasts.
    var replaces: [PoolConnectionID] = []
    /// The services of this pool that the peer subscribes to.
    var subscriptions: Set<WorkloadName> = []
    var assembler: PoolDocumentAssembler = PoolDocumentAssembler()

    var issuerKeyID: [UInt8]? { chain?.leaf.issuerKeyID }

    var payer: PoolAllowance.Payer {
        if isVerified, let issuerKeyID { .host(issuerKeyID) } else { .unverified(endpoint?.address) }
    }

    /// Whether this host has dialled the connection, and may send its subscriptions over it.
    var isUsableForCalls: Bool { isVerified && address != nil }
}

/// The instances of one linked pool's services that this host subscribes to. They are never gossiped.
struct ForeignInstances: Sendable {
    private struct Entry: Sendable {
        let kind: PoolDocument.Kind
        let sent: CertifiedMessage
        /// The sidecar's incarnation, and the sequence number of its announcement or tombstone.
        let version: (UInt64, UInt64)
        let arrived: MonotonicTime
        let expires: MonotonicTime
    }

    private var entries: [WorkloadName: [InstanceID: Entry]] = [:]

    private var count: Int { entries.values.reduce(0) { $0 + $1.count } }

    /// The live instances of each service.
    func announced(at now: MonotonicTime) -> [WorkloadName: Set<InstanceID>] {
        entries.mapValues { Set($0.filter { $0.value.kind == .instance && now < $0.value.expires }.keys) }
    }

    /// Stores an announcement or a tombstone. Returns false if it is outdated, or if there is no room.
    mutating func store(
        _ kind: PoolDocument.Kind, _ sent: CertifiedMessage, of instance: InstanceID, in name: WorkloadName,
        version: (UInt64, UInt64),
        life: MonotonicTime.Duration, at now: MonotonicTime
    ) -> Bool {
        if let known = entries[name]?[instance] {
            guard
                version > known.version
                    || version == known.version && kind == .tombstone && known.kind == .instance
            else { return false }
        } else if !hasRoom(for: name) {
            removeAll { $0.kind == .tombstone || $0.expires <= now }
            guard hasRoom(for: name) else { return false }
        }
        entries[name, default: [:]][instance] = Entry(
            kind: kind, sent: sent, version: version, arrived: now, expires: now + life)
        return true
    }

    private func hasRoom(for name: WorkloadName) -> Bool {
        entries[name]?.count ?? 0 < Limits.providersMaximum
            && count < Limits.poolInstancesMaximum
    }

    func documents(of name: WorkloadName, at now: MonotonicTime) -> [PoolDocument] {
        (entries[name] ?? [:]).sorted { $0.key.bytes.lexicographicallyPrecedes($1.key.bytes) }.compactMap {
            _, entry in
            var sent: CertifiedMessage = entry.sent
            sent.age = sent.age + (now - entry.arrived)
            return now < entry.expires ? PoolDocument(entry.kind, sent.encoded()) : nil
        }
    }

    mutating func remove(_ name: WorkloadName) { entries[name] = nil }

    mutating func removeExpired(at now: MonotonicTime) { removeAll { $0.expires <= now } }

    /// Returns whether any instance was removed.
    mutating func removeUntrusted(by record: PoolRecord) -> Bool {
        let before: Int = count
        removeAll { entry in
            guard entry.kind == .instance, let leaf = try? Certificate(canonical: entry.sent.leaf),
                let issuer = try? Certificate(canonical: entry.sent.issuer)
            else { return false }
            return !record.stillTrusts(CertificateChain(leaf: leaf, issuer: issuer))
        }
        return count < before
    }

    private mutating func removeAll(where isOver: (Entry) -> Bool) {
        entries = entries.mapValues { $0.filter { !isOver($0.value) } }.filter { !$0.value.isEmpty }
    }
}

extension Limits {
    /// The number of a pool's hosts that stay connected to a linked pool without any subscription.
    static let poolTrustCarriers: Int = 3
    /// The number of a linked pool's hosts to which a subscriber or a trust carrier stays connected. With a single connection, a stolen
    /// host at its other end could withhold its own removal.
    static let poolDialledConnections: Int = 2
    /// The number of connections that one host of another pool may have opened, until its latest connection replaces the others.
    static let poolConnectionsOfHostMaximum: Int = 4
    /// How long new host entries are collected before the neighbours are offered them, because a pool's hosts arrive one by one.
    static let poolHostOfferDelay: MonotonicTime.Duration = .milliseconds(200)
    /// The least interval between the announcements of this host that foreign subscriptions cause.
    static let poolTopicAnnouncementInterval: MonotonicTime.Duration = .milliseconds(250)
    /// How long a peer that can't be verified may exchange statements, and how many such peers one link may have.
    static let poolCatchUpDuration: MonotonicTime.Duration = .seconds(5)
    static let poolCatchUpsMaximum: Int = 16
    static let poolCheckInterval: MonotonicTime.Duration = .seconds(60)
}
