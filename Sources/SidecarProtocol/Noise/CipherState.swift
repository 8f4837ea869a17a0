import Identity
import Primitives

/// Why a handshake or a record is refused. Whichever it is, the state is as it was before the call.
package enum NoiseError: Error, Equatable, Sendable {
    /// The other side is to write next, or the handshake is complete.
    case outOfTurn
    /// The message would have, or has, this many bytes: more than `Limits.noiseMessageBytesMaximum`.
    case messageTooLong(Int)
    case truncated
    case authenticationFailed
    /// The peer's public key is a point of small order.
    case weakPublicKey
    /// The pattern needs a key for this token that wasn't given.
    case missingKey(HandshakePattern.Token)
    /// As much has been sent or received under this key as its cipher allows.
    case nonceExhausted

    init(_ error: CryptoError) {
        switch error {
        case .weakPublicKey: self = .weakPublicKey
        case .authenticationFailed: self = .authenticationFailed
        case .truncated: self = .truncated
        }
    }
}

/// A key and the counter of its next nonce (§5.1).
///
/// A copy shares the key's schedules with its original; the two must stay on one thread.
package struct CipherState {
    private var cipher: AEAD?
    /// `n`: the nonce of the next message.
    package private(set) var nonce: UInt64 = 0
    /// Blocks of 16 bytes processed under this key: those of each message, rounded up, and one for its tag.
    package internal(set) var blockCount: UInt64 = 0

    /// InitializeKey; nil for no key yet.
    package init(key: SecretBytes? = nil, cipher: NoiseCipher = .chaChaPoly) {
        self.cipher = key.map { AEAD(cipher, key: $0) }
    }

    package var hasKey: Bool { cipher != nil }

    /// Nil without a key.
    package var kind: NoiseCipher? { cipher?.cipher }

    /// SetNonce, for a transport whose messages may be lost or overtake each other.
    package mutating func setNonce(_ nonce: UInt64) { self.nonce = nonce }

    /// EncryptWithAd. Without a key it is the plaintext itself.
    package mutating func encrypt(associatedData: [UInt8], plaintext: [UInt8]) throws(NoiseError) -> [UInt8] {
        guard let cipher else { return plaintext }
        try checkRoom()
        defer { count(plaintext.count) }
        return cipher.seal(nonce: nonce, associatedData: associatedData, plaintext: plaintext)
    }

    /// DecryptWithAd. Without a key it is the ciphertext itself. A failure doesn't use up the nonce.
    package mutating func decrypt(associatedData: [UInt8], ciphertext: [UInt8]) throws(NoiseError) -> [UInt8]
    {
        guard let cipher else { return ciphertext }
        try checkRoom()
        do {
            let plaintext = try cipher.open(
                nonce: nonce, associatedData: associatedData, ciphertext: ciphertext)
            count(plaintext.count)
            return plaintext
        } catch { throw NoiseError(error) }
    }

    /// REKEY (§4.2): a new key that doesn't tell the old one. The nonce goes on.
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

    /// The same direction under a key of its own for another cipher. `hash` binds it to the handshake.
    func changed(to other: NoiseCipher, hash: [UInt8]) -> CipherState {
        let label = Array("mesh/1 records \(other.rawValue)".utf8) + hash
        return CipherState(key: cipher?.derivedKey(label), cipher: other)
    }

    /// Whether it has reached one of these limits; that of blocks is AESGCM's alone.
    func hasMet(records: UInt64, aesBlocks: UInt64) -> Bool {
        nonce >= records || kind == .aesGCM && blockCount >= aesBlocks
    }

    private func checkRoom() throws(NoiseError) {
        guard !hasMet(records: .max, aesBlocks: Limits.aesBlocksMaximum) else { throw .nonceExhausted }
    }

    private mutating func count(_ byteCount: Int) {
        nonce += 1
        blockCount &+= UInt64((byteCount + 15) / 16 + 1)
    }
}

// MARK: - The data path

extension CipherState {
    /// EncryptWithAd of `header` and `payload`, joined, without copying either: see `AEAD.seal`.
    ///
    /// - Parameter out: at least `header.count + payload.count + 16` bytes.
    package mutating func seal(
        associatedData: UnsafeRawBufferPointer = .empty, header: UnsafeRawBufferPointer = .empty,
        payload: UnsafeRawBufferPointer, into out: UnsafeMutableRawBufferPointer
    ) throws(NoiseError) {
        guard let cipher else { throw .outOfTurn }
        try checkRoom()
        cipher.seal(
            nonce: nonce, associatedData: associatedData, header: header, payload: payload, into: out)
        count(header.count + payload.count)
    }

    /// DecryptWithAd: writes `ciphertext.count - 16` bytes, in place where `out` begins as `ciphertext`
    /// does. See `AEAD.open`.
    package mutating func open(
        associatedData: UnsafeRawBufferPointer = .empty, ciphertext: UnsafeRawBufferPointer,
        into out: UnsafeMutableRawBufferPointer
    ) throws(NoiseError) {
        guard let cipher else { throw .outOfTurn }
        try checkRoom()
        do {
            try cipher.open(
                nonce: nonce, associatedData: associatedData, ciphertext: ciphertext, into: out)
        } catch { throw NoiseError(error) }
        count(ciphertext.count - AEAD.tagByteCount)
    }
}
