// The Noise handshake (specification, revision 34, §5.3).
//
// Theory of operation
//
//   A pattern is a list of messages, and a message is a list of tokens. Both sides process the same list: the
//   writer appends each token's data, the reader consumes it, and both mix it into the symmetric state. No code
//   here is specific to a pattern such as XK or XX, so the public test vectors of all patterns and hashes
//   exercise the same code that runs in production.
//
//   `writeMessage` and `readMessage` work on a copy of the state and commit it only on success. A rejected message
//   therefore leaves the state unchanged. The owner may wait for another message or close; over TCP, it closes.

import Identity
import Primitives

package struct HandshakeState {
    private let pattern: HandshakePattern
    private let isInitiator: Bool
    private var symmetricState: SymmetricState
    private let s: X25519KeyPair?
    private let e: X25519KeyPair?
    private var rs: X25519PublicKey?
    private var re: X25519PublicKey?
    private var presharedKeys: ArraySlice<SecretBytes>
    private var nextMessage = 0

    /// Noise's Initialize.
    ///
    /// - Parameters:
    ///   - cipher, hash: ChaChaPoly and SHA-256 in every mesh handshake. Other values are for the public test vectors.
    ///   - s: the local static key pair, if the pattern uses one.
    ///   - e: a fresh local ephemeral key pair from 32 random bytes, used for this handshake only.
    ///   - rs: the peer's static key, if the pattern requires it in advance. Omitting a required pre-message key is a programming
    ///     error.
    package init(
        pattern: HandshakePattern, cipher: NoiseCipher = .chaChaPoly, hash: any NoiseHash.Type = SHA256.self,
        initiator: Bool, prologue: [UInt8], s: X25519KeyPair?, e: X25519KeyPair?, rs: X25519PublicKey?,
        presharedKeys: [SecretBytes] = []
    ) {
        self.pattern = pattern
        isInitiator = initiator
        self.s = s
        self.e = e
        self.rs = rs
        self.presharedKeys = presharedKeys[...]
        symmetricState = SymmetricState(
            protocolName: "Noise_\(pattern.name)_25519_\(cipher.rawValue)_\(hash.noiseName)",
            cipher: cipher, hash: hash)
        symmetricState.mixHash(prologue)
        for (tokens, isOurs) in [
            (pattern.initiatorPreMessage, initiator), (pattern.responderPreMessage, !initiator),
        ] {
            for token in tokens {
                precondition(token == .s, "pre-messages of static keys only")
                guard let key = isOurs ? s?.publicKey : rs else {
                    preconditionFailure("\(pattern.name) needs a static key beforehand")
                }
                symmetricState.mixHash(key.bytes)
            }
        }
    }

    package var isComplete: Bool { nextMessage == pattern.messages.count }

    /// Whether the next call is `writeMessage`.
    package var isOurTurn: Bool { !isComplete && (nextMessage % 2 == 0) == isInitiator }

    /// The peer's static key, either provided in advance or learned from an authenticated message.
    package var remoteStaticKey: X25519PublicKey? { rs }

    /// The handshake hash `h` so far. After the handshake it identifies the session: both sides have it, and neither can choose it.
    package var handshakeHash: [UInt8] { symmetricState.handshakeHash }

    // MARK: Messages

    /// Noise's WriteMessage: returns the next handshake message, which carries `payload`.
    package mutating func writeMessage(payload: [UInt8]) throws(NoiseError) -> [UInt8] {
        guard isOurTurn else { throw .outOfTurn }
        var next = self
        var message: [UInt8] = []
        for token in pattern.messages[nextMessage] { try next.write(token, into: &message) }
        message += try next.symmetricState.encryptAndHash(payload)
        guard message.count <= Limits.noiseMessageBytesMaximum else {
            throw .messageTooLong(message.count)
        }
        next.nextMessage += 1
        self = next
        return message
    }

    /// Noise's ReadMessage: processes the peer's next handshake message and returns its payload.
    package mutating func readMessage(_ message: [UInt8]) throws(NoiseError) -> [UInt8] {
        guard !isComplete, !isOurTurn else { throw .outOfTurn }
        guard message.count <= Limits.noiseMessageBytesMaximum else {
            throw .messageTooLong(message.count)
        }
        var next = self
        var rest = message[...]
        for token in pattern.messages[nextMessage] { try next.read(token, from: &rest) }
        let payload = try next.symmetricState.decryptAndHash(Array(rest))
        next.nextMessage += 1
        self = next
        return payload
    }

    /// Noise's Split: returns the transport keys. The handshake must be complete.
    ///
    /// - Parameter secret: the secret of an additional key agreement carried in the payloads, which is passed to MixKey first.
    package consuming func split(mixing secret: SecretBytes? = nil) -> NoiseTransportKeys {
        precondition(isComplete, "the handshake isn't complete")
        if let secret { symmetricState.mixKey(secret) }
        let (initiators, responders) = symmetricState.split()
        return NoiseTransportKeys(
            send: isInitiator ? initiators : responders, receive: isInitiator ? responders : initiators,
            handshakeHash: symmetricState.handshakeHash)
    }
}

/// The result of a handshake: a key for each direction, and the hash that names the session.
package struct NoiseTransportKeys {
    package var send: CipherState
    package var receive: CipherState
    package let handshakeHash: [UInt8]

    package init(send: CipherState, receive: CipherState, handshakeHash: [UInt8]) {
        self.send = send
        self.receive = receive
        self.handshakeHash = handshakeHash
    }

    /// Returns a transport whose records use `cipher`, deriving new keys if it differs from the handshake's cipher.
    package consuming func switchingCipher(to cipher: NoiseCipher) -> NoiseTransportKeys {
        guard cipher != send.kind else { return self }
        return NoiseTransportKeys(
            send: send.derivedState(forCipher: cipher, handshakeHash: handshakeHash),
            receive: receive.derivedState(forCipher: cipher, handshakeHash: handshakeHash),
            handshakeHash: handshakeHash)
    }
}

// MARK: - Tokens

extension HandshakeState {
    private mutating func write(
        _ token: HandshakePattern.Token, into message: inout [UInt8]
    ) throws(NoiseError) {
        switch token {
        case .e:
            guard let e else { throw .missingKey(.e) }
            message += e.publicKey.bytes
            mixEphemeral(e.publicKey)
        case .s:
            guard let s else { throw .missingKey(.s) }
            message += try symmetricState.encryptAndHash(s.publicKey.bytes)
        case .ee, .es, .se, .ss, .psk: try mixDHOrPSKToken(token)
        }
    }

    private mutating func read(
        _ token: HandshakePattern.Token, from rest: inout ArraySlice<UInt8>
    ) throws(NoiseError) {
        switch token {
        case .e:
            guard let key = X25519PublicKey(Array(rest.prefix(32))) else { throw .truncated }
            rest = rest.dropFirst(32)
            re = key
            mixEphemeral(key)
        case .s:
            let count = symmetricState.hasKey ? 32 + AEAD.tagByteCount : 32
            guard rest.count >= count else { throw .truncated }
            rs = X25519PublicKey(try symmetricState.decryptAndHash(Array(rest.prefix(count))))
            rest = rest.dropFirst(count)
        case .ee, .es, .se, .ss, .psk: try mixDHOrPSKToken(token)
        }
    }

    private mutating func mixEphemeral(_ key: X25519PublicKey) {
        symmetricState.mixHash(key.bytes)
        // With pre-shared keys, the ephemeral key is also mixed in, so that each encryption key is unique (§9.2).
        if pattern.usesPresharedKeys { key.bytes.withUnsafeBytes { symmetricState.mixKey($0) } }
    }

    /// Processes a Diffie-Hellman or PSK token, which the reader and the writer handle in the same way.
    private mutating func mixDHOrPSKToken(_ token: HandshakePattern.Token) throws(NoiseError) {
        switch token {
        case .ee: try mixSharedSecret(e, re, token)
        case .es: try isInitiator ? mixSharedSecret(e, rs, token) : mixSharedSecret(s, re, token)
        case .se: try isInitiator ? mixSharedSecret(s, re, token) : mixSharedSecret(e, rs, token)
        case .ss: try mixSharedSecret(s, rs, token)
        case .psk:
            guard let key = presharedKeys.popFirst() else { throw .missingKey(.psk) }
            symmetricState.mixKeyAndHash(key)
        case .e, .s: preconditionFailure("keys are written and read, not mixed")
        }
    }

    private mutating func mixSharedSecret(
        _ own: X25519KeyPair?, _ theirs: X25519PublicKey?, _ token: HandshakePattern.Token
    ) throws(NoiseError) {
        guard let own, let theirs else { throw .missingKey(token) }
        do { symmetricState.mixKey(try own.sharedSecret(with: theirs)) } catch { throw NoiseError(error) }
    }
}
