import Identity
import Primitives

/// The other end of an established session.
package struct SessionPeer: Sendable {
    package var certificate: Certificate
    /// The issuer that signed `certificate`.
    package var issuer: Certificate
    /// The first of the not-afters of leaf, issuer and root, without skew.
    package var validUntil: WallTime
    /// Number of the trust bundle that the chain was last verified by.
    package var bundle: UInt64
    /// The hash of the session's first handshake; flow ids derive from it.
    package var handshakeHash: [UInt8]
    /// Whether this side dialled.
    package var isInitiator: Bool

    package init(
        _ chain: CertificateChain, validUntil: WallTime, bundle: UInt64, handshakeHash: [UInt8],
        isInitiator: Bool
    ) {
        certificate = chain.leaf
        issuer = chain.issuer
        self.validUntil = validUntil
        self.bundle = bundle
        self.handshakeHash = handshakeHash
        self.isInitiator = isInitiator
    }

    /// The handshake's key, which the certificate names.
    package var staticKey: X25519PublicKey { certificate.contents.staticKey! }
    package var chain: CertificateChain { CertificateChain(leaf: certificate, issuer: issuer) }
    /// With the clock skew that a peer is allowed.
    package var notAfter: WallTime { validUntil + Limits.peerClockSkew }
}
