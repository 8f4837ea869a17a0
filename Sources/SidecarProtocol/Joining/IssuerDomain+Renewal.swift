import Identity
import Primitives

extension IssuerKeyMaterial {
    /// Renews the issuer's certificate with the same key. Returns nil if this host has no active root key, such as when the root
    /// is offline, or if the certificate isn't a host's.
    package func renewingIssuerCertificate(
        at now: WallTime, for life: MonotonicTime.Duration = Limits.issuerLifetime, serial: UInt64
    ) throws(CertificateError) -> IssuerKeyMaterial? {
        guard let root = activeRoot, case .host(let host)? = issuerCertificate.subject else { return nil }
        var domain = self
        guard let rootKey else {
            let own = HostRegistry.RegisteredHost(
                name: host, key: issuerKey.publicKey, names: issuerCertificate.names, joined: now)
            domain.issuerCertificate = try own.makeIssuerCertificate(
                trustDomain: bundle.trustDomain, signedBy: root, at: now, lifetime: life, serial: serial)
            return domain
        }
        domain.issuerCertificate = try IssuerKeyMaterial.makeIssuerCertificate(
            of: bundle.trustDomain, host: host, key: issuerKey.publicKey, rootKey: rootKey, at: now,
            serial: serial)
        return domain
    }
}
