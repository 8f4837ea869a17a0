// A session between two sidecars: one handshake, followed by encrypted records that carry the flows of both.
//
// Theory of operation
//
//   The session does no I/O. Its owner (`PeerLink`, or a test) collects `nextMessageByteCount` bytes from the connection,
//   passes them to `receiveHandshakeMessageOrRecord`, which decrypts them into the owner's buffer, and then calls `nextEvent`
//   until it returns nil. For sending, the small frames of all streams accumulate in `pending`, and `flush` encrypts them
//   into the owner's buffer once per event loop iteration. A large payload is encrypted directly from the buffer
//   that it was read into, with its header passed separately, so that it needs no intermediate buffer.
//
//        awaiting first flight ──▶ awaiting message 3 ──┐
//                                                       ├──▶ established (re-handshakes) ──▶ failed
//        awaiting message 2 ────────────────────────────┘
//
//   Every error is fatal. A record that fails to decrypt means that the connection no longer comes from the peer, and
//   an invalid frame means that the peer isn't a mesh sidecar. The owner then closes the connection. The contents of
//   an unauthenticated record are never examined.
//
//   A stream's bytes move in either direction only if its `FlowPermit` admits them. Data for a stream that has no
//   permit yet is buffered, up to a limit, and returned when the stream is attached.
//
//   See the session section of `Limits`. A session never splits datagrams or sends data before the last handshake
//   message. The initiator starts a rekey after `Limits.rekeyInterval`, and the responder 60 seconds later.

import Identity
import Primitives
import Workloads

/// The state of an encrypted session between two sidecars. It is a class because a copy would reuse nonces, and because every
/// query of so large a value would cost a copy.
package final class Session {
    enum Phase {
        case awaitingFirstFlight(CredentialSource)
        case awaitingMessage2(InitiatorHandshake)
        case awaitingMessage3(ResponderHandshake)
        case established
        case failed
    }

    var phase: Phase
    let isInitiator: Bool
    let versions: ClosedRange<UInt8>
    /// The ciphers other than ChaCha20-Poly1305 that this session may use to encrypt its data.
    let ciphers: OptionalRecordCiphers
    let hybrid: HybridKeyAgreement
    /// Generates a fresh ephemeral key pair for each handshake.
    let makeEphemeral: () -> X25519KeyPair
    /// This side's credential for the next handshake.
    var credential: Credential
    let credentials: CredentialSource?
    let pools: LinkedPoolBundles?

    // The authenticated peer, or nil until the session is established.
    package internal(set) var peer: SessionPeer?
    /// Whether the session's keys were derived with ML-KEM in addition to X25519.
    package internal(set) var isHybrid = false
    var transport: NoiseTransportKeys?
    /// This side's credential in the latest handshake.
    var own: Credential?
    var nextSend: CipherState?
    var rekey = RekeyHandshakeState.idle
    /// The new receiving key, if the current encrypted record completed a rekey. The key takes effect with the next record.
    var nextReceive: CipherState?
    var rekeyRecordsMaximum = Limits.rekeyRecordsMaximum
    var rekeyBlocksMaximum = Limits.rekeyBlocksMaximum

    var streams: [StreamID: SessionStream] = [:]
    var nextLocalStream: UInt32
    var lastRemoteStream: UInt32 = 0
    var heldByteCount = 0
    var windowGrowth = 0
    var arrivals = StreamActivityTracker()

    /// Encoded bytes, such as handshake messages, that are sent without further encryption.
    var rawOutput: [UInt8] = []
    var pending = PendingFrames()
    var events: [SessionEvent] = []

    var clocks: SessionTimers
    package internal(set) var counters = SessionCounters()

    /// Creates the dialling side of a session. The first handshake message is immediately ready to be flushed.
    package init(
        dialling target: PeerDialTarget, credential: Credential, pools: LinkedPoolBundles? = nil,
        versions: ClosedRange<UInt8> = HandshakePreamble.versions, ciphers: OptionalRecordCiphers = [],
        hybrid: HybridKeyAgreement = .off, makeEphemeral: @escaping () -> X25519KeyPair, at now: Now
    ) throws(SessionError) {
        let handshake = try InitiatorHandshake(
            target: target, credential: credential, versions: versions, ciphers: ciphers,
            ephemeral: makeEphemeral(), output: &rawOutput)
        phase = .awaitingMessage2(handshake)
        isInitiator = true
        nextLocalStream = 1
        credentials = nil
        self.pools = pools
        self.credential = credential
        self.versions = versions
        self.makeEphemeral = makeEphemeral
        self.ciphers = ciphers
        self.hybrid = hybrid
        clocks = SessionTimers(start: now.monotonic, isInitiator: true)
    }

    /// Creates the accepting side of a session.
    package init(
        accepting credentials: CredentialSource, versions: ClosedRange<UInt8> = HandshakePreamble.versions,
        ciphers: OptionalRecordCiphers = [], hybrid: HybridKeyAgreement = .off,
        makeEphemeral: @escaping () -> X25519KeyPair, at now: Now
    ) {
        phase = .awaitingFirstFlight(credentials)
        isInitiator = false
        nextLocalStream = 2
        self.credentials = credentials
        pools = credentials.pools
        credential = credentials.current
        self.versions = versions
        self.ciphers = ciphers
        self.makeEphemeral = makeEphemeral
        self.hybrid = hybrid
        clocks = SessionTimers(start: now.monotonic, isInitiator: false)
    }

    package var isEstablished: Bool {
        if case .established = phase { return true }
        return false
    }

    /// Whether the peer's first handshake message has arrived with a valid authentication tag, and the session is waiting for the
    /// handshake's third and last message.
    package var hasFirstFlight: Bool {
        if case .awaitingMessage3 = phase { return true }
        return false
    }

    package var streamCount: Int { streams.count }

    /// Returns whether the stream carries datagrams, or nil if it doesn't exist or has closed.
    package func isDatagramStream(_ id: StreamID) -> Bool? { streams[id]?.isDatagram }

    /// The most recently measured round-trip time, or nil before the first measurement.
    package var roundTrip: MonotonicTime.Duration? { clocks.roundTrip }

    // MARK: Streams

    /// Opens a stream, on which data may be sent immediately. Returns nil if the session isn't established, or has run out of
    /// streams or stream IDs.
    package func openStream(_ open: FlowOpenRequest, permit: FlowPermit) -> StreamID? {
        guard isEstablished, streams.count < Limits.sessionStreamsMaximum, nextLocalStream < .max - 1
        else { return nil }
        let id = StreamID(number: nextLocalStream)
        nextLocalStream += 2
        streams[id] = SessionStream(
            id: id, isDatagram: open.port.protocol == .udp, permit: permit)
        ControlFrame.open(id, open).encode(into: &pending)
        return id
    }

    /// Gives an inbound stream its permit (authorization), and returns the data buffered so far. Returns nil if the stream has
    /// closed or already has a permit. If the permit is no longer valid, resets the stream and returns nil.
    package func authorizeInboundStream(_ id: StreamID, permit: FlowPermit) -> DataAwaitingAuthorization? {
        guard let stream = streams[id], stream.permit == nil else { return nil }
        let held = stream.held ?? DataAwaitingAuthorization()
        discardPreAuthorizationPayload(of: stream)
        guard permit.authorizeAndCountReceived(held.byteCount) else {
            resetStream(id, .policy)
            return nil
        }
        stream.permit = permit
        if stream.hasEnded { remove(stream) }
        return held
    }

    /// Closes the stream's sending direction, after all data sent so far.
    package func finishStream(_ id: StreamID) {
        guard let stream = streams[id], !stream.hasSentEnd else { return }
        stream.hasSentEnd = true
        pending.append(.end, id)
        if stream.hasEnded, stream.held == nil { remove(stream) }
    }

    /// Closes the stream immediately, and sends the peer the reason. Does nothing if the stream is already closed.
    package func resetStream(_ id: StreamID, _ reason: CloseReason) {
        guard let stream = streams[id] else { return }
        remove(stream)
        ControlFrame.reset(id, reason).encode(into: &pending)
    }

    /// Records that the workload has consumed `count` of the stream's bytes, and returns flow-control credit to the peer when due.
    package func recordConsumedBytes(_ count: Int, on id: StreamID, at now: MonotonicTime) {
        guard let stream = streams[id], !stream.isDatagram, !stream.hasReceivedEnd else { return }
        let growth = stream.window.growth
        let grant = stream.window.consumeAndGrantCredit(
            count, at: now, roundTrip: clocks.shortestRoundTrip,
            growthRoom: Limits.sessionWindowGrowthBytesMaximum - windowGrowth,
            isAlone: arrivals.isOnlyActiveStream(id, at: now))
        windowGrowth += stream.window.growth - growth
        guard grant > 0 else { return }
        withUnsafeBytes(of: UInt32(truncatingIfNeeded: grant).bigEndian) {
            pending.append(.credit, id, $0)
        }
    }

    /// Returns the number of the stream's received bytes that the workload hasn't consumed yet.
    package func unconsumedReceivedByteCount(on id: StreamID) -> Int {
        streams[id]?.window.waitingByteCount ?? 0
    }

    func isLocallyInitiated(_ id: StreamID) -> Bool { (id.number & 1 == 1) == isInitiator }

    func remove(_ stream: SessionStream) {
        discardPreAuthorizationPayload(of: stream)
        windowGrowth -= stream.window.growth
        streams[stream.id] = nil
    }

    private func discardPreAuthorizationPayload(of stream: SessionStream) {
        guard let held = stream.held else { return }
        heldByteCount -= held.byteCount
        stream.held = nil
    }
}
