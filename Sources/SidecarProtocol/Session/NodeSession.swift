// An encrypted session between the node processes of two hosts. The session carries messages such as announcements, certificates
// and tombstones (withdrawals of announcements).
//
// Theory of operation
//
//   A seed (a host to contact first) is known only by its address, so the handshake is Noise XX. The first message has a tag that
//   is keyed with the domain's discovery key. So a peer without that key costs one hash and gets no response.
//
//   initiator                                    responder
//   preamble, e, tag             ─────────▶      pattern XX? our domain? valid tag? common version?
//                                ◀─────────      e ee s es {versions, host's certificate, its issuer's}
//   valid host certificate?
//   s se {versions, certificate, issuer's} ──▶   valid host certificate?
//   established                                  established
//
//   After the first message, everything has a 2-byte length prefix: messages 2 and 3, and then the records. A record is one
//   encrypted NodeMessage, or is empty as a keepalive.
//
//   Between two pools, the link's key replaces the discovery key, and is also part of the prologue. The session then proves only that
//   the peer has its certificate's key. `TopicTable` verifies that certificate, if necessary after it has fetched the pool's new roots.
//
//   The session does no I/O. Its owner passes in received bytes, sends the result of `takeOutput`, and calls `handleTimers` at
//   `nextDeadline`. Unless its owner closes the connection first, a session terminates by throwing an error. It does so at the
//   latest after `Limits.rekeyInterval` or when the peer's certificate expires, and the dialling side then reconnects with new
//   keys.

import Identity
import Primitives

package struct NodeSession {
    private enum Phase {
        case awaitingFirstFlight
        case awaitingMessage2(HandshakeState)
        case awaitingMessage3(HandshakeState)
        case established
        case failed
    }

    /// The link over which a session with another pool runs.
    package struct PoolHandshake: Sendable {
        fileprivate let link: PoolLinkID
        fileprivate let domain: TrustDomainID
        fileprivate let tagKey: [UInt8]

        package init(_ record: PoolRecord) {
            link = record.link.id
            domain = record.link.domain
            tagKey = record.anchor.tagKey
        }

        fileprivate var preamble: HandshakePreamble {
            let versions: ClosedRange<UInt8> = HandshakePreamble.versions
            return HandshakePreamble(
                pattern: .xx, offered: versions, chosen: versions.upperBound, domain: domain,
                topic: link.topic)
        }

        /// Returns a first handshake message that only a host with this link answers, to test an address without a certificate.
        package func probe(ephemeral: X25519PublicKey) -> [UInt8] {
            InitialHandshakePacket.encode(preamble, message: ephemeral.bytes, key: tagKey)
        }
    }

    private var phase: Phase
    private let pool: PoolHandshake?
    private let credential: Credential
    private let makeEphemeral: () -> X25519KeyPair
    private var transport: NoiseTransportKeys?
    /// The other host's certificate, or nil until the session is established.
    package private(set) var peer: Certificate?
    package private(set) var peerIssuer: Certificate?
    /// Whether either end is a guest: a container that joined the domain without being a host. Valid once the session is established.
    package private(set) var hasGuest: Bool = false
    /// The encoded `ManagerChangeStatement`s (signed changes to the domain's managers) that the peer sent in its handshake. They are
    /// unverified, and are set even if the peer wasn't trusted.
    package private(set) var offeredStatements: [[UInt8]] = []
    /// The other host's certificate, and the clock reading that the other host sent in the handshake. Also set if the handshake
    /// failed only because of clock skew.
    package private(set) var peerClock: (host: Certificate, time: WallTime)?
    /// The received bytes of an incomplete message or record.
    private var input: [UInt8] = []
    private var output: [UInt8] = []

    // Timestamps for the handshake timeout, keepalives and the session's expiry.
    private let start: MonotonicTime
    private var lastSent: MonotonicTime
    private var lastHeard: MonotonicTime
    private var end: MonotonicTime?
    /// The rate limit on the encrypted messages that the peer sends. The limit allows a burst large enough for all announcements
    /// that a node can store, and then a low steady rate.
    private var allowance = TokenBucket(
        burst: Limits.nodeRecordsBurst, perSecond: Limits.nodeRecordsPerSecond)

    /// Creates the dialling side of a session. The first handshake message is immediately available from `takeOutput`.
    ///
    /// - Parameter credential: this host's credential.
    package init(
        dialling credential: Credential, pool: PoolHandshake? = nil,
        makeEphemeral: @escaping () -> X25519KeyPair, at now: Now
    ) throws(SessionError) {
        self.init(credential, pool, makeEphemeral, at: now)
        let versions = HandshakePreamble.versions
        let preamble =
            pool?.preamble
            ?? HandshakePreamble(
                pattern: .xx, offered: versions, chosen: versions.upperBound, domain: credential.bundle.id,
                topic: NodeSession.nodesTopicID(credential))
        var state = HandshakeState(
            pattern: .XX, initiator: true, prologue: prologue(of: preamble), s: credential.staticKey,
            e: makeEphemeral(), rs: nil)
        do {
            output = InitialHandshakePacket.encode(
                preamble, message: try state.writeMessage(payload: []),
                key: tagKey)
        } catch { throw .handshake(error) }
        phase = .awaitingMessage2(state)
    }

    /// Creates the accepting side of a session.
    package init(
        accepting credential: Credential, pool: PoolHandshake? = nil,
        makeEphemeral: @escaping () -> X25519KeyPair, at now: Now
    ) {
        self.init(credential, pool, makeEphemeral, at: now)
    }

    private init(
        _ credential: Credential, _ pool: PoolHandshake?, _ makeEphemeral: @escaping () -> X25519KeyPair,
        at now: Now
    ) {
        self.credential = credential
        self.pool = pool
        self.makeEphemeral = makeEphemeral
        start = now.monotonic
        lastSent = now.monotonic
        lastHeard = now.monotonic
        phase = .awaitingFirstFlight
    }

    /// The issuer certificate that this end presents.
    package var ownIssuer: Certificate? { credential.chain.first }

    package var isEstablished: Bool {
        if case .established = phase { return true }
        return false
    }

    /// Whether the peer's first handshake message has arrived with a valid tag, but the peer's final handshake message hasn't
    /// arrived yet.
    package var hasFirstFlight: Bool {
        if case .awaitingMessage3 = phase { return true }
        return false
    }

    /// Removes and returns the bytes that are ready to be sent.
    package mutating func takeOutput() -> [UInt8] {
        defer { output = [] }
        return output
    }

    // MARK: Receiving

    /// Processes received bytes, and returns the peer's complete messages in order.
    package mutating func receive(
        _ bytes: [UInt8], at now: Now
    ) throws(SessionError) -> [NodeMessage] {
        input += bytes
        var messages: [NodeMessage] = []
        do throws(SessionError) {
            var start = 0
            while let unit = try nextMessageRange(from: start) {
                start = unit.upperBound
                if let message = try processHandshakeMessageOrRecord(Array(input[unit]), at: now) {
                    messages.append(message)
                }
            }
            input.removeFirst(start)
        } catch {
            enterFailedState()
            throw error
        }
        return messages
    }

    /// Returns the range of the next complete message or record in `input`, without its length prefix. Returns nil if it is incomplete.
    private func nextMessageRange(from start: Int) throws(SessionError) -> Range<Int>? {
        let lengths: ClosedRange<Int>
        switch phase {
        case .awaitingFirstFlight:
            let beginning = Array(input[start...].prefix(5))
            let count = try beginning.withBytes { (raw) throws(SessionError) in
                try InitialHandshakePacket.totalByteCount(startingWith: raw)
            }
            guard let count, input.count - start >= count else { return nil }
            return start..<(start + count)
        case .awaitingMessage2, .awaitingMessage3: lengths = 1...Limits.handshakeMessageBytesMaximum
        case .established: lengths = AEAD.tagByteCount...Limits.nodeRecordBytesMaximum
        case .failed: return nil
        }
        guard input.count - start >= 2 else { return nil }
        let length = Int(input[start]) << 8 | Int(input[start + 1])
        guard lengths.contains(length) else { throw .recordLength(length) }
        guard input.count - start - 2 >= length else { return nil }
        return (start + 2)..<(start + 2 + length)
    }

    private mutating func processHandshakeMessageOrRecord(_ unit: [UInt8], at now: Now) throws(SessionError)
        -> NodeMessage?
    {
        switch phase {
        case .awaitingFirstFlight:
            try respondToFirstHandshakeMessage(InitialHandshakePacket(parsing: unit), at: now)
        case .awaitingMessage2(var state):
            let proof = try readHandshakeMessage(unit, &state)
            let offered = HandshakePreamble.versions
            guard highestCommonVersion(offered, proof.versions) == offered.upperBound else {
                throw .version(chosen: offered.upperBound, peer: proof.versions)
            }
            let certificate = try verifyPeerIdentity(proof, state, at: now)
            appendLengthPrefixed(try writeHandshakeMessage(ownIdentityProof(at: now).encoded, &state))
            completeHandshake(state, certificate, at: now)
        case .awaitingMessage3(var state):
            let proof = try readHandshakeMessage(unit, &state)
            completeHandshake(state, try verifyPeerIdentity(proof, state, at: now), at: now)
        case .established: return try decryptRecord(unit, at: now)
        case .failed: break
        }
        return nil
    }

    private mutating func decryptRecord(_ record: [UInt8], at now: Now) throws(SessionError) -> NodeMessage? {
        guard allowance.tryTakeToken(at: now.monotonic) else { throw .tooManyRecords }
        guard var opened = transport else { return nil }
        let plaintext: [UInt8]
        do { plaintext = try opened.receive.decrypt(associatedData: [], ciphertext: record) } catch {
            throw .record(error)
        }
        transport = opened
        lastHeard = now.monotonic
        guard !plaintext.isEmpty else { return nil }
        do { return try NodeMessage(canonical: plaintext) } catch { throw .malformedMessage(error) }
    }

    // MARK: Sending

    /// Encrypts a message into the output. Throws if the session isn't established, or if the message doesn't fit into a record.
    package mutating func send(_ message: NodeMessage, at now: Now) throws(SessionError) {
        try encryptRecordToOutput(message.encoded(), at: now)
    }

    private mutating func encryptRecordToOutput(_ plaintext: [UInt8], at now: Now) throws(SessionError) {
        guard isEstablished, var sealed = transport else { throw .handshake(.outOfTurn) }
        guard plaintext.count + AEAD.tagByteCount <= Limits.nodeRecordBytesMaximum else {
            throw .recordLength(plaintext.count + AEAD.tagByteCount)
        }
        do { appendLengthPrefixed(try sealed.send.encrypt(associatedData: [], plaintext: plaintext)) } catch {
            throw .record(error)
        }
        transport = sealed
        lastSent = now.monotonic
    }

    /// Appends a handshake message or record to the output, with its length prefix.
    private mutating func appendLengthPrefixed(_ unit: [UInt8]) {
        output.appendBigEndian(UInt16(truncatingIfNeeded: unit.count))
        output += unit
    }

    // MARK: Timers

    private var pingInterval: MonotonicTime.Duration {
        hasGuest ? Limits.guestPingInterval : Limits.pingDuration
    }

    package var nextDeadline: MonotonicTime? {
        switch phase {
        case .awaitingFirstFlight, .awaitingMessage2, .awaitingMessage3: start + Limits.handshakeTimeout
        case .established:
            min(lastSent + pingInterval, lastHeard + Limits.silenceTimeout, end ?? lastHeard)
        case .failed: nil
        }
    }

    package mutating func handleTimers(at now: Now) throws(SessionError) {
        let time = now.monotonic
        do throws(SessionError) {
            switch phase {
            case .awaitingFirstFlight, .awaitingMessage2, .awaitingMessage3:
                if start + Limits.handshakeTimeout <= time { throw SessionError.handshakeTimeout }
            case .established:
                if let end, end <= time { throw SessionError.over }
                if lastHeard + Limits.silenceTimeout <= time { throw SessionError.silence }
                if lastSent + pingInterval <= time { try encryptRecordToOutput([], at: now) }
            case .failed: break
            }
        } catch {
            enterFailedState()
            throw error
        }
    }

    private mutating func enterFailedState() {
        phase = .failed
        input = []
        output = []
        transport = nil
    }
}

// MARK: - The handshake

extension NodeSession {
    private mutating func respondToFirstHandshakeMessage(_ flight: InitialHandshakePacket, at now: Now)
        throws(SessionError)
    {
        let preamble = flight.preamble
        guard preamble.pattern == .xx else { throw .malformedPreamble }
        guard preamble.domain == credential.bundle.id else { throw .otherDomain }
        guard flight.hasValidTag(for: tagKey) else {
            throw .wrongPreambleTag
        }
        guard highestCommonVersion(preamble.offered, HandshakePreamble.versions) == preamble.chosen else {
            throw .version(chosen: preamble.chosen, peer: preamble.offered)
        }
        var state = HandshakeState(
            pattern: .XX, initiator: false, prologue: prologue(of: preamble), s: credential.staticKey,
            e: makeEphemeral(), rs: nil)
        do { _ = try state.readMessage(flight.message) } catch { throw .handshake(error) }
        appendLengthPrefixed(try writeHandshakeMessage(ownIdentityProof(at: now).encoded, &state))
        phase = .awaitingMessage3(state)
    }

    private func ownIdentityProof(at now: Now) -> PeerIdentityProof {
        var proof = PeerIdentityProof(credential, versions: HandshakePreamble.versions)
        if pool == nil { proof.statements = credential.bundle.roster.statements.map(\.encoded) }
        proof.time = now.wall
        return proof
    }

    private mutating func readHandshakeMessage(
        _ message: [UInt8], _ state: inout HandshakeState
    ) throws(SessionError) -> PeerIdentityProof {
        let payload: [UInt8]
        do { payload = try state.readMessage(message) } catch { throw .handshake(error) }
        let proof = try PeerIdentityProof(parsing: payload)
        offeredStatements = proof.statements
        return proof
    }

    private func writeHandshakeMessage(
        _ payload: [UInt8], _ state: inout HandshakeState
    ) throws(SessionError) -> [UInt8] {
        do { return try state.writeMessage(payload: payload) } catch { throw .handshake(error) }
    }

    /// Verifies the peer's proof and returns its chain. Within a domain, throws unless the peer is another host or a guest.
    private mutating func verifyPeerIdentity(
        _ proof: PeerIdentityProof, _ state: HandshakeState, at now: Now
    ) throws(SessionError) -> (chain: CertificateChain, validUntil: WallTime) {
        guard let staticKey = state.remoteStaticKey else { throw .handshake(.missingKey(.s)) }
        guard pool == nil else {
            let chain: CertificateChain = try proof.parseChain()
            guard chain.leaf.kind == .host, chain.leaf.staticKey == staticKey else {
                throw .otherIdentity(expected: "a host of the linked pool", found: chain.leaf.subjectText)
            }
            peerClock = proof.time.map { (chain.leaf, $0) }
            return (chain, max(chain.leaf.notAfter, now.wall))
        }
        let own = AcceptedDomains(only: nil, own: credential.bundle, pools: nil)
        let verified: VerifiedIdentity
        do {
            verified = try proof.verifyPeerIdentity(
                in: own, staticKey: staticKey, expected: nil, at: now.wall)
            peerClock = proof.time.map { (verified.certificate, $0) }
        } catch {
            if let time = proof.time,
                let then = try? proof.verifyPeerIdentity(
                    in: own, staticKey: staticKey, expected: nil, at: time)
            {
                peerClock = (then.certificate, time)
            }
            throw error
        }
        let found = "\(verified.identity)"
        guard verified.certificate.kind == .host else {
            throw .otherIdentity(expected: "a host of \(credential.bundle.trustDomain)", found: found)
        }
        guard staticKey != credential.staticKey.publicKey else {
            throw .otherIdentity(expected: "another host", found: "\(found), which is this node itself")
        }
        return (verified.chain, verified.validUntil)
    }

    private mutating func completeHandshake(
        _ state: HandshakeState, _ verified: (chain: CertificateChain, validUntil: WallTime), at now: Now
    ) {
        transport = state.split()
        peer = verified.chain.leaf
        peerIssuer = verified.chain.issuer
        hasGuest = verified.chain.issuer.isGuest || credential.chain.first?.isGuest == true
        phase = .established
        lastHeard = now.monotonic
        // Cap the session's lifetime at the rekey interval. The cap also avoids an overflow if the certificate expires in millennia.
        let last = verified.validUntil + Limits.peerClockSkew
        let hour = now.wall + Limits.rekeyInterval
        let life = max(min(last, hour).milliseconds, now.wall.milliseconds) &- now.wall.milliseconds
        end = now.monotonic + .milliseconds(UInt64(life))
    }

    private var tagKey: [UInt8] {
        pool?.tagKey
            ?? InitialHandshakePacket.authenticationTagKey(discoveryKey: credential.discoveryKey.bytes)
    }

    private func prologue(of preamble: HandshakePreamble) -> [UInt8] {
        preamble.encoded + (pool?.tagKey ?? [])
    }

    private static func nodesTopicID(_ credential: Credential) -> TopicID {
        TopicID(name: "nodes", key: credential.discoveryKey)
    }
}
