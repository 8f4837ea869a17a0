import Identity
import Primitives

/// 128 random bits, and the keys derived from them. The bits themselves never go over a wire.
package struct InvitationSecret: Hashable, Sendable {
    package static let byteCount = 16
    package let bytes: [UInt8]

    /// Nil unless `bytes` are 16.
    package init?(_ bytes: [UInt8]) {
        guard bytes.count == InvitationSecret.byteCount else { return nil }
        self.bytes = bytes
    }

    /// The pre-shared key of the handshake.
    package var presharedKey: SecretBytes { SecretBytes(copying: derived("mesh/1 key of an invitation")) }
    /// The key of the first flight's tag.
    package var tagKey: [UInt8] { derived("mesh/1 preamble of an invitation") }
    /// An opaque name for this invitation, sent in the first flight's domain field.
    package var place: TrustDomainID { TrustDomainID(derived("mesh/1 place of an invitation"))! }
    /// Tells the issuer, which never sees the secret, whom the node speaks for.
    package var proof: [UInt8] { derived("mesh/1 proof of an invitation") }

    /// The public ID of a guest token with this secret.
    package var tokenID: [UInt8] { GuestRegister.Token.id(ofProofHash: SHA256.hash(proof)) }

    /// Signs a guest's requests. The public key is the token's verifier.
    package var guestKey: SigningKeyPair {
        SigningKeyPair(seed: SecretBytes(copying: derived("mesh/1 signing key of an invitation")))
    }

    /// The secret of a guest's join session. Every host can derive it, and it opens only the session.
    package init(sessionOf verifier: SigningPublicKey) {
        let hash: [UInt8] = BLAKE2b.hash(Array("mesh/1 session of a guest token".utf8), key: verifier.bytes)
        bytes = Array(hash.prefix(InvitationSecret.byteCount))
    }

    private func derived(_ purpose: String) -> [UInt8] { BLAKE2b.hash(Array(purpose.utf8), key: bytes) }
}
