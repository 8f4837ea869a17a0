// Data that lies on every host, and that only the domain's managers can read.
//
// Theory of operation
//
//   [ ephemeral X25519 key, [ content key, encrypted for each reader ], content, encrypted ]
//
//   A reader's X25519 key is derived from its operator's key, and published in its `ManagerRecord`. Each ChaCha20-Poly1305
//   key is used for one message. A seal doesn't say who made it.

import Primitives
import SidecarProtocol

package struct ManagerSeal: Sendable {
    private let pair: X25519KeyPair

    package var publicKey: X25519PublicKey { pair.publicKey }

    /// Signatures are deterministic, and this one never leaves the process.
    package init(of key: SigningKeyPair) {
        pair = X25519KeyPair(secret: BLAKE2b.hash(key.sign(Array("mesh/1 key of a manager's seal".utf8))))
    }

    /// - Parameter seed: 32 random bytes that are used once.
    package static func seal(_ content: [UInt8], for readers: [X25519PublicKey], seed: [UInt8]) -> [UInt8] {
        let own = X25519KeyPair(secret: BLAKE2b.hash([0], key: seed))
        let key = BLAKE2b.hash([1], key: seed)
        let wrapped = readers.compactMap { reader in
            cipher(own, reader, bound: own.publicKey.bytes + reader.bytes)?
                .seal(nonce: 0, associatedData: [], plaintext: key)
        }
        let sealed = ChaChaPoly(key: SecretBytes(copying: key), usesBulkCipher: false)
            .seal(nonce: 0, associatedData: [], plaintext: content)
        return CBOR.array([.bytes(own.publicKey.bytes), .array(wrapped.map { .bytes($0) }), .bytes(sealed)])
            .encoded()
    }

    /// Nil where it is damaged, or wasn't sealed for this reader.
    package func open(_ bytes: [UInt8]) -> [UInt8]? {
        guard let parts = CBOR.elements(of: bytes, atLeast: 3),
            let other = parts[0].asBytes.flatMap(X25519PublicKey.init), let sealed = parts[2].asBytes,
            let cipher = ManagerSeal.cipher(pair, other, bound: other.bytes + publicKey.bytes)
        else { return nil }
        for wrapped in parts[1].elements.compactMap(\.asBytes) {
            guard let key = try? cipher.open(nonce: 0, associatedData: [], ciphertext: wrapped),
                key.count == AEAD.keyByteCount
            else { continue }
            return try? ChaChaPoly(key: SecretBytes(copying: key), usesBulkCipher: false)
                .open(nonce: 0, associatedData: [], ciphertext: sealed)
        }
        return nil
    }

    private static func cipher(_ own: X25519KeyPair, _ other: X25519PublicKey, bound: [UInt8]) -> ChaChaPoly?
    {
        guard let shared = try? own.agree(with: other) else { return nil }
        let key = shared.withUnsafeBytes { BLAKE2b.hash(bound, key: Array($0)) }
        return ChaChaPoly(key: SecretBytes(copying: key), usesBulkCipher: false)
    }
}
