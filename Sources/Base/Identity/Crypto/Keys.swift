// Public keys and key pairs. Secrets are passed in as arguments, because this module has no source of randomness.

import CSodium
import Primitives

/// A Diffie-Hellman public key (RFC 7748): 32 bytes.
package struct X25519PublicKey: Hashable, Sendable, CustomStringConvertible {
    package let bytes: [UInt8]

    /// Returns nil unless there are exactly 32 bytes.
    package init?(_ bytes: [UInt8]) {
        guard bytes.count == 32 else { return nil }
        self.bytes = bytes
    }

    package var description: String { bytes.hex }
}

package struct X25519KeyPair: Sendable {
    package let publicKey: X25519PublicKey
    private let secret: SecretBytes

    /// Creates a key pair from its secret.
    ///
    /// - Parameter seed: 32 random bytes; any other length is a programmer error.
    package init(secret seed: [UInt8]) { self.init(secret: SecretBytes(copying: seed)) }

    package init(secret: SecretBytes) {
        _ = sodium
        precondition(secret.count == 32, "an X25519 secret has 32 bytes")
        self.secret = secret
        let point = [UInt8](unsafeUninitializedCapacity: 32) { out, count in
            _ = secret.withUnsafeBytes {
                crypto_scalarmult_base(out.baseAddress!, $0.baseAddress!.assumingMemoryBound(to: UInt8.self))
            }
            count = 32
        }
        publicKey = X25519PublicKey(point)!
    }

    /// Returns the 32-byte Diffie-Hellman shared secret. Throws if the secret is all zeros, which means that `other` is a weak key.
    package func sharedSecret(with other: X25519PublicKey) throws(CryptoError) -> SecretBytes {
        try SecretBytes(count: 32) { (out) throws(CryptoError) in
            let status = secret.withUnsafeBytes {
                crypto_scalarmult(
                    out.baseAddress!.assumingMemoryBound(to: UInt8.self),
                    $0.baseAddress!.assumingMemoryBound(to: UInt8.self), other.bytes)
            }
            guard status == 0 else { throw .weakPublicKey }
        }
    }
}

/// An Ed25519 public key (RFC 8032): 32 bytes.
package struct SigningPublicKey: Hashable, Sendable, CustomStringConvertible {
    package let bytes: [UInt8]

    /// Returns nil unless there are exactly 32 bytes.
    package init?(_ bytes: [UInt8]) {
        guard bytes.count == 32 else { return nil }
        self.bytes = bytes
    }

    /// Returns whether the signature is valid for the message. A signature of the wrong length is invalid.
    package func isValid(signature: [UInt8], over message: [UInt8]) -> Bool {
        _ = sodium
        return signature.count == 64
            && crypto_sign_verify_detached(signature, message, UInt64(message.count), bytes) == 0
    }

    package var description: String { bytes.hex }
}

package struct SigningKeyPair: Sendable {
    package let publicKey: SigningPublicKey
    private let seed: SecretBytes

    /// Creates a key pair from its seed.
    ///
    /// - Parameter seed: 32 random bytes; any other length is a programmer error.
    package init(seed: [UInt8]) { self.init(seed: SecretBytes(copying: seed)) }

    package init(seed: SecretBytes) {
        _ = sodium
        precondition(seed.count == 32, "an Ed25519 seed has 32 bytes")
        self.seed = seed
        var point = [UInt8](repeating: 0, count: 32)
        _ = SecretBytes(count: 64) { out in
            _ = seed.withUnsafeBytes {
                crypto_sign_seed_keypair(
                    &point, out.baseAddress!.assumingMemoryBound(to: UInt8.self),
                    $0.baseAddress!.assumingMemoryBound(to: UInt8.self))
            }
        }
        publicKey = SigningPublicKey(point)!
    }

    /// Returns the deterministic 64-byte signature of `message`.
    package func sign(_ message: [UInt8]) -> [UInt8] {
        // Build the secret key in libsodium's format: the seed followed by the public key.
        let secret = SecretBytes(count: 64) { out in
            seed.withUnsafeBytes { out.copyMemory(from: $0) }
            UnsafeMutableRawBufferPointer(rebasing: out[32...]).copyBytes(from: publicKey.bytes)
        }
        return [UInt8](unsafeUninitializedCapacity: 64) { out, count in
            _ = secret.withUnsafeBytes {
                crypto_sign_detached(
                    out.baseAddress!, nil, message, UInt64(message.count),
                    $0.baseAddress!.assumingMemoryBound(to: UInt8.self))
            }
            count = 64
        }
    }
}
