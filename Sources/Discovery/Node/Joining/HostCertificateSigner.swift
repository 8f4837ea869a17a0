// Signs hosts' certificates with the root key of this host, which is a manager.
//
// A host that another manager admitted can renew here too: its name and rights are copied from the certificate that it presents.
// Renewal therefore works even if a manager's list of admitted hosts (`HostRegistry`) is lost.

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

    /// Returns `shown` if it is a host's intermediate CA certificate for the key `issuer`, and the domain currently trusts it.
    /// Otherwise returns nil.
    func issuerCertificateIfTrusted(_ shown: Certificate?, forKey issuer: SigningPublicKey) -> Certificate? {
        guard let shown, shown.kind == .issuer, !shown.isGuest, shown.signingKey == issuer,
            now < shown.notAfter + Limits.peerClockSkew,
            domain.bundle.signingRoot(of: shown) != nil
        else { return nil }
        return shown
    }

    /// Builds a `HostRegistry` entry from the certificate that a host presents. Returns nil if there is no host certificate. Also
    /// returns nil if the certificate was signed manually and so must be renewed manually, unless its root has been removed.
    func makeRegistryEntry(from shown: Certificate?) -> HostRegistry.RegisteredHost? {
        guard let shown, let name = shown.hostName,
            shown.names.contains(.meshOwn) || domain.bundle.roster.isRootRemoved(shown.issuerKeyID)
        else { return nil }
        return HostRegistry.RegisteredHost(name: name, key: shown.signingKey, names: shown.names, joined: now)
    }

    /// Returns whether the requesting host may have a key for deploying workloads or for signing policies. A manager may. Any
    /// other host must present an earlier certificate for the same key, and a key for deploying must have covered all workload
    /// names.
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

    /// Returns whether this host should renew the certificate `former` now. Two hosts get the first chance: the manager that
    /// signed the certificate, and the domain's first host. Other managers wait for a while.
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
