import Primitives

/// The certificates and keys that prove a sidecar's or node's identity; replaced at every renewal.
package struct Credential: Sendable {
    package var certificate: Certificate
    /// The intermediate certificates, from the leaf's issuer upward, without the root.
    package var chain: [Certificate]
    package var bundle: TrustBundle
    package var staticKey: X25519KeyPair
    package var signingKey: SigningKeyPair
    package var policyHead: PolicyEpochAndHash
    /// A secret key that the domain's members share. The IDs of discovery topics are derived from this key, as are the preambles
    /// of Noise XX handshakes.
    package var discoveryKey: DiscoveryKey

    package init(
        certificate: Certificate, chain: [Certificate], bundle: TrustBundle, staticKey: X25519KeyPair,
        signingKey: SigningKeyPair, policyHead: PolicyEpochAndHash, discoveryKey: DiscoveryKey
    ) {
        self.certificate = certificate
        self.chain = chain
        self.bundle = bundle
        self.staticKey = staticKey
        self.signingKey = signingKey
        self.policyHead = policyHead
        self.discoveryKey = discoveryKey
    }

    /// The earliest expiry time of the leaf, issuer and root certificates; the Unix epoch if the trust bundle lacks the issuer's root.
    package var validUntil: WallTime {
        guard let issuer = chain.first,
            let root = bundle.roots.first(where: { $0.signingKey.keyID == issuer.issuerKeyID })
        else { return WallTime(milliseconds: 0) }
        return min(certificate.notAfter, issuer.notAfter, root.notAfter)
    }

    package var lifetime: CertificateLifetime { CertificateLifetime(of: certificate, end: validUntil) }
}
