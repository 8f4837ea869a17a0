import Identity
import Primitives

/// The secret of a join or guest token: 128 random bits, from which keys are derived. The handshake never sends the bits themselves.
package struct InvitationSecret: Hashable, Sendable {
    package static let byteCount = 16
    package let bytes: [UInt8]

    /// Creates a secret, or returns nil unless there are exactly 16 bytes.
    package init?(_ bytes: [UInt8]) {
        guard bytes.count == InvitationSecret.byteCount else { return nil }
        self.bytes = bytes
    }

    /// The pre-shared key of the handshake.
    package var presharedKey: SecretBytes {
        SecretBytes(copying: deriveKey(forPurpose: "mesh/1 key of an invitation"))
    }
    /// The key for the authentication tag of the first handshake message.
    package var tagKey: [UInt8] { deriveKey(forPurpose: "mesh/1 preamble of an invitation") }
    /// An opaque ID derived from this invitation's secret. The first handshake message carries this ID in the field that normally
    /// identifies the trust domain.
    package var opaqueDomainID: TrustDomainID {
        TrustDomainID(deriveKey(forPurpose: "mesh/1 place of an invitation"))!
    }
    /// A value derived from the secret, with which the node proves to the issuer that a joining host holds this invitation. The
    /// issuer never sees the secret itself.
    package var proof: [UInt8] { deriveKey(forPurpose: "mesh/1 proof of an invitation") }

    /// The public ID of this secret's token, if the token is for guests (containers that join without being hosts).
    package var tokenID: [UInt8] { GuestTokenRegistry.Token.tokenID(forProofHash: SHA256.hash(proof)) }

    /// The key pair with which a container that joins with this token signs its requests. Hosts store the public key to verify
    /// the requests.
    package var guestKey: SigningKeyPair {
        SigningKeyPair(
            seed: SecretBytes(copying: deriveKey(forPurpose: "mesh/1 signing key of an invitation")))
    }

    /// Derives a session secret from a token's public key, for a container that joins without being a host. Every host can derive
    /// this secret, which grants access only to the join session.
    package init(sessionOf verifier: SigningPublicKey) {
        let hash: [UInt8] = BLAKE2b.hash(Array("mesh/1 session of a guest token".utf8), key: verifier.bytes)
        bytes = Array(hash.prefix(InvitationSecret.byteCount))
    }

    private func deriveKey(forPurpose purpose: String) -> [UInt8] {
        BLAKE2b.hash(Array(purpose.utf8), key: bytes)
    }
}
