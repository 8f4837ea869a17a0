import Primitives

/// The certificates and keys that prove a sidecar's identity; replaced at every renewal.
package struct Credential: Sendable {
    package var certificate: Certificate
    /// From the leaf's issuer upward, without the root.
    package var chain: [Certificate]
    package var bundle: TrustBundle
    package var staticKey: X25519KeyPair
    package var signingKey: SigningKeyPair
    package var policyHead: PolicyHead
    /// Keys the topics' ids and the XX preambles of this domain.
    package var discoveryKey: DiscoveryKey

    package init(
        certificate: Certificate, chain: [Certificate], bundle: TrustBundle, staticKey: X25519KeyPair,
        signingKey: SigningKeyPair, policyHead: PolicyHead, discoveryKey: DiscoveryKey
    ) {
        self.certificate = certificate
        self.chain = chain
        self.bundle = bundle
        self.staticKey = staticKey
        self.signingKey = signingKey
        self.policyHead = policyHead
        self.discoveryKey = discoveryKey
    }

    /// The first of the not-afters of leaf, issuer and root; the beginning of time where the bundle has no
    /// root for it.
    package var validUntil: WallTime {
        guard let issuer = chain.first,
            let root = bundle.roots.first(where: { $0.signingKey.keyID == issuer.issuerKeyID })
        else { return WallTime(milliseconds: 0) }
        return min(certificate.notAfter, issuer.notAfter, root.notAfter)
    }

    package var life: CertificateLifetime { CertificateLifetime(of: certificate, end: validUntil) }
}
