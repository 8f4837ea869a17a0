import Identity
import Primitives

extension Session {
    /// Adopts a new certificate and key, and presents them to the peer in a new handshake.
    package func renewCredential(_ credential: Credential, at now: Now) {
        self.credential = credential
        beginRekey(at: now.monotonic)
    }

    /// Starts a new handshake inside the session, unless one is in progress.
    func beginRekey(at now: MonotonicTime) {
        guard isEstablished, case .idle = rekey, let peer, let transport else { return }
        var state = HandshakeState(
            pattern: .XK, initiator: true,
            prologue: RekeyHandshakeState.noisePrologue(
                firstHash: peer.handshakeHash, currentHash: transport.handshakeHash),
            s: credential.staticKey, e: makeEphemeral(), rs: peer.staticKey)
        // This can fail only for a static key of small order, with which the session couldn't have been established.
        guard let message = try? state.writeMessage(payload: []) else { return }
        rekey = .sentFirst(state, credential)
        clocks.recordRekeyStart(at: now)
        pending.append(.rekey1, StreamID(number: 0), message)
    }

    func completeInitialHandshake(_ result: HandshakeResult, at now: Now) {
        phase = .established
        transport = result.transport
        own = result.own
        isHybrid = result.isHybrid
        if let credentials { credential = credentials.current }
        let peer = SessionPeer(
            result.peer.chain, pool: result.peer.pool, validUntil: result.peer.validUntil,
            bundle: result.bundle,
            handshakeHash: result.transport.handshakeHash, isInitiator: isInitiator)
        self.peer = peer
        counters.handshakes &+= 1
        clocks.recordEstablished(at: now.monotonic)
        queueTimedPing(at: now.monotonic)
        events.append(.established(peer))
        rekeyIfCredentialChanged(at: now.monotonic)
    }

    /// Starts a rekey if the last handshake used an outdated credential. That happens if the peer dialled a replaced key, or if
    /// the credential was renewed during the handshake.
    private func rekeyIfCredentialChanged(at now: MonotonicTime) {
        guard let own, own.certificate.encoded != credential.certificate.encoded else { return }
        beginRekey(at: now)
    }

    // MARK: Frames

    func handleRekeyMessage1(
        _ body: UnsafeRawBufferPointer, at now: MonotonicTime
    ) throws(SessionError) {
        guard let own, let peer, let transport else { throw .unexpectedRekey }
        switch rekey {
        case .idle: break
        case .sentFirst:
            // Both sides started a rekey. The one with the lower static key continues, and the peer applies the same rule.
            if isKeyLexicographicallyLess(own.staticKey.publicKey, than: peer.staticKey) { return }
        case .sentSecond, .sentThird: throw .unexpectedRekey
        }
        var state = HandshakeState(
            pattern: .XK, initiator: false,
            prologue: RekeyHandshakeState.noisePrologue(
                firstHash: peer.handshakeHash, currentHash: transport.handshakeHash),
            s: own.staticKey, e: makeEphemeral(), rs: nil)
        do {
            _ = try state.readMessage(Array(body))
            var proof = PeerIdentityProof(own, versions: versions, ciphers: ciphers)
            let offered = hybrid.offerEncapsulationKey(in: &proof)
            pending.append(.rekey2, StreamID(number: 0), try state.writeMessage(payload: proof.encoded))
            rekey = .sentSecond(state, offered)
        } catch { throw .handshake(error) }
        clocks.recordRekeyStart(at: now)
    }

    func handleRekeyMessage2(_ body: UnsafeRawBufferPointer, at now: Now) throws(SessionError) {
        guard case .sentFirst(var state, let credential) = rekey, let peer else {
            throw .unexpectedRekey
        }
        rekey = .idle
        let payload: [UInt8]
        do { payload = try state.readMessage(Array(body)) } catch { throw .handshake(error) }
        let proof = try PeerIdentityProof(parsing: payload)
        // Verify against the newest trust bundle, which may have arrived since the first message.
        let bundle = self.credential.bundle
        let verified = try proof.verifyPeerIdentity(
            in: AcceptedDomains(only: peer.pool, own: bundle, pools: pools), staticKey: peer.staticKey,
            expected: peer.certificate.subject, at: now.wall)
        var own = PeerIdentityProof(credential, versions: versions, ciphers: ciphers)
        let secret = try hybrid.encapsulateSecret(proof, in: &own)
        let message: [UInt8]
        do { message = try state.writeMessage(payload: own.encoded) } catch { throw .handshake(error) }
        pending.append(.rekey3, StreamID(number: 0), message)
        pending.switchKeyAfterLastRecord()
        let result = HandshakeResult(
            state, ciphers.negotiatedCipher(with: proof.ciphers), mixing: secret, peer: verified,
            bundle: bundle.sequence, own: credential)
        nextSend = result.transport.send
        rekey = .sentThird(result)
    }

    func handleRekeyMessage3(
        _ body: UnsafeRawBufferPointer, isLastInRecord isLast: Bool, at now: Now
    ) throws(SessionError) {
        guard case .sentSecond(var state, let offered) = rekey, isLast, let peer, let own else {
            throw .unexpectedRekey
        }
        rekey = .idle
        let payload: [UInt8]
        do { payload = try state.readMessage(Array(body)) } catch { throw .handshake(error) }
        guard let staticKey = state.remoteStaticKey else { throw .handshake(.missingKey(.s)) }
        let proof = try PeerIdentityProof(parsing: payload)
        let verified = try proof.verifyPeerIdentity(
            in: AcceptedDomains(only: peer.pool, own: credential.bundle, pools: pools), staticKey: staticKey,
            expected: peer.certificate.subject,
            at: now.wall)
        let result = HandshakeResult(
            state, ciphers.negotiatedCipher(with: proof.ciphers),
            mixing: try HybridKeyAgreement.decapsulateSecret(in: proof, for: offered), peer: verified,
            bundle: credential.bundle.sequence, own: own)
        pending.append(.rekeyed)
        pending.switchKeyAfterLastRecord()
        nextSend = result.transport.send
        completeRekey(result, at: now)
    }

    func handleRekeyAcknowledgement(isLastInRecord isLast: Bool, at now: Now) throws(SessionError) {
        guard case .sentThird(let result) = rekey, isLast else { throw .unexpectedRekey }
        rekey = .idle
        completeRekey(result, at: now)
    }

    /// Completes a rekey. The new receiving key applies from the next incoming record. The new sending key applies from the
    /// boundary marked in `pending`, the queue of outgoing frames.
    private func completeRekey(_ result: HandshakeResult, at now: Now) {
        guard let peer, let transport else { return }
        nextReceive = result.transport.receive
        self.transport = NoiseTransportKeys(
            send: transport.send, receive: transport.receive,
            handshakeHash: result.transport.handshakeHash)
        own = result.own
        isHybrid = result.isHybrid
        let renewed = SessionPeer(
            result.peer.chain, pool: result.peer.pool, validUntil: result.peer.validUntil,
            bundle: result.bundle,
            handshakeHash: peer.handshakeHash, isInitiator: isInitiator)
        self.peer = renewed
        counters.handshakes &+= 1
        clocks.recordRekeyFinished(at: now.monotonic)
        events.append(.renewed(renewed))
        rekeyIfCredentialChanged(at: now.monotonic)
    }
}
