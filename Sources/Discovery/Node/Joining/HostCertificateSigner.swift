// Signs hosts' certificates with a manager's root key. If another manager admitted a host, the renewed certificate copies the
// name and rights from the certificate that the host presents. Renewal therefore works even if a manager's `HostRegistry` is
// lost.

import Identity
import Primitives
import SidecarProtocol

struct HostCertificateSigner {
    let domain: IssuerKeyMaterial
    private let root: SigningKeyPair
    private let now: WallTime

    /// Creates a signer, or returns nil if this host isn't a manager.
    init?(_ domain: IssuerKeyMaterial, at now: WallTime) {
        guard let root = domain.activeRoot else { return nil }
        self.domain = domain
        self.root = root
        self.now = now
    }

    /// Returns the certificate `shown` if it is a host's issuer certificate, certifies the key `issuer`, and is currently trusted
    /// by the domain. Otherwise returns nil.
    func issuerCertificateIfTrusted(_ shown: Certificate?, forKey issuer: SigningPublicKey) -> Certificate? {
        guard let shown, shown.kind == .issuer, !shown.isGuest, shown.signingKey == issuer,
            now < shown.notAfter + Limits.peerClockSkew,
            domain.bundle.signingRoot(of: shown) != nil
        else { return nil }
        return shown
    }

    /// Returns a `HostRegistry` entry built from the certificate that a host presents, or nil without a host certificate. Also
    /// returns nil for a manually signed certificate whose root hasn't been removed, because that certificate must be renewed
    /// manually.
    func makeRegistryEntry(from shown: Certificate?) -> HostRegistry.RegisteredHost? {
        guard let shown, let name = shown.hostName,
            shown.names.contains(.meshOwn) || domain.bundle.roster.isRootRemoved(shown.issuerKeyID)
        else { return nil }
        return HostRegistry.RegisteredHost(name: name, key: shown.signingKey, names: shown.names, joined: now)
    }

    /// Returns whether the requesting host may have an operator or policy key. The host must be a manager, or must have had such
    /// a certificate for all names before.
    func mayHoldOperatorOrPolicyKey(_ request: PolicyOrOperatorKeyRequest) -> Bool {
        guard let host = request.host?.keyID, request.kind == .policy || request.kind == .placement else {
            return false
        }
        if domain.bundle.roster.managers.contains(where: { $0.hostKeyID == host }) { return true }
        guard let former = request.former else { return false }
        return former.kind == request.kind && former.signingKey == request.key
            && former.contents.hostKeyID == host
            && (former.kind == .policy || former.names.contains(.everything))
            && domain.bundle.signingRoot(of: former) != nil
    }

    /// Returns whether this manager should renew the certificate `former` now. The certificate's signer and the domain's first
    /// host get the first chance to renew it, so other managers wait for a while.
    func isThisManagersTurnToRenew(_ former: Certificate?) -> Bool {
        guard let former, domain.rootKey == nil, domain.bundle.signingRoot(of: former) != nil else {
            return true
        }
        let roster: ManagerRoster = domain.bundle.roster
        return former.issuerKeyID == root.publicKey.keyID
            || now >= CertificateLifetime(of: former).renewalByAnyManagerTime
            || roster.isRemovedRootNearEviction(former.issuerKeyID)
                && !roster.isAdmittedAfterLastRemoval(root.publicKey.keyID)
    }

    func signIssuerCertificate(for host: HostRegistry.RegisteredHost) throws -> Certificate {
        try host.makeIssuerCertificate(
            trustDomain: domain.bundle.trustDomain, signedBy: root, at: now,
            lifetime: EnvironmentOverridableDurations.issuerLifetime,
            serial: .random(in: 1...UInt64.max))
    }

    func signGuestCertificate(for request: IssuerCertificateRequest, token: GuestTokenRegistry.Token) throws
        -> Certificate
    {
        try token.guestCertificateContents(
            for: request, domain: domain.bundle.trustDomain,
            lifetime: EnvironmentOverridableDurations.issuerLifetime,
            serial: .random(in: 1...UInt64.max), at: now
        ).signed(by: root)
    }

    func isOwnRootActive(in bundle: TrustBundle) -> Bool { bundle.roster.isRootActive(root.publicKey.keyID) }

    func signSharedGuestToken(
        _ token: GuestTokenRegistry.Token, verifier: SigningPublicKey, addresses: [SharedGuestToken.Address]
    )
        throws -> SharedGuestToken
    {
        try SharedGuestToken(
            token, verifier: verifier, manager: domain.issuerCertificate.hostName ?? "", addresses: addresses,
            signedBy: root)
    }

    func signOperatingCertificate(_ request: PolicyOrOperatorKeyRequest) throws -> Certificate {
        let life = EnvironmentOverridableDurations.issuerLifetime
        let kind = request.kind ?? .policy
        return try CertificateContents(
            operating: kind, in: domain.bundle.trustDomain, key: request.key, names: [.everything],
            on: request.host?.keyID, at: now,
            for: kind == .policy && life == Limits.issuerLifetime ? Limits.policyKeyLifetime : life,
            serial: .random(in: 1...UInt64.max)
        ).signed(by: root)
    }
}
