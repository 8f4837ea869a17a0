// Encryption for data that is stored on every host, but that only some hosts may read: deployment orders, programs' last output,
// and alert settings.
//
// Theory of operation
//
//   An encrypted message (a seal) has this layout, with one inner entry per reader:
//
//     [ sender's X25519 key, seal number, [ reader's key hash + content key encrypted for that reader ], encrypted content ]
//
//   A reader derives its X25519 key from one of its signing keys, and publishes the X25519 key in a record signed with that
//   signing key. Each seal has its own content key. A sender performs one key agreement per reader, and uses the seal number as
//   the nonce, so further seals need no X25519 operation. A seal doesn't identify its author.

import Identity
import Primitives

package struct SealedDataDecryptionKey: Sendable {
    private let pair: X25519KeyPair

    package var publicKey: X25519PublicKey { pair.publicKey }

    /// Derives the key by hashing `key`'s signature of a fixed string. The signature is deterministic, and is kept secret.
    package init(of key: SigningKeyPair) {
        pair = X25519KeyPair(secret: BLAKE2b.hash(key.sign(Array("mesh/1 key of a manager's seal".utf8))))
    }

    /// Decrypts data that a `MultiRecipientEncryptor` has encrypted. Returns nil if the data is damaged or wasn't encrypted for this key.
    package func decrypt(_ bytes: [UInt8]) -> [UInt8]? {
        guard let fields = try? CBORFields(array: CBOR(canonical: bytes)), case let hint = publicKey.hint,
            let wrapped = fields.arrayElementsSkippingInvalid(2, as: \.asBytes).first(where: {
                $0.starts(with: hint)
            }),
            let sealer = try? X25519PublicKey(fields.bytes(0)), let number = fields[1]?.asCounter,
            let sealed = fields[3]?.asBytes,
            let key = try? pair.deriveCipher(with: sealer, context: sealer.bytes + publicKey.bytes)?
                .open(nonce: number, associatedData: [], ciphertext: Array(wrapped[hint.count...])),
            key.count == AEAD.keyByteCount
        else { return nil }
        return try? ChaChaPoly(key: SecretBytes(copying: key), usesBulkCipher: false)
            .open(nonce: 0, associatedData: [], ciphertext: sealed)
    }

    /// Returns the public key hashes (hints) of the readers for which `bytes` is encrypted.
    static func readerKeyHashes(in bytes: [UInt8]) -> Set<[UInt8]> {
        guard let fields = try? CBORFields(array: CBOR(canonical: bytes), atLeast: 4) else { return [] }
        return Set(
            fields.arrayElementsSkippingInvalid(2, as: \.asBytes).map {
                Array($0.prefix(X25519PublicKey.hintBytes))
            })
    }
}

/// Encrypts data for a set of readers. This is a class, because a copy would reuse its nonces.
package final class MultiRecipientEncryptor {
    private let seed: [UInt8]
    private let pair: X25519KeyPair
    private var number: UInt64 = 0
    private var ciphers: [X25519PublicKey: ChaChaPoly] = [:]

    /// Creates an encryptor from a `seed` of 32 random bytes. The seed must not be used for any other `MultiRecipientEncryptor`.
    package init(seed: [UInt8]) {
        self.seed = seed
        pair = X25519KeyPair(secret: BLAKE2b.hash([], key: seed))
    }

    package func seal(_ content: [UInt8], for readers: [X25519PublicKey]) -> [UInt8] {
        number += 1
        let key = BLAKE2b.hash(CBOR.unsigned(number).encoded(), key: seed)
        let wrapped: [CBOR] = readers.compactMap { reader in
            let cipher =
                ciphers[reader]
                ?? pair.deriveCipher(with: reader, context: pair.publicKey.bytes + reader.bytes)
            ciphers[reader] = cipher
            return cipher.map {
                .bytes(reader.hint + $0.seal(nonce: number, associatedData: [], plaintext: key))
            }
        }
        if ciphers.count > 4 * Limits.registeredHostsMaximum { ciphers = [:] }
        let sealed = ChaChaPoly(key: SecretBytes(copying: key), usesBulkCipher: false)
            .seal(nonce: 0, associatedData: [], plaintext: content)
        return CBOR.array([.bytes(pair.publicKey.bytes), .unsigned(number), .array(wrapped), .bytes(sealed)])
            .encoded()
    }
}

extension X25519PublicKey {
    fileprivate static let hintBytes = 16

    /// The hash of this key, by which a reader finds its copy of the content key in encrypted data.
    var hint: [UInt8] { BLAKE2b.hash(bytes, count: X25519PublicKey.hintBytes) }
}

extension X25519KeyPair {
    /// Derives a cipher from the key agreement with `other`. Returns nil if `other` is a key of small order.
    func deriveCipher(with other: X25519PublicKey, context bound: [UInt8]) -> ChaChaPoly? {
        guard let shared = try? sharedSecret(with: other) else { return nil }
        let key = shared.withUnsafeBytes { BLAKE2b.hash(bound, key: Array($0)) }
        return ChaChaPoly(key: SecretBytes(copying: key), usesBulkCipher: false)
    }
}
