import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Dials, accepts and owns the sessions with peers' sidecars.
final class PeerSessions: PeerLinkDelegate {
    private let driver: SidecarDriver
    private var listener: PeerListener?
    /// This host's zone, as its node reports it.
    private var zone: Zone?
    private(set) var links: [LinkID: PeerLink] = [:]
    let pools: LinkedPoolBundles = LinkedPoolBundles()
    private var acceptedLinkCount: UInt64 = 0
    /// The outgoing sessions that are waiting for the called sidecar to connect back to this one.
    private var pendingCallbacks: [CallbackID: (link: LinkID, target: PeerDialTarget)] = [:]
    private var handshakes = PendingHandshakeLimiter<LinkID>()
    /// The earliest time at which another failed handshake is logged. Until then, failures are only counted.
    private var nextHandshakeWarning = MonotonicTime(nanoseconds: 0)
    private var isCipherPrepared = false

    init(_ driver: SidecarDriver) { self.driver = driver }

    func send(_ frame: ControlFrame, on link: LinkID) {
        guard let link = links[link] else { return }
        if case .reset(let stream, let reason) = frame {
            link.resetStream(stream, reason)
        } else {
            link.send(frame)
        }
    }

    func startListening() throws(SystemError) {
        listener = try PeerListener(
            driver.core.configuration, on: driver.loop,
            local: driver.paths.peerSidecarSocketPath(of: driver.launch.instance),
            called: { [unowned self] in startHandshake(overReverseConnection: $0, callbackID: $1) },
            accept: { [unowned self] in accept($0) })
    }

    func stopListening() { listener?.close() }

    /// Records how peers reach this host, and announces any change.
    func updateReachability(endpoints: [Endpoint], relays: [Endpoint], zone: Zone?) {
        let endpointsChanged = listener?.setEndpointsReachableViaNode(
            endpoints, relays: relays, nodeSocketPath: driver.paths.callsSocket)
        let zoneChanged = zone != self.zone
        self.zone = zone
        if endpointsChanged == true || zoneChanged { reportEndpoints() }
    }

    func handleNodeLoss() { listener?.handleNodeDisconnect() }

    func acceptPeers(using credentials: CredentialSource) throws(SystemError) {
        try listener?.startAcceptingPeers(handshakeKeys: credentials.firstFlightKeys)
    }

    func closeLink(_ link: LinkID, reason: CloseReason) {
        pendingCallbacks = pendingCallbacks.filter { $0.value.link != link }
        links.removeValue(forKey: link)?.close(reason)
    }

    func dial(_ id: LinkID, _ target: PeerDialTarget) {
        guard let credential = driver.identity.credentials?.current else { return }
        preloadCipherLibrary()
        links[id] = PeerLink.dial(
            id: id, target: target, credential: credential, pools: pools,
            local: target.instance.flatMap(connectLocally),
            on: driver.socketEvents, delegate: self)
    }

    /// Connects to the Unix socket of a sidecar on the same host and of the same user.
    private func connectLocally(to instance: InstanceID) -> Int32? {
        Socket.makeConnected(to: driver.paths.peerSidecarSocketPath(of: instance), isBlocking: false)
    }

    /// Accepts a direct connection whose first handshake message is valid.
    private func accept(_ socket: Int32) { accept(socket, .direct) }

    private func accept(_ socket: Int32, _ path: SessionConnectionKind) {
        guard let credentials = driver.identity.credentials, driver.stage != .stopping,
            links.count < Limits.linksMaximum
        else {
            return Socket.abort(socket)
        }
        let id = LinkID(number: LinkID.firstAccepted.number + acceptedLinkCount)
        acceptedLinkCount += 1
        if let old = handshakes.addHandshakingConnection(id) { links[old]?.close(.limit) }
        links[id] = PeerLink.accept(
            id: id, socket: socket, credentials: credentials, path: path, on: driver.socketEvents,
            delegate: self)
    }

    func linkBeganHandshake(_ link: PeerLink) { preloadCipherLibrary() }

    /// Loads libcrypto in the background, because loading it on demand would delay the first large encrypted record by
    /// milliseconds. To save memory, a sidecar doesn't load it until it first dials a peer or begins a handshake.
    private func preloadCipherLibrary() {
        guard !isCipherPrepared else { return }
        isCipherPrepared = true
        try? startThread(named: "mesh-cipher") { preloadLibcrypto() }
    }

    func linkEstablished(_ link: PeerLink, _ peer: SessionPeer) {
        driver.counters.handshakes += 1
        handshakes.remove(link.id)
        link.send(.finishesStreams)
        if !driver.router.isBorrowing { link.send(.borrows(false)) }
        driver.submitToCore(.linkEstablished(link.id, peer, link.path))
    }

    func linkDidReauthenticate(_ link: PeerLink, _ peer: SessionPeer) {
        driver.counters.handshakes += 1
        driver.submitToCore(.linkRenewed(link.id, peer))
    }

    func link(_ link: PeerLink, opened stream: StreamID, _ open: FlowOpenRequest) {
        driver.submitToCore(.inboundOpen(driver.router.nextFlowHandle(), link.id, stream, open))
    }

    func link(_ link: PeerLink, received frame: ControlFrame) {
        driver.submitToCore(.frame(link.id, frame))
    }

    func linkClosed(_ link: PeerLink, _ reason: CloseReason, detail: String) {
        if handshakes.remove(link.id) { recordHandshakeFailure(link, reason, detail) }
        guard links.removeValue(forKey: link.id) != nil else { return }
        driver.submitToCore(.linkClosed(link.id, reason, detail: detail))
        driver.drainer.recordLossIfUnacknowledged(on: link.id, closeReason: reason)
    }

    /// Counts a failed handshake. For example, the peer knew this sidecar's key, but then disconnected or sent an invalid
    /// version, payload or certificate. An unauthenticated peer that has captured the key can cause such failures too, so logging
    /// is rate-limited.
    private func recordHandshakeFailure(_ link: PeerLink, _ reason: CloseReason, _ detail: String) {
        driver.counters.failedHandshakes += 1
        let now = MonotonicTime.current()
        guard driver.stage != .stopping, now >= nextHandshakeWarning else { return }
        nextHandshakeWarning = now + Limits.handshakeWarningDuration
        driver.logger.warning("a caller's handshake failed (\(reason.name)): \(detail)")
    }

    func reportEndpoints() {
        guard let listener else { return }
        driver.submitToCore(
            .listening(
                listener.endpoints, relays: Set(listener.relays), callable: listener.callbackEndpoints,
                zone: zone))
    }

    // MARK: Reverse connections, as the caller

    func requestReverseConnection(forLink id: LinkID, from target: PeerDialTarget) {
        var generator = SystemRandomNumberGenerator()
        let bytes = (0..<16).map { _ in UInt8.random(in: .min ... .max, using: &generator) }
        let ephemeral = X25519KeyPair(secret: .random())
        guard let number = CallbackID(bytes),
            let route = driver.core.makeCallbackRequest(
                for: id, callbackID: number, ephemeralKey: ephemeral, at: .current())
        else { return }
        pendingCallbacks[number] = (id, target)
        driver.node.client.askPeerToConnectBack(route)
    }

    /// Starts the handshake with a callee that has connected back on request.
    private func startHandshake(overReverseConnection socket: Int32, callbackID number: CallbackID) {
        guard let call = pendingCallbacks.removeValue(forKey: number),
            let credential = driver.identity.credentials?.current
        else { return Socket.abort(socket) }
        links[call.link] = PeerLink.initiateOverReverseConnection(
            id: call.link, target: call.target, credential: credential, socket: socket,
            on: driver.socketEvents,
            delegate: self)
    }

    // MARK: Reverse connections, as the callee

    /// Opens a reverse connection to the sidecar that requested it, directly or through its relay. That sidecar then starts the
    /// handshake.
    func openReverseConnection(
        to endpoints: [Endpoint], callbackID number: CallbackID, path: SessionConnectionKind
    ) {
        guard let endpoint = endpoints.first, driver.stage == .ready || driver.stage == .starting,
            let credential = driver.identity.credentials?.current
        else { return }
        let flight = number.encodeCallbackOpeningMessage(
            domain: credential.bundle.id, discoveryKey: credential.discoveryKey)
        let timeout = TimeAmount.nanoseconds(Int64(Limits.callBackDuration.nanoseconds / 2))
        PendingConnect.connect(to: endpoint, atMost: timeout, driver.socketEvents) { [self] outcome in
            switch outcome {
            case .success(let socket):
                // The send buffer of a new connection always has room for these bytes.
                _ = Glibc.send(socket, flight, flight.count, Int32(MSG_NOSIGNAL))
                accept(socket, path)
            case .failure(let error):
                driver.logger.info("cannot open a reverse connection to the client at \(endpoint): \(error)")
                openReverseConnection(to: Array(endpoints.dropFirst()), callbackID: number, path: path)
            }
        }
    }

    // MARK: Notifying callers before a stop

    /// Notifies callers that this instance is leaving, before the program is stopped or the sidecar is replaced.
    ///
    /// Each session gets a VERDICTS frame and then a PING, so every OPEN in flight arrives before the PONG. A peer may send the
    /// PONG before its core has processed the VERDICTS in the same packet, so a second PING follows. Except with `--beside`, the
    /// launcher waits at most `Limits.leavingDuration` for the `left` message.
    func announceDeparture(then done: @escaping () -> Void) {
        driver.submitToCore(.leaving)
        let deadline = MonotonicTime.current() + Limits.leavingDuration
        ping(driver.core.callerLinks) { [self] in
            ping(driver.core.callerLinks) { [self] in waitUntilNoRecentFlows(deadline: deadline, then: done) }
        }
    }

    /// Sends a PING on each of these sessions, and calls `done` once every session has responded or closed. A session that can't
    /// send a PING now isn't waited for.
    private func ping(_ ids: [LinkID], _ done: @escaping () -> Void) {
        let asked = ids.compactMap { links[$0] }
        var awaited = asked.count
        guard awaited > 0 else { return done() }
        let bound = NIOLoopBound(done, eventLoop: driver.loop)
        for link in asked {
            link.ping { [loop = driver.loop] _ in
                awaited -= 1
                // Call `done` later on the event loop, so that any frames that arrived together with the PONG are handled first.
                if awaited == 0 { loop.execute { bound.value() } }
            }
        }
    }

    /// Waits until no flow was opened recently, or until `deadline`. Many programs exit immediately on their stop signal, and
    /// would drop requests that have just arrived.
    private func waitUntilNoRecentFlows(deadline: MonotonicTime, then done: @escaping () -> Void) {
        let now = MonotonicTime.current()
        guard now < deadline, driver.core.hasRecentInboundConnection(at: now) else { return done() }
        driver.loop.assumeIsolated().scheduleTask(in: .milliseconds(5)) { [self] in
            waitUntilNoRecentFlows(deadline: deadline, then: done)
        }
    }
}
