import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO

extension PeerLink {
    /// Dials the target's endpoints in turn, until a handshake succeeds at one of them.
    ///
    /// - Parameter local: a connected Unix socket to try first. The link takes ownership of it.
    package static func dial(
        id: LinkID, target: PeerDialTarget, credential: Credential, pools: LinkedPoolBundles? = nil,
        local: Int32? = nil,
        on sockets: SocketEventDispatcher, delegate: any PeerLinkDelegate
    ) -> PeerLink {
        let link = PeerLink(id: id, sockets: sockets, delegate: delegate)
        link.target = target
        link.credential = credential
        link.pools = pools
        link.remaining = target.endpoints + target.relays
        link.dialledAt = MonotonicTime.current()
        link.eventLoop.assumeIsolated().execute {
            if let local { link.handleConnected(local, nil, .direct) } else { link.dialNextEndpoint() }
        }
        return link
    }

    /// Starts a handshake as initiator over a connection that the callee has opened in response to a callback request.
    ///
    /// - Parameter socket: a non-blocking socket. The link takes ownership of it.
    package static func initiateOverReverseConnection(
        id: LinkID, target: PeerDialTarget, credential: Credential, socket: Int32,
        on sockets: SocketEventDispatcher,
        delegate: any PeerLinkDelegate
    ) -> PeerLink {
        let link = PeerLink(id: id, sockets: sockets, delegate: delegate)
        link.target = target
        link.credential = credential
        link.path = .calledBack
        link.adoptSocketAndStartHandshake(socket)
        return link
    }

    /// Creates a link that answers the handshake on an accepted connection.
    ///
    /// - Parameter socket: a non-blocking socket. The link takes ownership of it.
    @discardableResult
    package static func accept(
        id: LinkID, socket: Int32, credentials: CredentialSource, path: SessionConnectionKind = .direct,
        on sockets: SocketEventDispatcher, delegate: any PeerLinkDelegate
    ) -> PeerLink {
        let link = PeerLink(id: id, sockets: sockets, delegate: delegate)
        link.credentials = credentials
        link.path = path
        link.adoptSocketAndStartHandshake(socket)
        return link
    }

    private func adoptSocketAndStartHandshake(_ descriptor: Int32) {
        let socket = SessionSocket(descriptor, sockets, user: self)
        self.socket = socket
        socket.startWatchingForInput()
        startHandshake()
    }

    // MARK: Dialling

    func dialNextEndpoint() {
        nextDial?.cancel()
        nextDial = nil
        guard phase == .connecting, let target else { return }
        guard let endpoint = remaining.first else {
            guard attempts == 0 else { return }
            if ending == nil { ending = (.unreachable, failure?.text ?? "the peer announces no endpoint") }
            return markClosedAndNotifyDelegate()
        }
        let isRelay = target.relays.contains(endpoint)
        if isRelay, attempts > 0 || target.awaitsCall, let wait = remainingDelayBeforeRelays(for: target) {
            return scheduleNextDial(after: wait)
        }
        remaining.removeFirst()
        attempts += 1
        PendingConnect.connect(to: endpoint, atMost: .seconds(5), sockets) { [self] outcome in
            attempts -= 1
            switch outcome {
            case .success(let socket): handleConnected(socket, endpoint, isRelay ? .relayed : .direct)
            case .failure(let error):
                recordDialError("\(endpoint): \(error)", of: endpoint, isRelay: isRelay)
                dialNextEndpoint()
            }
        }
        scheduleNextDial(after: PeerLink.dialPause)
    }

    /// Returns the remaining delay before relays may be dialled, or nil if it has passed.
    private func remainingDelayBeforeRelays(for target: PeerDialTarget) -> TimeAmount? {
        let now = MonotonicTime.current()
        let due = dialledAt + target.relayTimeout
        return now < due ? .nanoseconds(Int64((due - now).nanoseconds)) : nil
    }

    private func scheduleNextDial(after pause: TimeAmount) {
        nextDial = eventLoop.assumeIsolated().scheduleTask(in: pause) { self.dialNextEndpoint() }
    }

    private func handleConnected(_ socket: Int32, _ endpoint: Endpoint?, _ path: SessionConnectionKind) {
        guard phase == .connecting else {
            if phase == .handshaking, let endpoint { remaining.append(endpoint) }
            Glibc.close(socket)
            return
        }
        self.path = path
        adoptSocketAndStartHandshake(socket)
    }

    /// Records a dial error for display. Errors at the peer's own addresses take precedence over those at relays or loopback,
    /// because they are the most informative.
    private func recordDialError(_ text: String, of endpoint: Endpoint, isRelay: Bool) {
        let weight = endpoint.address.isLoopback ? 0 : isRelay ? 1 : 2
        if weight >= failure?.weight ?? 0 { failure = (weight, text) }
    }

    /// The delay before the next endpoint is dialled if the previous one hasn't responded.
    private static let dialPause = TimeAmount.milliseconds(100)

    func startHandshake() {
        guard session == nil, phase == .connecting else { return }
        phase = .handshaking
        let now = Now.current()
        if let target, let credential {
            do throws(SessionError) {
                session = try Session(
                    dialling: target, credential: credential, pools: pools, ciphers: PeerLink.ciphers,
                    hybrid: PeerLink.hybrid,
                    makeEphemeral: PeerLink.makeEphemeralKey, at: now)
            } catch { return fail(error) }
        } else if let credentials {
            session = Session(
                accepting: credentials, ciphers: PeerLink.ciphers, hybrid: PeerLink.hybrid,
                makeEphemeral: PeerLink.makeEphemeralKey, at: now)
        }
        flush()
        scheduleSessionTimer()
    }

    private static let ciphers = OptionalRecordCiphers.ofThisProcessor

    private static var hybrid: HybridKeyAgreement {
        HybridKeyAgreement(library: { MLKEM.system }, makeSeed: SecretBytes.random(count:))
    }

    private static func makeEphemeralKey() -> X25519KeyPair { X25519KeyPair(secret: .random()) }

    /// Handles a lost connection. A failed dial or handshake continues with the next endpoint if there is one; otherwise the link
    /// closes.
    private func handleAttemptFailure(_ reason: CloseReason, _ detail: String) {
        guard phase != .closed else { return }
        if ending == nil { ending = (reason, detail) }
        guard phase == .connecting || phase == .handshaking, target != nil, !remaining.isEmpty || attempts > 0
        else { return markClosedAndNotifyDelegate() }
        ending = nil
        session = nil
        phase = .connecting
        partial.clear()
        dialNextEndpoint()
    }

    // MARK: Closing

    /// Closes the link because of a fatal session error.
    func fail(_ error: SessionError) {
        terminate(error.closeReason, "\(error)")
    }

    /// Closes the link because of a problem with the peer or the connection. Nothing more is read.
    func terminate(_ reason: CloseReason, _ detail: String) {
        guard phase != .closing, phase != .closed else { return }
        if ending == nil { ending = (reason, detail) }
        var hasFarewell = false
        if phase == .established {
            // Check whether the session has queued a final record that tells the peer why it is closing.
            hasFarewell = session?.isEstablished == false && (session?.flushByteCount ?? 0) > 0
            phase = .closing
            resetStreams(reason)
        }
        guard let socket else { return }
        if hasFarewell { flush() }
        shutDown(socket, afterGoodbye: hasFarewell)
    }

    func handleConnectionLoss(detail: String) {
        let known = ending
        if phase == .established {
            phase = .closing
            resetStreams(known?.reason ?? .sessionLost)
        }
        handleAttemptFailure(known?.reason ?? .sessionLost, known?.detail ?? detail)
    }

    /// Closes the socket. After a goodbye record, waits a second so that the peer can read the record. Closing a socket with
    /// unread input sends a reset, which could overtake the record.
    func shutDown(_ socket: SessionSocket, afterGoodbye: Bool) {
        guard afterGoodbye else { return socket.close() }
        sockets.schedule(.seconds(1)) { socket.close() }
        socket.shutDownWriting()
    }

    func resetStreams(_ reason: CloseReason) {
        let all = streams.values.sorted { $0.id < $1.id }
        streams = [:]
        waiting.removeAll()
        for stream in all {
            stream.isGone = true
            stream.end.receiveReset(reason)
        }
        for id in Array(borrowed.keys) { closePassedSocket(for: id) }
    }

    /// Marks the link as closed and notifies the delegate. Later calls do nothing.
    func markClosedAndNotifyDelegate() {
        guard phase != .closed else { return }
        phase = .closed
        timer?.cancel()
        timer = nil
        nextDial?.cancel()
        nextDial = nil
        tally.session = counters.session
        session = nil
        let (reason, detail) = ending ?? (.sessionLost, "the connection was lost")
        let unanswered = pings.values
        pings = [:]
        for ping in unanswered { ping.answered(nil) }
        delegate?.linkClosed(self, reason, detail: detail)
        delegate = nil
    }

    // MARK: Timers

    /// Sets the timer for the session's next deadline. A timer that is already set for an earlier time is kept, and is set again
    /// when it fires.
    func scheduleSessionTimer() {
        guard phase == .handshaking || phase == .established, let deadline = session?.nextDeadline
        else { return }
        if let timerDeadline, timer != nil, timerDeadline <= deadline { return }
        timer?.cancel()
        timerDeadline = deadline
        let duration = deadline - MonotonicTime.current()
        timer = eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(clamping: duration.nanoseconds) + 1_000_000)
        ) { self.handleSessionTimer() }
    }

    private func handleSessionTimer() {
        timer = nil
        timerDeadline = nil
        guard session != nil, phase == .handshaking || phase == .established else { return }
        do throws(SessionError) {
            try session?.handleTimers(at: Now.current())
            scheduleFlushIfPending()
            scheduleSessionTimer()
        } catch { fail(error) }
    }
}
