// The node's state machine: registrations, subscriptions, and detecting when the node is no longer needed.
//
// Theory of operation
//
//   A client is a local connection to the node. Over its connection, a sidecar registers one instance: the instance's
//   announcements, and a tombstone (a notice that the instance is gone). The node publishes the tombstone as soon as the
//   sidecar's process exits. A closed connection isn't enough, because the sidecar may be alive and reconnect. The I/O layer
//   therefore reports both events: `disconnected` when the connection closes, and `processEnded` when the process exits.
//
//   Subscribers immediately receive the stored announcements, and then each change, as the original bytes. Each client is
//   normally sent a
//   certificate chain once, before the announcement that needs it.
//
//   If a process has exited and its instance hasn't registered again after `Limits.instanceReturnDelay`, the I/O layer is
//   notified. That layer removes the instance's directory if the instance's launcher has exited too.
//
//   Files: AnnouncementStore (the verified announcements), TopicTable+Registration, TopicTable+Topics,
//   TopicTable+Neighbours, TopicTable+Updates, TopicTable+Listening, TopicTable+Hosts, TopicTable+Absence,
//   TopicTable+Reach, TopicTable+Policy, TopicTable+Guests, TopicTable+GuestList, TopicTable+AsGuest, and Pools/.

import Identity
import Primitives
import SidecarProtocol
import Workloads

package struct TopicTable: Sendable {
    /// A local client's connection, identified by a number that the I/O layer assigns.
    package struct ClientConnectionID: Hashable, Sendable {
        package let number: UInt64
        package init(number: UInt64) { self.number = number }
    }

    /// A connection to another host's node, identified by a number that the I/O layer assigns.
    package struct NeighbourConnectionID: Hashable, Sendable {
        package let number: UInt64
        package init(number: UInt64) { self.number = number }
    }

    package enum Input: Sendable {
        case connected(ClientConnectionID, userID: UInt32)
        case message(ClientConnectionID, ClientMessage)
        case disconnected(ClientConnectionID)
        /// A client's process has exited, or a client whose process isn't watched has disconnected. May be reported before or
        /// after `disconnected`, and more than once.
        case processEnded(ClientConnectionID)
        /// Sets the domain whose certificates are trusted. Sent before the first registration, and whenever the trust bundle changes.
        case trust(TrustBundle, DiscoveryKey)
        /// Restores the instance records that a previous node process saved. Sent after `trust`.
        case saved([ExitedInstanceRecord])
        /// Restores a signed access policy from disk. Sent after the `trust` input, once for each policy in force.
        case savedPolicy([UInt8])
        /// A connection to another host's node was established and authenticated. `neighbourSaid` reports a message on such a
        /// connection, and `neighbourLeft` reports that the connection has closed.
        case neighbourCame(NeighbourConnectionID, host: String? = nil)
        case neighbourSaid(NeighbourConnectionID, NodeMessage)
        case neighbourLeft(NeighbourConnectionID)
        /// The node of a guest (a container that joined without being a host) has connected. As for a host, `neighbourSaid` and
        /// `neighbourLeft` report the guest's messages and its disconnection.
        case guestCame(NeighbourConnectionID, issuer: Certificate)
        /// This host's announcement, and its certificate chain.
        case announceHost([UInt8], CertificateChain)
        /// Another host's announcement was received on the local network.
        case discovered(LANAnnouncement)
        /// A connection to a host has opened (true) or closed (false). The host's name comes from its certificate.
        case hostIsLinked(String, issuerKeyID: [UInt8], Bool)
        /// A host has reported its wall-clock time.
        case hostClock(String, issuerKeyID: [UInt8], WallTime)
        /// The named host has disconnected, and didn't accept a test connection at any of its endpoints.
        case hostIsSilent(String)
        /// Restores the known hosts that a previous node process saved. Sent after `trust`.
        case savedHosts([UInt8])
        /// Sets the endpoints of this node through which peers can reach this host's sidecars; empty if there are none.
        case reachable([Endpoint])
        /// Sets the relays through which callers can reach this host if they can't connect directly. `detours` are the relays for
        /// outgoing calls from local sidecars to unreachable hosts. `isOpen` is whether other hosts can connect to this host
        /// directly.
        case relays([Endpoint], detours: [Endpoint] = [], isOpen: Bool = false)
        /// Sets this host's zone as given in the config file.
        case zone(Zone?)
        /// Restores this host's zone (its group of nearby hosts), which a previous node process took from the host's labels and saved.
        case savedZone(Zone?)
        case pool(PoolInput)
        case deadline
    }

    package enum Effect: Hashable, Sendable {
        case send(ClientConnectionID, NodeMessage)
        /// Append this encoded `ExitedInstanceRecord` to the file that the node reads after a restart. The write completes before
        /// any later `send` effect.
        case persist([UInt8])
        /// Save all access policies that this node holds, because the given signed policy has just been added.
        case persistPolicy([UInt8])
        /// The instance has registered, or registered again. Keep the instance's directory, and watch its launcher process.
        case instanceCame(InstanceID, directory: String, launcher: Int32)
        /// The instance has exited and hasn't registered again. Remove the instance's directory once its launcher has exited.
        case instanceLeft(InstanceID, directory: String)
        case tell(NeighbourConnectionID, NodeMessage)
        /// Connect to another node instead of this neighbour, and avoid this neighbour for a while.
        case replace(NeighbourConnectionID, because: String)
        /// Close the connection to a container that joined without being a host. First give the container time to read its messages.
        case dismiss(NeighbourConnectionID, because: String)
        /// Announce this host to the other hosts again, with this Bloom filter of the topics that the host subscribes to.
        case listen(TopicBloomFilter)
        /// Test whether the host with this name accepts a connection at any of these endpoints.
        case seek(String, [Endpoint])
        /// Announce this host again, with a new list of the hosts that it can't reach. Each unreachable host is identified by the
        /// ID of its latest announcement, and the bytes are those IDs concatenated.
        case miss([UInt8])
        /// Persist this encoded list of known hosts.
        case persistHosts([UInt8])
        /// Save the zone that this host's labels specify, so that the node can restore it after a restart.
        case persistZone(Zone?)
        /// Test whether the neighbour can be reached at this port, as it has requested.
        case probe(NeighbourConnectionID, port: UInt16)
        /// A connected host asks for a new certificate for its certificate authority, signed by a root key. `takeIssuer` means
        /// that this host has received such a renewed certificate for itself.
        case renewIssuer(NeighbourConnectionID, request: [UInt8])
        case takeIssuer([UInt8])
        /// The neighbour has probed this host's port. `isReached` is whether it could connect, and `seenAt` is this host's
        /// endpoint as the neighbour sees it.
        case wasProbed(NeighbourConnectionID, isReached: Bool, seenAt: Endpoint?)
        /// Register the static public key of a local workload instance. The node uses the key to recognize a first handshake
        /// message that is meant for the instance, and then passes the connection on.
        case answers(ClientConnectionID, TopicID, X25519PublicKey, of: InstanceID)
        /// The local client has asked a workload to connect back with this callback ID. Hand that connection to the client when
        /// it arrives.
        case awaits(ClientConnectionID, CallbackID)
        /// Another node asks this node to relay inbound connections to the listed instances. In `isRelay`, another node reports
        /// whether it relays connections for this node.
        case relay(NeighbourConnectionID, [RelayedCalleeIdentifiers], isAll: Bool)
        case isRelay(NeighbourConnectionID, Bool)
        /// Notify the local client that an incoming connection is waiting for it at the node `from`, which acts as a relay.
        case fetch(ClientConnectionID, CallbackID, from: NeighbourConnectionID)
        /// A connection is waiting at the node `from`, which acts as a relay. Forward the connection to the instance `to`, which
        /// runs on another connected host or in a connected guest container.
        case passOn(CallbackID, to: InstanceID, from: NeighbourConnectionID)
        /// Read the config file, and then answer this client.
        case reload(ClientConnectionID)
        /// Allow a machine or a container to join with this secret, and then reply to the local client. The duration is nil for a
        /// guest token, with which containers join without being hosts.
        case invite(
            ClientConnectionID, InvitationSecret, for: MonotonicTime.Duration?,
            addresses: [JoinToken.Address] = [])
        /// Pass the connections that present this secret to the local client's process, and then reply to the client.
        case awaitLink(ClientConnectionID, InvitationSecret)
        case pool(PoolEffect)
        case stop
        case log(LogLevel, String)
    }

    struct ClientState: Sendable {
        var userID: UInt32
        var topics: Set<TopicID> = []
        /// Whether the client is sent policy messages.
        var hearsPolicy = false
        /// The hashes of the leaf certificates that the client has been sent.
        var certificates: Set<[UInt8]> = []
    }

    struct InstanceRegistration: Sendable {
        var owner: ClientConnectionID
        var incarnation: UInt64
        var chain: AnnouncementStore.VerifiedCertificateChain
        /// The notice that the instance is gone, to be published when the instance exits. Nil if the instance has already asked
        /// the node to publish the notice.
        var tombstone: [UInt8]?
        var topics: Set<TopicID>
        var directory: String
    }

    struct NeighbourState: Sendable {
        /// The neighbour's host name, from its certificate.
        let host: String?
        let came: MonotonicTime
        /// The containers that are connected to the other host without being hosts themselves, by key ID.
        var guests: [[UInt8]: KnownGuest] = [:]
        /// Whether the remote host has accepted this node. Used only if this node runs in a container that joined without being a host.
        var hasAccepted: Bool = false
        /// Rate limits for the other node. `asked` limits its requests for gossip updates, and `compared` limits how often it
        /// compares its stored updates with this node's.
        var asked = TokenBucket(burst: Limits.updatesAskedBurst, perSecond: Limits.updatesAskedPerSecond)
        var compared = TokenBucket(
            burst: Limits.updatesComparedBurst, perSecond: Limits.updatesComparedPerSecond)
    }

    struct ExitedInstance: Sendable {
        var directory: String
        var due: MonotonicTime
    }

    let ownUserID: UInt32
    let capacity: NodeCapacity
    var store: AnnouncementStore?
    var clients: [ClientConnectionID: ClientState] = [:]
    var subscribers: [TopicID: Set<ClientConnectionID>] = [:]
    var neighbours: [NeighbourConnectionID: NeighbourState] = [:]
    /// For each connected host or container, the hashes of the leaf certificates that this node has sent to it or received from it.
    var sentChains: [NeighbourConnectionID: Set<[UInt8]>] = [:]
    var guests = GuestState()
    @Boxed var linked: LinkedPools = LinkedPools()
    /// Whether the policies in force have changed during the current input.
    var hasNewPolicy: Bool = false
    /// Whether this node runs in a guest container rather than on a host.
    var isGuest: Bool = false
    var listening = TopicSubscriptions()
    var updates = SeenUpdateIndex()
    /// The state of signed policy distribution; nil until the trust domain is known.
    var policy: PolicyExchange<PolicyExchangePeer>?
    var bundle: TrustBundle?
    var registrations: [InstanceID: InstanceRegistration] = [:]
    var departures: [InstanceID: ExitedInstance] = [:]
    /// The domain's hosts that this node has seen; nil until the trust domain is known.
    var knownHosts: KnownHosts?
    var ownHost: SPIFFEIdentity?
    /// The number of open connections to each host's node, by host name.
    var linkedHosts: [String: Int] = [:]
    /// The hosts that are considered down until they reconnect or publish a new announcement.
    var lostHosts: Set<String> = []
    var absences = FailureDetectorState()
    var reachableEndpoints: [Endpoint] = []
    var zones = HostZoneSettings()
    var relays: [Endpoint] = []
    var detours = IndirectRoutes()
    /// The route to each instance: the neighbour from which its latest announcement came.
    var ways: [InstanceID: NeighbourConnectionID] = [:]
    var passedCalls = RecentCallbackIDs()
    private var nextForgetting: MonotonicTime?

    /// Creates an empty table.
    ///
    /// - Parameter ownUserID: the user that runs the node. Only this user or root may stop or reconfigure the node, or invite hosts.
    package init(ownUserID: UInt32, capacity: NodeCapacity = NodeCapacity()) {
        self.ownUserID = ownUserID
        self.capacity = capacity
    }

    package mutating func handle(_ input: Input, at now: Now, effects: inout [Effect]) {
        defer {
            if hasNewPolicy { updateLinks(at: now, effects: &effects) }
            hasNewPolicy = false
        }
        switch input {
        case .connected(let client, let userID): clients[client] = ClientState(userID: userID)
        case .message(let client, let message):
            guard clients[client] != nil else { return }
            handle(message, from: client, at: now, effects: &effects)
        case .disconnected(let client):
            removeClient(client)
            removeFollower(client, at: now, effects: &effects)
            updateAnnouncedSubscriptions(at: now.monotonic, effects: &effects)
            removePolicyPeer(.client(client), at: now.monotonic, effects: &effects)
        case .processEnded(let client): handleProcessExit(client, at: now, effects: &effects)
        case .trust(let bundle, let discoveryKey):
            updateTrust(bundle, discoveryKey, at: now, effects: &effects)
        case .saved(let memories):
            store?.restore(memories, at: now)
            rebuildUpdateIndex()
        case .savedPolicy(let bytes): restorePolicy(bytes, effects: &effects)
        case .neighbourCame(let neighbour, let host):
            handleNeighbourConnect(neighbour, host, at: now, effects: &effects)
        case .neighbourSaid(let neighbour, let message):
            handleNeighbourMessage(message, neighbour, at: now, effects: &effects)
        case .guestCame(let link, let issuer): handleGuestConnect(link, issuer, at: now, effects: &effects)
        case .neighbourLeft(let neighbour):
            if let state = neighbours.removeValue(forKey: neighbour) {
                guests.retainGuestsOfLostHost(state.guests.values, at: now.monotonic)
                if state.hasAccepted { handleLostConnectionToHost(effects: &effects) }
            }
            sentChains[neighbour] = nil
            linked.assemblers[neighbour] = nil
            handleGuestDisconnect(neighbour, at: now.monotonic)
            updates.removeGossipNeighbour(neighbour)
            updateAnnouncedSubscriptions(at: now.monotonic, effects: &effects)
            removePolicyPeer(.neighbour(neighbour), at: now.monotonic, effects: &effects)
        case .announceHost(let bytes, let chain): announceHost(bytes, chain, at: now, effects: &effects)
        case .discovered(let lanAnnouncement):
            handleLANAnnouncement(lanAnnouncement, at: now, effects: &effects)
        case .hostIsLinked(let name, let keyID, let isLinked):
            recordHostConnectionChange(
                name, issuerKeyID: keyID, isConnected: isLinked, at: now, effects: &effects)
        case .hostClock(let name, let keyID, let time):
            knownHosts?.recordClockOffset(time, of: name, issuerKeyID: keyID, at: now.wall)
        case .hostIsSilent(let name): reportUnresponsiveHostAsMissing(name, at: now, effects: &effects)
        case .savedHosts(let bytes): restoreHosts(bytes)
        case .reachable(let endpoints): setReachableEndpoints(endpoints, now.monotonic, effects: &effects)
        case .relays(let relays, let detours, let isOpen):
            updateRelays(
                relays, indirectRoutes: IndirectRoutes(endpoints: detours, isOpen: isOpen), effects: &effects)
        case .zone(let zone):
            applyZoneSettings(HostZoneSettings(configured: zone, labelled: zones.labelled), effects: &effects)
        case .savedZone(let zone): zones.labelled = zone
        case .pool(let input): handlePoolInput(input, at: now, effects: &effects)
        case .deadline: runDueTimers(at: now, effects: &effects)
        }
    }

    private mutating func handle(
        _ message: ClientMessage, from client: ClientConnectionID, at now: Now, effects: inout [Effect]
    ) {
        switch message {
        case .register(let registration), .renew(let registration):
            do {
                try register(registration, from: client, at: now, effects: &effects)
                if clients[client]?.hearsPolicy == false {
                    sendInitialPolicyMessages(client, effects: &effects)
                }
            } catch {
                effects.append(.log(.warning, "registration refused: \(error)"))
                effects.append(.send(client, .refused("registration refused: \(error)")))
            }
        case .withdraw(let tombstone): withdrawInstance(tombstone, from: client, at: now, effects: &effects)
        case .subscribe(let topic):
            subscribe(client, to: topic, effects: &effects)
            updateAnnouncedSubscriptions(at: now.monotonic, effects: &effects)
        case .unsubscribe(let topic):
            unsubscribe(client, from: topic)
            updateAnnouncedSubscriptions(at: now.monotonic, effects: &effects)
        case .certificateRequest(let hash):
            if let chain = store?.certificateChain(leafHash: hash) {
                effects.append(.send(client, chain.message))
            } else {
                effects.append(.send(client, .refused("unknown certificate \(hash.prefix(8).hex)")))
            }
        case .stop:
            if requireNodeUserOrRoot(client, action: "stop this node", effects: &effects) {
                effects.append(.stop)
            }
        case .reload:
            if requireNodeUserOrRoot(client, action: "change this node's configuration", effects: &effects) {
                effects.append(.reload(client))
            }
        case .invite(let secret, let duration):
            if requireNodeUserOrRoot(client, action: "invite hosts", effects: &effects) {
                effects.append(.invite(client, secret, for: duration))
            }
        case .inviteGuests(let secret, let addresses):
            if requireNodeUserOrRoot(client, action: "invite guests", effects: &effects) {
                effects.append(.invite(client, secret, for: nil, addresses: addresses))
            }
        case .awaitLink(let secret):
            if requireNodeUserOrRoot(client, action: "link pools", effects: &effects) {
                effects.append(.awaitLink(client, secret))
            }
        case .pool(let message): handlePoolMessage(message, from: client, at: now, effects: &effects)
        case .guests(let keyID):
            effects.append(.send(client, .guest(guestListPage(afterKeyID: keyID, at: now))))
        case .hosts: effects.append(.send(client, .hosts(knownHostsWithPresence(at: now))))
        case .call(let route): handleLocalCallbackRequest(route, from: client, effects: &effects)
        case .zone(let zone):
            if requireNodeUserOrRoot(client, action: "set this host's zone", effects: &effects) {
                applyZoneSettings(
                    HostZoneSettings(configured: zones.configured, labelled: zone), effects: &effects)
            }
        case .status: effects.append(.send(client, .status(status)))
        case .policy(let message): handlePolicyMessage(message, from: client, at: now, effects: &effects)
        case .unknown: break
        }
    }

    /// Returns whether the client runs as the node's own user or as root. Any other client is sent a refusal.
    private func requireNodeUserOrRoot(
        _ client: ClientConnectionID, action what: String, effects: inout [Effect]
    ) -> Bool {
        guard let user = clients[client]?.userID, user == ownUserID || user == 0 else {
            effects.append(.send(client, .refused("only user \(ownUserID) or root may \(what)")))
            return false
        }
        return true
    }

    /// The node's statistics. The process id is left at 0 for the I/O layer to fill in.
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

    /// Whether the node has no clients, no registrations, and no pending cleanup for exited instances.
    package var isIdle: Bool { clients.isEmpty && registrations.isEmpty && departures.isEmpty }

    package var hasTrust: Bool { store != nil }

    var sortedNeighbours: [NeighbourConnectionID] { neighbours.keys.sorted { $0.number < $1.number } }

    /// Returns an encoded `ExitedInstanceRecord` for each instance that has been announced as gone. The result replaces the
    /// contents of the file to which the node appends such records.
    package func encodedInstanceRecords(at now: Now) -> [UInt8] {
        (store?.memories ?? [:]).flatMap { instance, memory in
            memory.tombstone == nil ? [] : ExitedInstanceRecord(instance, memory, at: now).encoded()
        }
    }

    // MARK: Timers

    package var nextDeadline: MonotonicTime? {
        [
            store?.nextExpiry, departures.values.map(\.due).min(), nextForgetting, policy?.nextDeadline,
            listening.nextDeadline, updates.nextDeadline, absences.nextDeadline, guests.ended.first?.due,
            linked.nextDeadline,
        ].compactMap { $0 }.min()
    }

    private mutating func runDueTimers(at now: Now, effects: inout [Effect]) {
        handlePolicyDeadline(at: now.monotonic, effects: &effects)
        handleTopicDeadlines(at: now.monotonic, effects: &effects)
        handleGossipDeadline(at: now, effects: &effects)
        probeDisconnectedHostsIfDue(at: now.monotonic, effects: &effects)
        publishTombstonesOfDepartedGuests(at: now, effects: &effects)
        handlePoolDeadline(at: now, effects: &effects)
        store?.removeExpiredAnnouncements(at: now.monotonic)
        adaptGossipModeToHostCount(at: now.monotonic)
        if now.monotonic >= nextForgetting ?? now.monotonic {
            store?.removeExpiredInstancesAndChains(at: now)
            nextForgetting =
                store?.memories.isEmpty == false ? now.monotonic + Limits.nodeForgettingDuration : nil
        }
        for (instance, departure) in departures where departure.due <= now.monotonic {
            departures[instance] = nil
            effects.append(.instanceLeft(instance, directory: departure.directory))
        }
    }

    private mutating func updateTrust(
        _ bundle: TrustBundle, _ discoveryKey: DiscoveryKey, at now: Now, effects: inout [Effect]
    ) {
        if store != nil { effects.append(.log(.notice, "the trust bundle has changed")) }
        // Forget which gossip updates were already seen, because a rejected update may be valid under the new root certificates.
        defer { rebuildUpdateIndex() }
        setTrustBundleForPolicies(bundle)
        logOwnStatements(effects: &effects)
        if store?.updateTrustBundle(bundle, discoveryKey, at: now) == true { return }
        store = AnnouncementStore(
            bundle: bundle, discoveryKey: discoveryKey, capacity: capacity,
            memories: store?.memories ?? [:])
        if knownHosts?.domain != bundle.id { knownHosts = KnownHosts(domain: bundle.id) }
    }
}

extension AnnouncementStore.VerifiedCertificateChain {
    var message: NodeMessage { .certificate(leaf: leaf.encoded, issuer: issuer.encoded) }
}
