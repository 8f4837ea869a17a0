// Manages the connections to the nodes of other hosts (neighbours): dials and redials seeds, and accepts inbound connections.
//
// Theory of operation
//
//   Nothing happens until the issuer has given this node its host certificate. The node then listens, and dials the
//   peers that the core's `NodeConnectionPlanner` chooses, at the times that it chooses.
//
//   Configuration changes apply live: listeners and seed connections that are no longer listed are closed, and new
//   ones opened. Connections that were accepted on a closed listener stay open.
//
//   Unauthenticated peers can connect too. Each listener has a thread (`PeerAcceptor`) that checks their first handshake message,
//   and only a message for a known key, such as the domain's or an open invitation's, reaches the event loop.
//
//   Two nodes that are seeds of each other have two connections. An update may be sent on both, and the duplicate is recognized
//   and not forwarded.

import Glibc
import Identity
import Logging
import NIOCore
import NIOPosix
import NodeLogic
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// The node's state and callbacks that `NeighbourConnections` depends on. All members are used on the event loop.
protocol NeighboursDelegate: AnyObject {
    /// Called when the domain's trust bundle is available on disk or may have changed. The first call precedes all other callbacks.
    func reloadTrustBundle()
    func handleTopicTableInput(_ input: TopicTable.Input)
    var bundle: TrustBundle? { get }
    /// The key IDs that the current policy revokes.
    var revokedKeyIDs: Set<[UInt8]> { get }
    /// All known hosts, with their current state.
    var hosts: [KnownHost] { get }
    /// The callees that run on hosts which this node can't reach directly, only through a neighbour.
    var indirectCallees: [RelayedCalleeIdentifiers] { get }
    /// Whether the current policy has removed the host at the other end of this connection from the domain.
    func isPeerRemovedFromDomain(_ link: NeighbourLink) -> Bool
    /// Returns the messages that inform a removed host of its removal. See `TopicTable.policyMessagesForRemovedHost`.
    func messagesForRemovedHost(after message: NodeMessage?) -> [NodeMessage]
    /// Whether the current policy makes all hosts of the domain search for each other on the internet.
    var isSearchedOnInternet: Bool { get }
    var pools: PoolConnections { get }
}

final class NeighbourConnections: NeighbourLinkDelegate, NodeListenerDelegate {
    private(set) var configuration: NodeConfiguration
    let eventLoop: any EventLoop
    let logger: Logger
    unowned let delegate: any NeighboursDelegate
    private(set) var credential: HostCredentialRenewer!
    private(set) var links: [TopicTable.NeighbourConnectionID: NeighbourLink] = [:]
    private(set) var established: Set<TopicTable.NeighbourConnectionID> = []
    var guests: Set<TopicTable.NeighbourConnectionID> = []
    private var listeners: [String: NodeListener] = [:]
    /// The errors that prevent listening, keyed by the configured endpoint.
    private var listenProblems: [String: String] = [:]
    let joins: JoinServer
    private(set) var guestTokens: GuestTokenService!
    /// The certificate of this node's issuer if the node runs in a container that joined without being a host; otherwise nil.
    var guestIssuer: Certificate?
    private(set) var presence: HostAnnouncer!
    private(set) var calls: InboundConnectionDispatcher!
    private(set) var relays: RelayServer!
    var reach = HostReachability()
    let issuerSocket: String
    let tableNodesFile: String
    /// The pending requests to the issuer.
    var asked: [Int: PendingIssuerRequest] = [:]
    var questions = 0
    var learning = ManagerStatementImportState()
    /// The socket for this host's announcements on the local network.
    var discoverySocket: LANDiscoverySocket?
    var lanAnnouncement: LANAnnouncement?
    var discoveryProblem = ""
    var lanAnnouncements = TokenBucket(
        burst: Limits.lanAnnouncementsBurst, perSecond: Limits.lanAnnouncementsPerSecond)
    var neighbourhood = NodeConnectionPlanner(chance: .random(in: .min ... .max))
    /// The search for other hosts on the internet, or nil if it is disabled.
    var internet: DHTHostDiscovery?
    private var timer: Scheduled<Void>?
    private var handshakes: PendingHandshakeLimiter<TopicTable.NeighbourConnectionID> = {
        var capacity = PendingHandshakeLimits()
        capacity.handshaking = Limits.neighbourHandshakesMaximum
        return PendingHandshakeLimiter(capacity: capacity)
    }()
    private var refusals = RefusedConnectionLogger()
    private var lastNumber: UInt64 = 0
    var replacements = 0
    private(set) var hasBegun = false

    init(
        _ configuration: NodeConfiguration, _ paths: MeshPaths, logger: Logger,
        on eventLoop: any EventLoop, delegate: any NeighboursDelegate
    ) {
        self.configuration = configuration
        self.eventLoop = eventLoop
        self.logger = logger
        self.delegate = delegate
        issuerSocket = paths.issuerSocket
        tableNodesFile = paths.dhtNodesFile
        joins = JoinServer(paths, logger: logger, on: eventLoop)
        presence = HostAnnouncer(
            on: eventLoop,
            tell: { [unowned self] input in
                self.delegate.handleTopicTableInput(input)
                switch input {
                case .announceHost(let bytes, let chain):
                    lanAnnouncement = LANAnnouncement(announcement: bytes, chain: chain)
                case .reachable: internet?.scheduleEarlySearch()
                default: break
                }
            },
            announceOnLAN: { [unowned self] in announceOnLAN() },
            looked: { [unowned self] in
                let addresses = Set(HostAddresses.interfaceAddresses(includingIPv6: true))
                updateKnownHosts(self.delegate.hosts)
                perform(
                    neighbourhood.updateOwnAddresses(
                        addresses, endpoints: presence.endpoints, at: MonotonicTime.current()))
            },
            operatingKeyIDs: { [unowned self] in
                let issuer = credential.current?.chain.first?.signingKey.keyID
                return OperatorKeyStore(paths: paths).certifiedKeyIDs(
                    issuerKeyID: issuer, at: Now.current().wall)
            })
        guestTokens = GuestTokenService(self, paths)
        calls = InboundConnectionDispatcher(on: eventLoop) { [unowned self] in updateListenerHandshakeKeys() }
        relays = RelayServer(
            logger: logger, on: eventLoop, changed: { [unowned self] in updateListenerHandshakeKeys() },
            tell: { [unowned self] in send(.reach($0), to: $1) })
        relays.setRelayingMode(configuration.relaying)
        credential = HostCredentialRenewer(paths, logger: logger, on: eventLoop) { [unowned self] in
            startNetworkingIfNeeded()
            updateListenerHandshakeKeys()
            presence.setCredential($0)
            updateGuestHandling(forOwnCredential: $0)
            renewCertificates()
            scheduleTakeoverAndRenewalChecks($0)
        }
    }

    func start() { credential.renew() }

    /// Whether other hosts may need this node even if no local client does. True on a host whose node is configured to listen, or
    /// to dial other nodes.
    var isNeededByOtherHosts: Bool {
        !isGuest && !(configuration.listen.isEmpty && configuration.otherSeeds.isEmpty)
    }

    /// Whether this node runs in a guest: a container that joined the domain without being a host.
    var isGuest: Bool { credential.current?.chain.first?.isGuest == true }

    private func startNetworkingIfNeeded() {
        guard !hasBegun else { return }
        hasBegun = true
        if isGuest {
            neighbourhood = NodeConnectionPlanner(guest: credential.current?.chain.first?.hostName ?? "")
        }
        delegate.reloadTrustBundle()
        startListenersAndDiscovery()
    }

    func reconfigure(to new: NodeConfiguration) {
        configuration = new
        relays.setRelayingMode(new.relaying)
        guard hasBegun else { return }
        renewCertificates()
        scheduleStatementImport()
        listenProblems = listenProblems.filter { new.listen.contains($0.key) }
        for (endpoint, listener) in listeners where !new.listen.contains(endpoint) {
            listeners[endpoint] = nil
            listener.close()
            logger.info("stopped listening for other hosts on \(endpoint)")
        }
        startListenersAndDiscovery()
    }

    private func startListenersAndDiscovery() {
        for endpoint in configuration.listen { startListenerIfNeeded(endpointText: endpoint) }
        monitorAddresses()
        _ = openDiscoverySocket()
        perform(neighbourhood.applyConfiguration(configuration, at: MonotonicTime.current()))
        startOrStopDHTDiscovery()
    }

    private func monitorAddresses() {
        let advertised = configuration.advertise.compactMap { NeighbourConnections.parseEndpoint($0) }
        presence.monitorAddresses(
            listening: { [unowned self] in listeners.values.map(\.endpoint) }, advertised: advertised)
    }

    func perform(_ effects: [NodeConnectionPlanner.Effect]) {
        for effect in effects {
            switch effect {
            case .dial(let seed): dialSeed(seed)
            case .drop(let seed):
                for link in links.values where link.seed == seed { link.close(Self.unwanted) }
            case .part(let neighbour, let reason): links[neighbour]?.close(reason)
            case .announceOnLAN: announceOnLAN()
            case .tell(let seed, let problem):
                // If the address came from the DHT, log the failure only at debug level, because anyone can publish an address in
                // the DHT.
                let isFound =
                    internet?.isDiscoveredAddress(seed) == true && !configuration.seeds.contains(seed)
                logger.log(level: isFound ? .debug : .notice, "\(seed): \(problem); retrying")
            }
        }
        internet?.setAnyHostMissing(neighbourhood.isMissingHosts)
        timer?.cancel()
        timer = neighbourhood.nextDeadline.map { deadline in
            let duration = deadline - MonotonicTime.current()
            return eventLoop.assumeIsolated().scheduleTask(
                in: .nanoseconds(Int64(clamping: duration.nanoseconds))
            ) { [unowned self] in perform(neighbourhood.handleTimers(at: MonotonicTime.current())) }
        }
    }

    private static let unwanted = "this address is no longer a seed"

    private func notifyDialPlannerOfDisconnect(
        _ neighbour: TopicTable.NeighbourConnectionID?, seedAddress seed: String?, reason: String
    ) {
        perform(
            neighbourhood.handleConnectionEnded(
                neighbour, dialledAddress: seed, because: reason, at: MonotonicTime.current(),
                jitter: .random(in: 0...255)))
        if let seed { internet?.recordHostDisconnected(seed) }
    }

    func send(_ message: NodeMessage, to neighbour: TopicTable.NeighbourConnectionID) {
        links[neighbour]?.send(message)
    }

    /// Handles a change of the trusted roots or of this host's certificate issuer. If only the signed changes to the set of
    /// managers differ, broadcasts them. Otherwise closes all connections, so that peers reauthenticate and resend their state.
    func handleTrustChange(_ bundle: TrustBundle, after former: TrustBundle) {
        guard hasBegun else { return }
        credential.renew()
        if bundle != former, bundle.id == former.id, bundle.roster.founding == former.roster.founding {
            return broadcastManagerStatements(bundle)
        }
        for link in links.values { link.close("the trust bundle has changed") }
    }

    // MARK: Connections

    private func startListenerIfNeeded(endpointText text: String) {
        guard configuration.listen.contains(text), listeners[text] == nil else { return }
        guard let endpoint = NeighbourConnections.parseEndpoint(text) else {
            return logger.error("listen: \(text) is not a valid address:port")
        }
        do throws(SystemError) {
            let listener = try NodeListener(at: endpoint, on: eventLoop, delegate: self)
            listeners[text] = listener
            listenProblems[text] = nil
            try listener.setKeys(firstFlightKeys)
            logger.info("listening for other hosts on \(text)")
            monitorAddresses()
        } catch {
            if listenProblems.updateValue("\(error)", forKey: text) != "\(error)" {
                logger.error("\(error); retrying")
            }
            eventLoop.assumeIsolated().scheduleTask(in: .seconds(1)) {
                self.startListenerIfNeeded(endpointText: text)
            }
        }
    }

    /// The errors that prevent this node from listening, one per line. Empty if there are none.
    var listenErrors: String { listenProblems.values.sorted().joined(separator: "\n") }

    var isListening: Bool { !listeners.isEmpty }

    /// The keys against which the first handshake messages of inbound connections are checked.
    private var firstFlightKeys: HandshakeTagKeySet {
        var keys = HandshakeTagKeySet()
        if let own = credential.current {
            let key = InitialHandshakePacket.authenticationTagKey(discoveryKey: own.discoveryKey.bytes)
            keys.addTagKeys([key], for: .xx, of: own.bundle.id)
            keys.addTagKeys([key], for: .called, of: own.bundle.id)
        }
        joins.addTagKeys(to: &keys)
        for (place, secret) in guestTokens.sessionSecrets {
            keys.addTagKeys([secret.tagKey], for: .invitation, of: place)
        }
        if let own = credential.current {
            calls.addHandshakeTagKeys(to: &keys, of: own.bundle.id)
            relays.addHandshakeTagKeys(to: &keys, of: own.bundle.id)
            delegate.pools.addHandshakeTagKeys(to: &keys, of: own.bundle.id)
        }
        return keys
    }

    var discoveryKey: DiscoveryKey? { credential.current?.discoveryKey }
    var domain: TrustDomainID? { credential.current?.bundle.id }

    func updateListenerHandshakeKeys() {
        for listener in listeners.values {
            do throws(SystemError) { try listener.setKeys(firstFlightKeys) } catch {
                logger.error("\(error)")
            }
        }
    }

    func logRefusal(_ description: String) { logger.notice("\(description)") }

    func accept(_ socket: Int32, _ flight: InitialHandshakePacket) {
        switch flight.preamble.pattern {
        case .invitation:
            if !calls.passToInvitingCommand(socket, flight) {
                joins.serveConnection(socket, flight, guests: guestTokens)
            }
        case .xk: if !calls.passToMatchingSidecar(socket, flight) { relays.relay(socket, flight) }
        case .called:
            let number = CallbackID(flight)
            if !relays.spliceWaitingConnection(toCalleeSocket: socket, callbackID: number) {
                calls.passToWaitingSidecar(socket, number)
            }
        case .xx:
            if credential.current.map({ delegate.pools.accept(socket, flight, as: $0) }) != true {
                acceptNodeConnection(socket)
            }
        }
    }

    private func acceptNodeConnection(_ socket: Int32) {
        guard let own = credential.current, established.count < Limits.neighboursMaximum else {
            return Socket.abort(socket)
        }
        let session = NodeSession(
            accepting: own, makeEphemeral: HostCredentialRenewer.makeEphemeralKey, at: Now.current())
        let link = addConnection(session, seed: nil)
        if let old = handshakes.addHandshakingConnection(link.neighbour) {
            links[old]?.close("too many pending handshakes")
        }
        let bound = NIOLoopBound(link, eventLoop: eventLoop)
        ClientBootstrap(group: eventLoop)
            .channelOption(.writeBufferWaterMark, value: NeighbourConnections.waterMark)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(bound.value)
                }
            }
            .withConnectedSocket(socket)
            .assumeIsolated()
            .whenFailure { _ in
                // The connection was reset in the meantime.
                self.links[link.neighbour] = nil
                self.handshakes.remove(link.neighbour)
            }
    }

    // MARK: Joining

    /// Starts accepting join requests from hosts or guests that know `secret`. The issuer decides on each request.
    func startAcceptingJoinRequests(
        secret: InvitationSecret, for duration: MonotonicTime.Duration?, at addresses: [JoinToken.Address]
    )
        throws(FileError)
    {
        try joins.addInvitation(secret, for: duration, at: Now.current())
        if duration == nil { guestTokens.signAndShareToken(secret, addresses: addresses) }
        updateListenerHandshakeKeys()
    }

    private func dialSeed(_ seed: String) {
        // This guard shouldn't fail: dialling starts only after the certificate has arrived, and seeds are parsed before they are
        // accepted.
        guard let own = credential.current, let (host, port) = NeighbourConnections.splitHostAndPort(seed)
        else {
            return
        }
        let bound = NIOLoopBound(self, eventLoop: eventLoop)
        ClientBootstrap(group: eventLoop)
            .connectTimeout(.seconds(5))
            .channelOption(.writeBufferWaterMark, value: NeighbourConnections.waterMark)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    let session = try NodeSession(
                        dialling: own, makeEphemeral: HostCredentialRenewer.makeEphemeralKey,
                        at: Now.current())
                    try channel.pipeline.syncOperations.addHandler(
                        bound.value.addConnection(session, seed: seed))
                }
            }
            .connect(host: host, port: port)
            .assumeIsolated()
            .whenFailure { error in
                self.removeInactiveConnections(toSeed: seed)
                self.notifyDialPlannerOfDisconnect(nil, seedAddress: seed, reason: "\(error)")
            }
    }

    private func addConnection(_ session: NodeSession, seed: String?) -> NeighbourLink {
        lastNumber += 1
        let neighbour = TopicTable.NeighbourConnectionID(number: lastNumber)
        let link = NeighbourLink(neighbour, seed: seed, session: session, delegate: self)
        links[neighbour] = link
        return link
    }

    /// Removes the connection attempts to `seed` that never got connected. Dialling creates an entry for each address that it tries.
    private func removeInactiveConnections(toSeed seed: String) {
        for link in links.values where link.seed == seed && !link.isConnected {
            links[link.neighbour] = nil
        }
    }

    // MARK: Links

    func linkDidCompleteHandshake(_ link: NeighbourLink) {
        // If the peer's host was removed from the domain, keep counting this connection as a pending handshake. The limit on
        // pending handshakes then also limits that host's connections.
        guard !delegate.isPeerRemovedFromDomain(link) else { return notifyRemovedHost(over: link) }
        handshakes.remove(link.neighbour)
        guard !hasGuestRootOrTokenChanged(since: link.session.ownIssuer) else {
            return link.close("this guest has a new certificate")
        }
        if let issuer = link.session.peerIssuer, issuer.isGuest {
            return handleGuestConnected(link, issuer: issuer)
        }
        if let seed = link.seed, !neighbourhood.isDialTarget(seed) { return link.close(Self.unwanted) }
        guard established.count < Limits.neighboursMaximum else {
            return link.close("too many neighbours (limit \(Limits.neighboursMaximum))")
        }
        if let host = link.hostName, neighbourhood.isHostExcluded(host, at: MonotonicTime.current()) {
            return link.close("the neighbour was recently replaced for misbehaving")
        }
        established.insert(link.neighbour)
        if let seed = link.seed { removeInactiveConnections(toSeed: seed) }
        logger.info("neighbour \(link.name) is connected")
        if let bundle = delegate.bundle { sendManagerStatements(of: bundle, to: link) }
        renewCertificates(via: link.neighbour)
        perform(
            neighbourhood.handleConnectionEstablished(
                link.neighbour, link.hostName, dialledAddress: link.seed, localAddress: link.localAddress,
                at: MonotonicTime.current()))
        if let seed = link.seed { internet?.recordHostConnected(seed) }
        delegate.handleTopicTableInput(.neighbourCame(link.neighbour, host: link.hostName))
        // If this node didn't dial the connection (`seed` is nil), the neighbour did, which proves that it can reach this host.
        if link.seed == nil { reach.recordReachabilityProbe(by: link.neighbour, didReachThisHost: true) }
        reportConnectionState(link, isConnected: true)
        guestTokens.handleNeighbourConnected(link.neighbour)
        askNeighbourToConnectBack(over: link)
        requestRelaying(from: link)
    }

    private func reportConnectionState(_ link: NeighbourLink, isConnected isLinked: Bool) {
        guard let name = link.hostName, let peer = link.session.peer else { return }
        delegate.handleTopicTableInput(.hostIsLinked(name, issuerKeyID: peer.issuerKeyID, isLinked))
    }

    func received(_ message: NodeMessage, from link: NeighbourLink) {
        if case .manager = message, guests.contains(link.neighbour) { return }
        if case .manager(let statement) = message {
            return handleManagerStatement(statement: statement, from: link)
        }
        guard !link.isShownRemoval else {
            return delegate.messagesForRemovedHost(after: message).forEach(link.send)
        }
        if established.contains(link.neighbour) {
            handleGuestTokenOrTrustMessage(message, from: link.neighbour)
        }
        delegate.handleTopicTableInput(.neighbourSaid(link.neighbour, message))
    }

    func receivedPeerClockTime(_ time: WallTime, from host: Certificate) {
        guard case .host(let name)? = host.subject else { return }
        delegate.handleTopicTableInput(.hostClock(name, issuerKeyID: host.issuerKeyID, time))
    }

    func linkClosed(_ link: NeighbourLink, reason: String) {
        links[link.neighbour] = nil
        handshakes.remove(link.neighbour)
        if guests.remove(link.neighbour) != nil { return handleGuestDisconnected(link, reason: reason) }
        if established.remove(link.neighbour) != nil {
            logger.info("neighbour \(link.name) is disconnected: \(reason)")
            delegate.handleTopicTableInput(.neighbourLeft(link.neighbour))
            relays.removeNeighbour(link.neighbour)
            reach.removeNeighbour(link.neighbour)
            guestTokens.handleNeighbourLeft(link.neighbour)
            chooseRelays()
            reportConnectionState(link, isConnected: false)
        } else if link.seed == nil {
            refusals.logRateLimited("refused a connection from \(link.name): \(reason)", to: logger)
        }
        queueStatementsFromClosedLink(link)
        notifyDialPlannerOfDisconnect(link.neighbour, seedAddress: link.seed, reason: reason)
    }
}
