// A local trust domain, which is created when mesh is first used on a machine and keeps its root key on that host.

import Primitives

/// An issuer's keys and certificates: the domain's trust bundle and discovery key, the issuer's own key, and any root keys on
/// this host.
package struct IssuerKeyMaterial: Sendable {
    package var bundle: TrustBundle
    package var discoveryKey: DiscoveryKey
    package var issuerKey: SigningKeyPair
    package var issuerCertificate: Certificate
    /// The key pair of the domain's first root, or of its successor after a root key rotation. Set only on the host that created
    /// a local domain.
    package var rootKey: SigningKeyPair?
    /// This host's own root key pair, if the host has joined a domain and may run all workloads. The key may sign once the
    /// domain's list of trusted roots
    /// names it as the key of a manager (a host that administers the domain).
    package var managerKey: SigningKeyPair?

    /// The root key with which this host administers the domain as a manager; nil if the domain lists none of this host's root
    /// keys as active.
    package var activeRoot: SigningKeyPair? {
        [rootKey, managerKey].compactMap { $0 }.first { bundle.roster.isRootActive($0.publicKey.keyID) }
    }

    package init(
        bundle: TrustBundle, discoveryKey: DiscoveryKey, issuerKey: SigningKeyPair,
        issuerCertificate: Certificate, rootKey: SigningKeyPair?
    ) {
        self.bundle = bundle
        self.discoveryKey = discoveryKey
        self.issuerKey = issuerKey
        self.issuerCertificate = issuerCertificate
        self.rootKey = rootKey
    }
}

extension IssuerKeyMaterial {
    /// Creates the first trust bundle (list of root certificates) of a new local domain. The domain is named `local-` plus the
    /// first 8 hex digits of the root key's ID.
    package static func makeLocalTrustBundle(
        rootKey: SigningKeyPair, at now: WallTime
    ) throws(CertificateError) -> TrustBundle {
        let name = "local-" + rootKey.publicKey.keyID.prefix(4).hex
        // Make the root valid from 1970, in case the clock is wrong now and is corrected later.
        let root = try CertificateContents(
            kind: .root, trustDomain: name, subject: nil, signingKey: rootKey.publicKey,
            notBefore: WallTime(milliseconds: 0), notAfter: now + Limits.localRootLifetime, serial: 1
        ).signed(by: rootKey)
        return try TrustBundle(firstOf: name, roots: [root])
    }

    /// Returns a certificate for a host's issuer that may certify every workload of the domain.
    package static func makeIssuerCertificate(
        of trustDomain: String, host: String, key: SigningPublicKey, rootKey: SigningKeyPair,
        at now: WallTime, serial: UInt64
    ) throws(CertificateError) -> Certificate {
        var contents = CertificateContents(
            kind: .issuer, trustDomain: trustDomain, subject: .host(host), signingKey: key,
            notBefore: now - Limits.certificateBackdating, notAfter: now + Limits.issuerLifetime,
            serial: serial)
        contents.names = [IdentityPattern(namespace: .any, name: .any)]
        return try contents.signed(by: rootKey)
    }

    /// Returns whether this host should renew its own issuer certificate, which only a manager can do. Renewal is due in three
    /// cases: half the lifetime has passed, the certificate isn't valid by this host's clock, or the list of managers may soon
    /// drop the root that signed the certificate. A manager that joined the domain waits somewhat longer than half the lifetime,
    /// so that the signing root can renew the certificate first.
    package func shouldSelfRenewIssuer(at now: WallTime) -> Bool {
        guard activeRoot != nil else { return false }
        if bundle.roster.isRemovedRootNearEviction(issuerCertificate.issuerKeyID) { return true }
        let life = CertificateLifetime(of: issuerCertificate)
        let due: WallTime = life.renewalTime(at: now)
        return now >= (rootKey == nil && due == life.midpoint ? life.renewalByAnyManagerTime : due)
    }

    /// The key or certificate that doesn't match the rest of this key material, with a description of the problem; nil if all match.
    package var inconsistency: (part: KeyMaterialPart, problem: String)? {
        guard issuerCertificate.kind == .issuer, issuerCertificate.trustDomain == bundle.trustDomain,
            bundle.roots.contains(where: { issuerCertificate.isSigned(by: $0.signingKey) })
        else {
            return (.issuerCertificate, "isn't signed by a root of the trust bundle")
        }
        guard issuerCertificate.signingKey == issuerKey.publicKey else {
            return (.issuerKey, "doesn't match the issuer's certificate")
        }
        if let rootKey, !bundle.roots.contains(where: { $0.signingKey == rootKey.publicKey }) {
            return (.rootKey, "doesn't match any root in the trust bundle")
        }
        return nil
    }

    package enum KeyMaterialPart: Sendable { case issuerKey, issuerCertificate, rootKey }
}

extension WorkloadName {
    /// Converts a host name to one DNS label: its first component in lower case, with invalid characters replaced by `-`. Returns
    /// "host" if that leaves no valid label.
    package static func dnsLabel(fromHostName hostName: String) -> String {
        let first = hostName.lowercased().prefix { $0 != "." }
        var label = ""
        for scalar in first.unicodeScalars.prefix(Limits.nameBytesMaximum) {
            let isLawful = scalar.isASCII && (scalar.properties.isAlphabetic || ("0"..."9").contains(scalar))
            label.unicodeScalars.append(isLawful ? scalar : "-")
        }
        while label.hasPrefix("-") { label.removeFirst() }
        while label.hasSuffix("-") { label.removeLast() }
        return isDNSLabel(label) ? label : "host"
    }
}
