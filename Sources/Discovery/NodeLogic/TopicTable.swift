// The node's state machine: registrations, subscriptions, and when the node is no longer needed.
//
// Theory of operation
//
//   A client is a connection. A sidecar registers one instance on it: its announcements, and a tombstone
//   that the node publishes the moment the sidecar's process ends. The end of a connection alone buries
//   nobody: the sidecar lives, and comes back. The shell therefore tells of both, `disconnected` when
//   the connection goes and `processEnded` when the process behind it does.
//
//   Subscribers get what there is at once, and then each change, as the original bytes. The chain that
//   an announcement names goes before it, once per client.
//
//   When a process has ended and its instance hasn't come back after `Limits.instanceReturnDelay`, the
//   shell is told, and removes the instance's directory if its launcher is gone too.
//
//   Files: AnnouncementStore (what is believed), TopicTable+Registration, TopicTable+Topics,
//   TopicTable+Neighbours, TopicTable+Updates, TopicTable+Listening, TopicTable+Hosts, TopicTable+Absence,
//   TopicTable+Reach, TopicTable+Policy, TopicTable+Guests, TopicTable+GuestList, TopicTable+AsGuest.

import Identity
import Primitives
import SidecarProtocol
import Workloads

package struct TopicTable: Sendable {
    /// A connection, by the number that the shell gave it.
    package struct Client: Hashable, Sendable {
        package let number: UInt64
        package init(number: UInt64) { self.number = number }
    }

    /// A connection to the node of another host, by the number that the shell gave it.
    package struct Neighbour: Hashable, Sendable {
        package let number: UInt64
        package init(number: UInt64) { self.number = number }
    }

    package enum Input: Sendable {
        case connected(Client, userID: UInt32)
        case message(Client, ClientMessage)
        case disconnected(Client)
        /// Told once for each client that registered, after or before `disconnected`.
        case processEnded(Client)
        /// The domain whose certificates are believed: before the first registration, and when it changes.
        case trust(TrustBundle, DiscoveryKey)
        /// The records that an earlier node has left; after `trust`.
        case saved([SavedMemory])
        /// The saved signed policy, once for each of two that conflict; after `trust`.
        case savedPolicy([UInt8])
        /// A node of another host is connected, has proven to be that host's, says something, is gone.
        case neighbourCame(Neighbour, host: String? = nil)
        case neighbourSaid(Neighbour, NodeMessage)
        case neighbourLeft(Neighbour)
        /// A guest's node has connected. Its messages and its end are reported like a neighbour's.
        case guestCame(Neighbour, issuer: Certificate)
        /// This host's announcement, and its certificate chain.
        case announceHost([UInt8], CertificateChain)
        /// Another host's announcement on the local network.
        case discovered(LANAnnouncement)
        /// A neighbour's host, by its certificate: it has come, or gone.
        case hostIsLinked(String, issuerKeyID: [UInt8], Bool)
        /// A host has told its time.
        case hostClock(String, issuerKeyID: [UInt8], WallTime)
        /// The host was probed, and didn't answer.
        case hostIsSilent(String)
        /// The hosts that an earlier node knew; after `trust`.
        case savedHosts([UInt8])
        /// Where others reach this host's sidecars through this node; empty where they can't.
        case reachable([Endpoint])
        /// The relays for callers that can't connect to this host; the hosts through which its sidecars may call those
        /// that it can't connect to; and whether others connect to this host.
        case relays([Endpoint], detours: [Endpoint] = [], isOpen: Bool = false)
        /// This host's zone by the config file.
        case zone(Zone?)
        /// The zone by the host's labels, as an earlier node kept it.
        case savedZone(Zone?)
        case deadline
    }

    package enum Effect: Hashable, Sendable {
        case send(Client, NodeMessage)
        /// Add this to what the next node must know (`SavedMemory`); completes before a `send` that follows it.
        case persist([UInt8])
        /// Keep this signed policy. A second one of the same epoch is kept beside the first.
        case persistPolicy([UInt8])
        /// The instance has come (again): keep its directory, and watch its launcher.
        case instanceCame(InstanceID, directory: String, launcher: Int32)
        /// The instance hasn't come back: remove its directory once its launcher is gone.
        case instanceLeft(InstanceID, directory: String)
        case tell(Neighbour, NodeMessage)
        /// Take another neighbour in the place of this one, which isn't wanted for a while.
        case replace(Neighbour, because: String)
        /// Close a guest's connection, once the guest has had time to read what it was told.
        case dismiss(Neighbour, because: String)
        /// Announce this host again, as one that listens to these topics.
        case listen(HostTopics)
        /// See whether any of this host's ports takes a connection.
        case seek(String, [Endpoint])
        /// Announce this host again, as one that misses others.
        case miss([UInt8])
        /// Persist the known hosts, whose set or addresses have changed.
        case persistHosts([UInt8])
        /// Keep this host's zone by its labels, for the next node.
        case persistZone(Zone?)
        /// A neighbour wants to know whether it can be reached at this port.
        case probe(Neighbour, port: UInt16)
        /// A neighbour's issuer wants a new certificate of the root, or has got it.
        case renewIssuer(Neighbour, request: [UInt8])
        case takeIssuer([UInt8])
        /// The neighbour has tried this port of ours, and sees this host there.
        case wasProbed(Neighbour, isReached: Bool, seenAt: Endpoint?)
        /// First flights to this client's instance are made for this key.
        case answers(Client, TopicID, X25519PublicKey, of: InstanceID)
        /// The connection that bears this number is this client's.
        case awaits(Client, CallNumber)
        /// The neighbour wants its callees to be called through this node, or says whether it does that for us.
        case relay(Neighbour, [RelayedCallee], isAll: Bool)
        case isRelay(Neighbour, Bool)
        /// A call to this client waits at a neighbour's.
        case fetch(Client, CallNumber, from: Neighbour)
        /// A call to an instance of another neighbour's host waits there, and goes on through this one.
        case passOn(CallNumber, to: InstanceID, from: Neighbour)
        /// Read the config file, and then answer this client.
        case reload(Client)
        /// Let a host in by this secret, and then answer this client. A guest token has no duration.
        case invite(
            Client, InvitationSecret, for: MonotonicTime.Duration?, addresses: [JoinToken.Address] = [])
        case stop
        case log(LogLevel, String)
    }

    struct ClientState: Sendable {
        var userID: UInt32
        var topics: Set<TopicID> = []
        /// Whether it is told of policies.
        var hearsPolicy = false
        /// Hashes of the leaves that it was sent.
        var certificates: Set<[UInt8]> = []
    }

    struct Registration: Sendable {
        var owner: Client
        var incarnation: UInt64
        var chain: AnnouncementStore.Chain
        /// Nil once it was published at the instance's own request.
        var tombstone: [UInt8]?
        var topics: Set<TopicID>
        var directory: String
    }

    struct NeighbourState: Sendable {
        /// The host's name, by its certificate.
        let host: String?
        let came: MonotonicTime
        /// The neighbour's guests, by key ID.
        var guests: [[UInt8]: KnownGuest] = [:]
        /// On a guest: whether this host has accepted it.
        var hasAccepted: Bool = false
        /// Rate limits on the neighbour's requests for updates, and on its comparisons of inventories.
        var asked = TokenBucket(burst: Limits.updatesAskedBurst, perSecond: Limits.updatesAskedPerSecond)
        var compared = TokenBucket(
            burst: Limits.updatesComparedBurst, perSecond: Limits.updatesComparedPerSecond)
    }

    struct Departure: Sendable {
        var directory: String
        var due: MonotonicTime
    }

    let ownUserID: UInt32
    let capacity: NodeCapacity
    var store: AnnouncementStore?
    var clients: [Client: ClientState] = [:]
    var subscribers: [TopicID: Set<Client>] = [:]
    var neighbours: [Neighbour: NeighbourState] = [:]
    /// For each neighbour and guest, the hashes of the leaves that it was sent, or has sent.
    var sentChains: [Neighbour: Set<[UInt8]>] = [:]
    var guests = Guests()
    /// Whether this node is itself a guest's.
    var isGuest: Bool = false
    var listening = Listening()
    var updates = UpdateIndex()
    /// Nil before the trust domain is known.
    var policy: PolicyExchange<PolicyPeer>?
    var bundle: TrustBundle?
    var registrations: [InstanceID: Registration] = [:]
    var departures: [InstanceID: Departure] = [:]
    /// Nil before the trust domain is known.
    var knownHosts: KnownHosts?
    var ownHost: SPIFFEIdentity?
    /// Connections with each host's node.
    var linkedHosts: [String: Int] = [:]
    /// Hosts whose connection has ended, until they say something new.
    var lostHosts: Set<String> = []
    var absences = Absences()
    var reachableEndpoints: [Endpoint] = []
    var zones = Zones()
    var relays: [Endpoint] = []
    var detours = Detours()
    /// The neighbour from whom each instance was last heard of.
    var ways: [InstanceID: Neighbour] = [:]
    var passedCalls = PassedCalls()
    private var nextForgetting: MonotonicTime?

    /// - Parameter ownUserID: the node's; only this user, or root, may stop it.
    package init(ownUserID: UInt32, capacity: NodeCapacity = NodeCapacity()) {
        self.ownUserID = ownUserID
        self.capacity = capacity
    }

    package mutating func handle(_ input: Input, at now: Now, effects: inout [Effect]) {
        switch input {
        case .connected(let client, let userID): clients[client] = ClientState(userID: userID)
        case .message(let client, let message):
            guard clients[client] != nil else { return }
            handle(message, from: client, at: now, effects: &effects)
        case .disconnected(let client):
            disconnected(client)
            reviewTopics(at: now.monotonic, effects: &effects)
            policyPeerLeft(.client(client), at: now.monotonic, effects: &effects)
        case .processEnded(let client): processEnded(client, at: now, effects: &effects)
        case .trust(let bundle, let discoveryKey): trust(bundle, discoveryKey, at: now, effects: &effects)
        case .saved(let memories): store?.restore(memories, at: now)
        case .savedPolicy(let bytes): savedPolicy(bytes, effects: &effects)
        case .neighbourCame(let neighbour, let host):
            neighbourCame(neighbour, host, at: now, effects: &effects)
        case .neighbourSaid(let neighbour, let message):
            neighbourSaid(message, neighbour, at: now, effects: &effects)
        case .guestCame(let link, let issuer): guestCame(link, issuer, at: now, effects: &effects)
        case .neighbourLeft(let neighbour):
            if let state = neighbours.removeValue(forKey: neighbour) {
                guests.strand(state.guests.values, at: now.monotonic)
                if state.hasAccepted { hostLeft(effects: &effects) }
            }
            sentChains[neighbour] = nil
            guestLeft(neighbour, at: now.monotonic)
            updates.left(neighbour)
            reviewTopics(at: now.monotonic, effects: &effects)
            policyPeerLeft(.neighbour(neighbour), at: now.monotonic, effects: &effects)
        case .announceHost(let bytes, let chain): announceHost(bytes, chain, at: now, effects: &effects)
        case .discovered(let lanAnnouncement): discovered(lanAnnouncement, at: now, effects: &effects)
        case .hostIsLinked(let name, let keyID, let isLinked):
            hostIsLinked(name, issuerKeyID: keyID, isLinked, at: now, effects: &effects)
        case .hostClock(let name, let keyID, let time):
            knownHosts?.note(time, of: name, issuerKeyID: keyID, at: now.wall)
        case .hostIsSilent(let name): isSilent(name, at: now, effects: &effects)
        case .savedHosts(let bytes): savedHosts(bytes)
        case .reachable(let endpoints): reachable(at: endpoints, now.monotonic, effects: &effects)
        case .relays(let relays, let detours, let isOpen):
            relayed(by: relays, Detours(endpoints: detours, isOpen: isOpen), effects: &effects)
        case .zone(let zone): change(Zones(configured: zone, labelled: zones.labelled), effects: &effects)
        case .savedZone(let zone): zones.labelled = zone
        case .deadline: deadline(at: now, effects: &effects)
        }
    }

    private mutating func handle(
        _ message: ClientMessage, from client: Client, at now: Now, effects: inout [Effect]
    ) {
        switch message {
        case .register(let registration), .renew(let registration):
            do {
                try register(registration, from: client, at: now, effects: &effects)
                if clients[client]?.hearsPolicy == false { sendOpeningMessages(client, effects: &effects) }
            } catch {
                effects.append(.log(.warning, "registration refused: \(error)"))
                effects.append(.send(client, .refused("registration refused: \(error)")))
            }
        case .withdraw(let tombstone): withdraw(tombstone, from: client, at: now, effects: &effects)
        case .subscribe(let topic):
            subscribe(client, to: topic, effects: &effects)
            reviewTopics(at: now.monotonic, effects: &effects)
        case .unsubscribe(let topic):
            unsubscribe(client, from: topic)
            reviewTopics(at: now.monotonic, effects: &effects)
        case .certificateRequest(let hash):
            if let chain = store?.chain(hash) {
                effects.append(.send(client, chain.message))
            } else {
                effects.append(.send(client, .refused("unknown certificate \(hash.prefix(8).hex)")))
            }
        case .stop:
            if isOperator(client, "stop this node", effects: &effects) { effects.append(.stop) }
        case .reload:
            if isOperator(client, "change this node's configuration", effects: &effects) {
                effects.append(.reload(client))
            }
        case .invite(let secret, let duration):
            if isOperator(client, "invite hosts", effects: &effects) {
                effects.append(.invite(client, secret, for: duration))
            }
        case .inviteGuests(let secret, let addresses):
            if isOperator(client, "invite guests", effects: &effects) {
                effects.append(.invite(client, secret, for: nil, addresses: addresses))
            }
        case .guests(let keyID): effects.append(.send(client, .guest(guestPage(after: keyID, at: now))))
        case .hosts: effects.append(.send(client, .hosts(hosts(at: now))))
        case .call(let route): call(route, from: client, effects: &effects)
        case .zone(let zone):
            if isOperator(client, "set this host's zone", effects: &effects) {
                change(Zones(configured: zones.configured, labelled: zone), effects: &effects)
            }
        case .status: effects.append(.send(client, .status(status)))
        case .policy(let message): policyMessage(message, from: client, at: now, effects: &effects)
        case .unknown: break
        }
    }

    /// Whether the client is the node's own user or root; any other is sent a refusal.
    private func isOperator(_ client: Client, _ what: String, effects: inout [Effect]) -> Bool {
        guard let user = clients[client]?.userID, user == ownUserID || user == 0 else {
            effects.append(.send(client, .refused("only user \(ownUserID) or root may \(what)")))
            return false
        }
        return true
    }

    /// The process id is the shell's to fill in.
    package var status: NodeStatus {
        NodeStatus(
            processID: 0, registrations: UInt64(registrations.count),
            subscriptions: UInt64(clients.values.reduce(0) { $0 + $1.topics.count }),
            announcements: UInt64(
                (store?.announcementCount ?? 0) - (store?.hostAnnouncements.count ?? 0)),
            tombstones: UInt64(store?.tombstoneCount ?? 0),
            certificates: UInt64(store?.certificateCount ?? 0),
            neighbours: UInt64(neighbours.values.count { !isGuest || $0.hasAccepted }))
    }

    /// Nobody is connected or registered, and nothing is left to be done for those who were.
    package var isIdle: Bool { clients.isEmpty && registrations.isEmpty && departures.isEmpty }

    package var hasTrust: Bool { store != nil }

    var sortedNeighbours: [Neighbour] { neighbours.keys.sorted { $0.number < $1.number } }

    /// All that the next node must know, to be rewritten in place of what was added bit by bit.
    package func savedMemories(at now: Now) -> [UInt8] {
        (store?.memories ?? [:]).flatMap { instance, memory in
            memory.tombstone == nil ? [] : SavedMemory(instance, memory, at: now).encoded()
        }
    }

    // MARK: Time

    package var nextDeadline: MonotonicTime? {
        [
            store?.nextExpiry, departures.values.map(\.due).min(), nextForgetting, policy?.nextDeadline,
            listening.nextDeadline, updates.nextDeadline, absences.nextDeadline, guests.ended.first?.due,
        ].compactMap { $0 }.min()
    }

    private mutating func deadline(at now: Now, effects: inout [Effect]) {
        policyDeadline(at: now.monotonic, effects: &effects)
        listeningDeadline(at: now.monotonic, effects: &effects)
        updateDeadline(at: now, effects: &effects)
        absenceDeadline(at: now.monotonic, effects: &effects)
        guestDeadline(at: now, effects: &effects)
        store?.expire(at: now.monotonic)
        reviewSize(at: now.monotonic)
        if now.monotonic >= nextForgetting ?? now.monotonic {
            store?.forget(at: now)
            nextForgetting =
                store?.memories.isEmpty == false ? now.monotonic + Limits.nodeForgettingDuration : nil
        }
        for (instance, departure) in departures where departure.due <= now.monotonic {
            departures[instance] = nil
            effects.append(.instanceLeft(instance, directory: departure.directory))
        }
    }

    private mutating func trust(
        _ bundle: TrustBundle, _ discoveryKey: DiscoveryKey, at now: Now, effects: inout [Effect]
    ) {
        if store != nil { effects.append(.log(.notice, "the trust bundle has changed")) }
        // Updates that were refused may be trusted now.
        updates.forgetSubjects()
        policyTrust(bundle)
        if store?.follow(bundle, discoveryKey, at: now) == true { return }
        store = AnnouncementStore(
            bundle: bundle, discoveryKey: discoveryKey, capacity: capacity,
            memories: store?.memories ?? [:])
        if knownHosts?.domain != bundle.id { knownHosts = KnownHosts(domain: bundle.id) }
    }
}

extension AnnouncementStore.Chain {
    var message: NodeMessage { .certificate(leaf: leaf.encoded, issuer: issuer.encoded) }
}
