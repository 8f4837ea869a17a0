import Identity
import Primitives

/// 128 random bits, and what is made of them. The bits themselves never go over a wire.
package struct InvitationSecret: Hashable, Sendable {
    package static let byteCount = 16
    package let bytes: [UInt8]

    /// Nil unless `bytes` are 16.
    package init?(_ bytes: [UInt8]) {
        guard bytes.count == InvitationSecret.byteCount else { return nil }
        self.bytes = bytes
    }

    /// Of the handshake.
    package var presharedKey: SecretBytes { SecretBytes(copying: derived("mesh/1 key of an invitation")) }
    /// Of the first flight's tag.
    package var tagKey: [UInt8] { derived("mesh/1 preamble of an invitation") }
    /// In the first flight's place for a domain: a name for this invitation that tells nobody anything.
    package var place: TrustDomainID { TrustDomainID(derived("mesh/1 place of an invitation"))! }
    /// By which the issuer, which never sees the secret, knows whom the node speaks for.
    package var proof: [UInt8] { derived("mesh/1 proof of an invitation") }

    private func derived(_ purpose: String) -> [UInt8] { BLAKE2b.hash(Array(purpose.utf8), key: bytes) }
}
