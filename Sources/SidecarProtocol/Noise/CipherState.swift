import Identity
import Primitives

/// The reason why a handshake message or record is rejected. The failed call leaves the Noise state unchanged.
package enum NoiseError: Error, Equatable, Sendable {
    /// The call doesn't fit the handshake's progress. For example, the other side is to write next, or the handshake is complete.
    case outOfTurn
    /// The message has, or would have, this many bytes, which exceeds `Limits.noiseMessageBytesMaximum`.
    case messageTooLong(Int)
    case truncated
    case authenticationFailed
    /// The peer's public key is a point of small order.
    case weakPublicKey
    /// The handshake pattern needs a key for this token, and none was provided.
    case missingKey(HandshakePattern.Token)
    /// The key has reached its cipher's usage limit.
    case nonceExhausted

    init(_ error: CryptoError) {
        switch error {
        case .weakPublicKey: self = .weakPublicKey
        case .authenticationFailed: self = .authenticationFailed
        case .truncated: self = .truncated
        }
    }
}

/// A cipher key and its nonce counter (Noise specification §5.1).
///
/// Copies share the key schedule, so they must be used on the same thread.
package struct CipherState {
    private var cipher: AEAD?
    /// `n`: the nonce of the next message.
    package private(set) var nonce: UInt64 = 0
    /// The number of 16-byte blocks processed with this key: each message's blocks, rounded up, plus one for its tag.
    package internal(set) var blockCount: UInt64 = 0

    /// Noise's InitializeKey. Pass nil if there is no key yet.
    package init(key: SecretBytes? = nil, cipher: NoiseCipher = .chaChaPoly) {
        self.cipher = key.map { AEAD(cipher, key: $0) }
    }

    package var hasKey: Bool { cipher != nil }

    /// The cipher in use, or nil if there is no key yet.
    package var kind: NoiseCipher? { cipher?.cipher }

    /// Noise's SetNonce, for a transport that may lose or reorder messages.
    package mutating func setNonce(_ nonce: UInt64) { self.nonce = nonce }

    /// Noise's EncryptWithAd. Returns the plaintext unchanged if there is no key.
    package mutating func encrypt(associatedData: [UInt8], plaintext: [UInt8]) throws(NoiseError) -> [UInt8] {
        guard let cipher else { return plaintext }
        try checkUsageLimit()
        defer { advanceNonceAndUsage(byteCount: plaintext.count) }
        return cipher.seal(nonce: nonce, associatedData: associatedData, plaintext: plaintext)
    }

    /// Noise's DecryptWithAd. Returns the ciphertext unchanged if there is no key. A failure doesn't consume the nonce.
    package mutating func decrypt(associatedData: [UInt8], ciphertext: [UInt8]) throws(NoiseError) -> [UInt8]
    {
        guard let cipher else { return ciphertext }
        try checkUsageLimit()
        do {
            let plaintext = try cipher.open(
                nonce: nonce, associatedData: associatedData, ciphertext: ciphertext)
            advanceNonceAndUsage(byteCount: plaintext.count)
            return plaintext
        } catch { throw NoiseError(error) }
    }

    /// Noise's REKEY (§4.2): replaces the key with one that doesn't reveal the old key. The nonce isn't reset.
    package mutating func rekey() {
        guard let cipher else { return }
        var sealed = cipher.seal(nonce: .max, associatedData: [], plaintext: [UInt8](repeating: 0, count: 32))
        self.cipher = AEAD(
            cipher.cipher,
            key: SecretBytes(count: AEAD.keyByteCount) { out in
                sealed.withUnsafeBytes { out.copyMemory(from: UnsafeRawBufferPointer(rebasing: $0[..<32])) }
            })
        blockCount = 0
        SecretMemory.wipe(&sealed)
    }

    /// Returns a state for the same direction of traffic that uses the cipher `other`, with a separately derived key. `hash`
    /// binds the derived key to the handshake.
    func derivedState(forCipher other: NoiseCipher, handshakeHash hash: [UInt8]) -> CipherState {
        let label = Array("mesh/1 records \(other.rawValue)".utf8) + hash
        return CipherState(key: cipher?.derivedKey(label), cipher: other)
    }

    /// Returns whether the key has reached either usage limit. The block limit applies only to AES-GCM.
    func hasReachedLimit(records: UInt64, aesBlocks: UInt64) -> Bool {
        nonce >= records || kind == .aesGCM && blockCount >= aesBlocks
    }

    private func checkUsageLimit() throws(NoiseError) {
        guard !hasReachedLimit(records: .max, aesBlocks: Limits.aesBlocksMaximum) else {
            throw .nonceExhausted
        }
    }

    private mutating func advanceNonceAndUsage(byteCount: Int) {
        nonce += 1
        blockCount &+= UInt64((byteCount + 15) / 16 + 1)
    }
}

// MARK: - The data path

extension CipherState {
    /// Noise's EncryptWithAd for the concatenation of `header` and `payload`, without an intermediate buffer. See `AEAD.seal`.
    ///
    /// - Parameter out: a buffer of at least `header.count + payload.count + 16` bytes.
    package mutating func seal(
        associatedData: UnsafeRawBufferPointer = .empty, header: UnsafeRawBufferPointer = .empty,
        payload: UnsafeRawBufferPointer, into out: UnsafeMutableRawBufferPointer
    ) throws(NoiseError) {
        guard let cipher else { throw .outOfTurn }
        try checkUsageLimit()
        cipher.seal(
            nonce: nonce, associatedData: associatedData, header: header, payload: payload, into: out)
        advanceNonceAndUsage(byteCount: header.count + payload.count)
    }

    /// Noise's DecryptWithAd, which writes `ciphertext.count - 16` bytes to `out`. Decrypts in place if both buffers start at the
    /// same address. See `AEAD.open`.
    package mutating func open(
        associatedData: UnsafeRawBufferPointer = .empty, ciphertext: UnsafeRawBufferPointer,
        into out: UnsafeMutableRawBufferPointer
    ) throws(NoiseError) {
        guard let cipher else { throw .outOfTurn }
        try checkUsageLimit()
        do {
            try cipher.open(
                nonce: nonce, associatedData: associatedData, ciphertext: ciphertext, into: out)
        } catch { throw NoiseError(error) }
        advanceNonceAndUsage(byteCount: ciphertext.count - AEAD.tagByteCount)
    }
}
