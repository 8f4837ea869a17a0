import Identity
import Primitives

/// The other end of an established session.
package struct SessionPeer: Sendable {
    package var certificate: Certificate
    /// The issuer that signed `certificate`.
    package var issuer: Certificate
    /// The linked pool whose trust bundle has verified the peer; nil for the local domain. A rekey never changes the pool.
    package let pool: PoolName?
    /// The earliest expiry among the leaf, issuer and root certificates, without any allowance for clock skew.
    package var validUntil: WallTime
    /// The version of the trust bundle (the list of root certificates) against which the peer's certificate chain was last verified.
    package var bundle: UInt64
    /// The hash of the session's first handshake; flow ids derive from it.
    package var handshakeHash: [UInt8]
    /// Whether this side dialled.
    package var isInitiator: Bool

    package init(
        _ chain: CertificateChain, pool: PoolName? = nil, validUntil: WallTime, bundle: UInt64,
        handshakeHash: [UInt8],
        isInitiator: Bool
    ) {
        certificate = chain.leaf
        issuer = chain.issuer
        self.pool = pool
        self.validUntil = validUntil
        self.bundle = bundle
        self.handshakeHash = handshakeHash
        self.isInitiator = isInitiator
    }

    /// The peer's static handshake key, as contained in its certificate.
    package var staticKey: X25519PublicKey { certificate.contents.staticKey! }
    /// The peer as policies see it; nil if the peer isn't a workload.
    package var subject: PolicySubject? { PolicySubject(certificate, issuer: issuer, pool: pool) }

    package var chain: CertificateChain { CertificateChain(leaf: certificate, issuer: issuer) }
    /// The expiry of the peer's certificate chain, including the allowed clock skew.
    package var notAfter: WallTime { validUntil + Limits.peerClockSkew }
}
