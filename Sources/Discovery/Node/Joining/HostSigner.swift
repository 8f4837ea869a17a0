// Signs hosts' certificates with a manager's root key. A host that another manager admitted is renewed from the certificate that
// it presents, with the same name and rights, so losing a manager's register does no harm.

import Identity
import Primitives
import SidecarProtocol

struct HostSigner {
    let domain: IssuerDomain
    private let root: SigningKeyPair
    private let now: WallTime

    /// Creates a signer, or returns nil if this host isn't a manager.
    init?(_ domain: IssuerDomain, at now: WallTime) {
        guard let root = domain.activeRoot else { return nil }
        self.domain = domain
        self.root = root
        self.now = now
    }

    /// Returns `shown` if it is the certificate of this host issuer key and the domain currently trusts it, and otherwise nil.
    func trustedCertificate(_ shown: Certificate?, of issuer: SigningPublicKey) -> Certificate? {
        guard let shown, shown.kind == .issuer, !shown.isGuest, shown.signingKey == issuer,
            now < shown.notAfter + Limits.peerClockSkew,
            domain.bundle.root(of: shown) != nil
        else { return nil }
        return shown
    }

    /// Returns a register entry built from the certificate of a host that joined by invitation. A manually signed host must be
    /// renewed manually and yields nil, unless its root was removed.
    func host(showing shown: Certificate?) -> HostRegister.Host? {
        guard let shown, let name = shown.hostName,
            shown.names.contains(.meshOwn) || domain.bundle.roster.isRemoved(shown.issuerKeyID)
        else { return nil }
        return HostRegister.Host(name: name, key: shown.signingKey, names: shown.names, joined: now)
    }

    /// Returns whether the requesting host may have an operator or policy key: it is a manager, or has had such a certificate for
    /// all names before.
    func mayOperate(_ request: PolicyKeyRequest) -> Bool {
        guard let host = request.host?.keyID, request.kind == .policy || request.kind == .placement else {
            return false
        }
        if domain.bundle.roster.managers.contains(where: { $0.hostKeyID == host }) { return true }
        guard let former = request.former else { return false }
        return former.kind == request.kind && former.signingKey == request.key
            && former.contents.hostKeyID == host
            && (former.kind == .policy || former.names.contains(.everything))
            && domain.bundle.root(of: former) != nil
    }

    /// Returns whether this manager should renew `former` now. The root that signed it and the first host's root get some time to
    /// do so first.
    func mayRenewNow(after former: Certificate?) -> Bool {
        guard let former, domain.rootKey == nil, domain.bundle.root(of: former) != nil else { return true }
        let roster: ManagerRoster = domain.bundle.roster
        return former.issuerKeyID == root.publicKey.keyID
            || now >= CertificateLifetime(of: former).renewalByAnyManagerTime
            || roster.mayForgetRootSoon(former.issuerKeyID)
                && !roster.isAdmittedAfterLastRemoval(root.publicKey.keyID)
    }

    func certificate(_ host: HostRegister.Host) throws -> Certificate {
        try host.certificate(
            of: domain.bundle.trustDomain, by: root, at: now, for: TestDurations.issuerLifetime,
            serial: .random(in: 1...UInt64.max))
    }

    func certificate(ofGuest request: TrustRequest, _ token: GuestRegister.Token) throws -> Certificate {
        try token.guestCertificateContents(
            request, to: domain.bundle.trustDomain, for: TestDurations.issuerLifetime,
            serial: .random(in: 1...UInt64.max), at: now
        ).signed(by: root)
    }

    func isRoot(of bundle: TrustBundle) -> Bool { bundle.roster.isActive(root.publicKey.keyID) }

    func signSharedToken(
        _ token: GuestRegister.Token, verifier: SigningPublicKey, addresses: [SharedGuestToken.Address]
    )
        throws -> SharedGuestToken
    {
        try SharedGuestToken(
            token, verifier: verifier, manager: domain.issuerCertificate.hostName ?? "", addresses: addresses,
            signedBy: root)
    }

    func certificate(_ request: PolicyKeyRequest) throws -> Certificate {
        let life = TestDurations.issuerLifetime
        let kind = request.kind ?? .policy
        return try CertificateContents(
            operating: kind, in: domain.bundle.trustDomain, key: request.key, names: [.everything],
            on: request.host?.keyID, at: now,
            for: kind == .policy && life == Limits.issuerLifetime ? Limits.policyKeyLifetime : life,
            serial: .random(in: 1...UInt64.max)
        ).signed(by: root)
    }
}
