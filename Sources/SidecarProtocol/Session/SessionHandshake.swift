// The initial handshake of a session, which precedes all records.
//
//   initiator                                    responder
//   preamble, e es, tag          ─────────▶      valid tag? our domain? common version?
//                                ◀─────────      e ee {versions, leaf, chain, ciphers}
//   valid certificate? the dialled name? highest common version?
//   s se {versions, leaf, chain, ciphers} ──▶    valid certificate?
//   established                                  established
//
// After the first flight, each message has a 2-byte length prefix. Nothing else is sent before the initiator's last message, and
// the responder sends nothing at all to a peer that can't compute the tag.
//
// The handshake itself uses ChaChaPoly. Records use AES-GCM if both proofs list it; an intermediary can't alter a proof, and the
// record keys depend on both. The proofs also carry ML-KEM (`HybridKeyAgreement`).

import Identity
import Primitives

/// The result of a completed handshake: the session's keys, the peer's verified identity, and this side's credential.
struct HandshakeResult {
    var transport: NoiseTransportKeys
    var peer: VerifiedIdentity
    /// The sequence number of the trust bundle against which the peer's certificate was verified.
    var bundle: UInt64
    /// The credential that we presented.
    var own: Credential
    /// Whether the keys were derived with ML-KEM in addition to X25519.
    let isHybrid: Bool

    /// Derives the record keys from a completed handshake.
    ///
    /// - Parameter secret: the ML-KEM shared secret, if there is one.
    init(
        _ state: HandshakeState, _ cipher: NoiseCipher, mixing secret: SecretBytes?, peer: VerifiedIdentity,
        bundle: UInt64, own: Credential
    ) {
        transport = state.split(mixing: secret).switchingCipher(to: cipher)
        isHybrid = secret != nil
        self.peer = peer
        self.bundle = bundle
        self.own = own
    }
}

struct InitiatorHandshake {
    private var state: HandshakeState
    private let credential: Credential
    private let offered: ClosedRange<UInt8>
    private let chosen: UInt8
    private let ciphers: OptionalRecordCiphers
    private let target: PeerDialTarget

    /// Starts a handshake with `target`.
    ///
    /// - Parameters:
    ///   - versions: the protocol versions that this side supports.
    ///   - output: the buffer to which the first handshake message is appended.
    init(
        target: PeerDialTarget, credential: Credential, versions: ClosedRange<UInt8>,
        ciphers: OptionalRecordCiphers,
        ephemeral: X25519KeyPair, output: inout [UInt8]
    ) throws(SessionError) {
        guard let chosen = highestCommonVersion(versions, target.versions) else {
            throw .noCommonVersion(peer: target.versions)
        }
        let preamble = HandshakePreamble(
            pattern: .xk, offered: versions, chosen: chosen,
            domain: target.link?.domain ?? credential.bundle.id,
            topic: target.topic)
        self.target = target
        self.credential = credential
        offered = versions
        self.chosen = chosen
        self.ciphers = ciphers
        state = HandshakeState(
            pattern: .XK, initiator: true, prologue: preamble.encoded, s: credential.staticKey,
            e: ephemeral, rs: target.staticKey)
        do {
            output += InitialHandshakePacket.encode(
                preamble, message: try state.writeMessage(payload: []),
                key: InitialHandshakePacket.authenticationTagKey(staticKey: target.staticKey))
        } catch { throw .handshake(error) }
    }

    /// Reads message 2 and writes message 3.
    mutating func completeHandshake(
        _ message: [UInt8], _ hybrid: HybridKeyAgreement, pools: LinkedPoolBundles?, at now: WallTime,
        output: inout [UInt8]
    ) throws(SessionError) -> HandshakeResult {
        let proof = try PeerIdentityProof(parsing: try readMessage(message))
        guard highestCommonVersion(offered, proof.versions) == chosen else {
            throw .version(chosen: chosen, peer: proof.versions)
        }
        let peer = try proof.verifyPeerIdentity(
            in: AcceptedDomains(only: target.link?.pool, own: credential.bundle, pools: pools),
            staticKey: target.staticKey, expected: .workload(target.workload),
            at: now)
        var own = PeerIdentityProof(credential, versions: offered, ciphers: ciphers)
        let secret = try hybrid.encapsulateSecret(proof, in: &own)
        appendLengthPrefixed(try writeMessage(own.encoded), to: &output)
        return HandshakeResult(
            state, ciphers.negotiatedCipher(with: proof.ciphers), mixing: secret, peer: peer,
            bundle: credential.bundle.sequence, own: credential)
    }

    private mutating func readMessage(_ message: [UInt8]) throws(SessionError) -> [UInt8] {
        do { return try state.readMessage(message) } catch { throw .handshake(error) }
    }

    private mutating func writeMessage(_ payload: [UInt8]) throws(SessionError) -> [UInt8] {
        do { return try state.writeMessage(payload: payload) } catch { throw .handshake(error) }
    }
}

struct ResponderHandshake {
    private var state: HandshakeState
    private let credential: Credential
    private let ciphers: OptionalRecordCiphers
    /// The newest list of trusted root certificates, against which the peer is verified. The list in `credential` may be older,
    /// if that credential has been replaced, and may lack the peer's root.
    private let bundle: TrustBundle
    private let offered: MLKEM.KeyPair?

    /// Reads the initiator's first handshake packet, and writes the response (handshake message 2).
    init(
        _ flight: InitialHandshakePacket, credentials: CredentialSource, versions: ClosedRange<UInt8>,
        ciphers: OptionalRecordCiphers, hybrid: HybridKeyAgreement, ephemeral: () -> X25519KeyPair,
        at now: WallTime,
        output: inout [UInt8]
    ) throws(SessionError) {
        guard flight.preamble.pattern == .xk else { throw .malformedPreamble }
        guard flight.preamble.domain == credentials.current.bundle.id else { throw .otherDomain }
        guard let credential = credentials.credentialMatchingTag(of: flight, at: now) else {
            throw .wrongPreambleTag
        }
        let preamble = flight.preamble
        guard highestCommonVersion(preamble.offered, versions) == preamble.chosen else {
            throw .version(chosen: preamble.chosen, peer: preamble.offered)
        }
        guard credentials.markAnsweredUnlessReplayed(flight) else { throw .repeatedFirstFlight }
        self.credential = credential
        self.ciphers = ciphers
        bundle = credentials.current.bundle
        state = HandshakeState(
            pattern: .XK, initiator: false, prologue: preamble.encoded, s: credential.staticKey,
            e: ephemeral(), rs: nil)
        do {
            _ = try state.readMessage(flight.message)
            var own = PeerIdentityProof(credential, versions: versions, ciphers: ciphers)
            offered = hybrid.offerEncapsulationKey(in: &own)
            appendLengthPrefixed(try state.writeMessage(payload: own.encoded), to: &output)
        } catch { throw .handshake(error) }
    }

    /// Reads the initiator's final handshake message, verifies its identity, and returns the session's keys.
    mutating func completeHandshake(
        _ message: [UInt8], pools: LinkedPoolBundles?, at now: WallTime
    ) throws(SessionError) -> HandshakeResult {
        let payload: [UInt8]
        do { payload = try state.readMessage(message) } catch { throw .handshake(error) }
        guard let staticKey = state.remoteStaticKey else { throw .handshake(.missingKey(.s)) }
        let proof = try PeerIdentityProof(parsing: payload)
        let peer = try proof.verifyPeerIdentity(
            in: AcceptedDomains(callersOf: bundle, pools: pools), staticKey: staticKey, expected: nil, at: now
        )
        return HandshakeResult(
            state, ciphers.negotiatedCipher(with: proof.ciphers),
            mixing: try HybridKeyAgreement.decapsulateSecret(in: proof, for: offered), peer: peer,
            bundle: bundle.sequence, own: credential)
    }
}

func highestCommonVersion(_ one: ClosedRange<UInt8>, _ other: ClosedRange<UInt8>) -> UInt8? {
    one.overlaps(other) ? min(one.upperBound, other.upperBound) : nil
}

/// Appends a message with its length prefix.
private func appendLengthPrefixed(_ message: [UInt8], to output: inout [UInt8]) {
    output.appendBigEndian(UInt16(truncatingIfNeeded: message.count))
    output += message
}
