// Signs hosts' certificates with a manager's root. It renews a host that another manager let in by the certificate which that
// host shows, with the same name and the same rights, so that no register is lost with a manager.

import Identity
import Primitives
import SidecarProtocol

struct HostSigner {
    let domain: IssuerDomain
    private let root: SigningKeyPair
    private let now: WallTime

    /// Nil where this host is no manager.
    init?(_ domain: IssuerDomain, at now: WallTime) {
        guard let root = domain.activeRoot else { return nil }
        self.domain = domain
        self.root = root
        self.now = now
    }

    /// The certificate, where it is that of this issuer and the domain trusts it now.
    func trusted(_ shown: Certificate?, of issuer: SigningPublicKey) -> Certificate? {
        guard let shown, shown.kind == .issuer, !shown.isGuest, shown.signingKey == issuer,
            now < shown.notAfter + Limits.peerClockSkew,
            domain.bundle.root(of: shown) != nil
        else { return nil }
        return shown
    }

    /// A host that came by an invitation. One that was signed by hand is renewed by hand, unless its root is gone.
    func host(showing shown: Certificate?) -> HostRegister.Host? {
        guard let shown, let name = shown.hostName,
            shown.names.contains(.meshOwn) || domain.bundle.roster.isRemoved(shown.issuerKeyID)
        else { return nil }
        return HostRegister.Host(name: name, key: shown.signingKey, names: shown.names, joined: now)
    }

    /// Whether the asking host is a manager, or has had such a certificate for all names.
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

    /// The root that has signed a certificate gets some time to renew it, and so does the first host's.
    func isTurn(after former: Certificate?) -> Bool {
        guard let former, domain.rootKey == nil, domain.bundle.root(of: former) != nil else { return true }
        let roster: ManagerRoster = domain.bundle.roster
        return former.issuerKeyID == root.publicKey.keyID || now >= CertificateLifetime(of: former).handover
            || roster.forgetsSoon(former.issuerKeyID) && !roster.isNewcomer(root.publicKey.keyID)
    }

    func certificate(_ host: HostRegister.Host) throws -> Certificate {
        try host.certificate(
            of: domain.bundle.trustDomain, by: root, at: now, for: TestDurations.issuerLifetime,
            serial: .random(in: 1...UInt64.max))
    }

    func certificate(ofGuest request: TrustRequest, _ token: GuestRegister.Token) throws -> Certificate {
        try token.admit(
            request, to: domain.bundle.trustDomain, for: TestDurations.issuerLifetime,
            serial: .random(in: 1...UInt64.max), at: now
        ).signed(by: root)
    }

    func isRoot(of bundle: TrustBundle) -> Bool { bundle.roster.isActive(root.publicKey.keyID) }

    func shared(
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
