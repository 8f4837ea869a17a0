// The issuer's role in a domain with several managers: this host's own root key, and the manager statements in the trust bundle.
//
// Theory of operation
//
//   trust/root.key      the first host's root key
//   trust/manager.key   the root key of any other host that may run all workloads; powerless until a statement admits it
//
//   A host with trust/manager.key offers its root to its neighbours until the host is a manager. A manager admits the root if the
//   host was invited as a manager, or when an operator promotes the host. Otherwise the manager names the host as a standby, up
//   to a limit. Each host's issuer adds new statements to that host's trust bundle. The issuer verifies each
//   statement, regardless of its source.

import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

struct ManagerRosterUpdater {
    /// A root certificate that another host has offered in order to become a manager, together with the certificate of that
    /// host's own certificate authority.
    struct OfferedRoot {
        let root: Certificate
        let issuer: Certificate
    }

    private let paths: MeshPaths
    /// The roots that other hosts have offered, keyed by host name.
    private(set) var offers: [String: OfferedRoot] = [:]
    /// The codes that an operator has confirmed on this host. Each code approves a statement in which a standby host makes itself
    /// a manager.
    private var confirmed: Set<String> = []

    init(paths: MeshPaths) { self.paths = paths }

    // MARK: This host's root

    /// Returns a signed request that asks the managers to accept this host's root key. Returns nil if this host is already a
    /// manager or may not run all workloads, or if the domain's root key is kept offline.
    func signedRootOffer(of domain: IssuerKeyMaterial) throws -> [UInt8]? {
        guard domain.activeRoot == nil, domain.bundle.isLocal,
            domain.issuerCertificate.names.contains(.everything)
        else { return nil }
        let (key, root) = try loadOrCreateOwnRootKey(domain: domain)
        return PolicyOrOperatorKeyRequest(
            domain: domain.bundle.id, key: key.publicKey, host: domain.issuerKey.publicKey, kind: .root,
            former: root
        ).signed(by: key, hostIssuer: domain.issuerKey)
    }

    /// Adds a signed statement that admits this host's own root key, if the trust bundle has statements about managers but none
    /// for that key. That happens to the domain's first host after a root key rotation.
    func addOwnRootStatementIfNeeded(_ domain: IssuerKeyMaterial) throws {
        guard !domain.bundle.roster.statements.isEmpty,
            let own = try ownRootAdmissionIfMissing(domain: domain)
        else {
            return
        }
        try addToTrustBundle([own], isSignedByThisHost: true)
    }

    /// Returns a signed statement in which the domain's first host admits its own root key. Another manager needs that statement
    /// to remove the key. Returns nil if the statement exists already, or if this host holds no active root key.
    private func ownRootAdmissionIfMissing(domain: IssuerKeyMaterial) throws -> ManagerChangeStatement? {
        guard let key = domain.activeRoot,
            !domain.bundle.roster.managers.contains(where: { $0.root.signingKey == key.publicKey }),
            let own = domain.bundle.roots.first(where: { $0.signingKey == key.publicKey })
        else { return nil }
        return try ManagerRosterUpdater.makeSignedStatement(
            .admission, root: own, issuer: domain.issuerCertificate, signedBy: key)
    }

    private func loadOrCreateOwnRootKey(domain: IssuerKeyMaterial) throws -> (
        key: SigningKeyPair, root: Certificate
    ) {
        let key =
            try OperatorKeyStore.readKey(paths.managerKeyFile)
            ?? OperatorKeyStore.createKeyFile(paths.managerKeyFile)
        if let known = domain.bundle.roster.statements.first(where: { $0.root.signingKey == key.publicKey }) {
            return (key, known.root)
        }
        let contents = CertificateContents(
            kind: .root, trustDomain: domain.bundle.trustDomain, subject: nil, signingKey: key.publicKey,
            notBefore: WallTime(milliseconds: 0),
            notAfter: domain.issuerCertificate.notBefore + Limits.localRootLifetime, serial: 1)
        return (key, try contents.signed(by: key))
    }

    func addOwnTakeoverStatement(domain: IssuerKeyMaterial) throws {
        guard domain.activeRoot == nil else { return }
        let (key, root) = try loadOrCreateOwnRootKey(domain: domain)
        try addToTrustBundle(
            [
                try ManagerRosterUpdater.makeSignedStatement(
                    .takeover, root: root, issuer: domain.issuerCertificate, signedBy: key)
            ],
            isSignedByThisHost: true)
    }

    // MARK: Other hosts' roots

    /// Handles a root that another host has offered. Admits that host as a manager if it was invited as one, and the limit on
    /// managers allows that. Otherwise makes it a standby (a possible future manager) if there is room.
    ///
    /// - Parameter isInvited: whether the host was invited as a manager.
    mutating func admitAsManagerOrStandby(
        _ offer: OfferedRoot, isInvitedAsManager isInvited: Bool, domain: IssuerKeyMaterial
    ) throws {
        let roster = domain.bundle.roster
        let id = offer.root.signingKey.keyID
        guard let name = offer.issuer.hostName, offer.issuer.names.contains(.everything),
            !roster.isRootRemoved(id),
            !roster.managers.contains(where: { $0.hostKeyID == offer.issuer.signingKey.keyID })
        else { return }
        if offers.count < Limits.registeredHostsMaximum || offers[name] != nil { offers[name] = offer }
        let count = max(roster.managers.count, 1)
        if isInvited, count < Limits.managersMaximum {
            return try signAndAddManagerStatement(.admission, about: offer, domain: domain)
        }
        guard count + roster.standbys.count < Limits.managersByInvitation,
            !roster.standbys.contains(where: { $0.hostKeyID == offer.issuer.signingKey.keyID })
        else { return }
        try signAndAddManagerStatement(.standby, about: offer, domain: domain)
    }

    func signAndAddManagerStatement(
        _ kind: ManagerChangeStatement.Kind, about offer: OfferedRoot, domain: IssuerKeyMaterial
    )
        throws
    {
        guard let key = domain.activeRoot else { return }
        let statement = try ManagerRosterUpdater.makeSignedStatement(
            kind, root: offer.root, issuer: offer.issuer, signedBy: key)
        try addToTrustBundle(
            [try ownRootAdmissionIfMissing(domain: domain), statement].compactMap { $0 },
            isSignedByThisHost: true)
    }

    /// Signs the removal of the root keys whose IDs are in `roots`. The statements about managers that those keys have signed so
    /// far stay valid.
    ///
    /// - Parameter keys: the IDs of other keys. Certificates that the removed roots have issued for these keys also stay valid.
    func signRootRemovals(
        rootKeyIDs roots: [[UInt8]], of name: String, keepingCertificatesOf keys: [[UInt8]],
        domain: IssuerKeyMaterial
    )
        throws
    {
        guard let key = domain.activeRoot else { throw JoinRefusal.noManager }
        let roster = domain.bundle.roster
        let statements: [ManagerChangeStatement] = try roots.compactMap { id in
            let named = roster.statements.first { $0.subject == id }
            guard let root = named?.root ?? roster.founding.first(where: { $0.signingKey.keyID == id }),
                !roster.isRootRemoved(id)
            else { return nil }
            let signed = roster.statements.filter { $0.signer == id }.map(\.id)
            // An inactive root key belongs to a possible future manager, and has signed no certificates. So its removal needs no
            // list of keys that stay valid.
            let kept = roster.isRootActive(id) ? Set(keys + signed) : []
            guard kept.count <= Limits.managerKeptMaximum else { throw JoinRefusal.rosterFull }
            return try ManagerChangeStatement(
                .removal, root: root, host: named?.host ?? name,
                hostKeyID: named?.hostKeyID ?? [UInt8](repeating: 0, count: 16), kept: kept, signedBy: key)
        }
        try addToTrustBundle(statements, isSignedByThisHost: true)
    }

    mutating func recordTakeoverConfirmation(code: String) { confirmed.insert(code) }

    /// Verifies the manager statements that a neighbour has sent, and adds the valid ones to the trust bundle.
    ///
    /// - Parameter takeovers: the IDs of takeover statements, in which a standby makes itself a manager. The node accepts these
    ///   statements because no manager is reachable.
    func verifyAndAddStatements(_ offered: [[UInt8]], takeovers: [[UInt8]]) throws {
        try addToTrustBundle(offered.compactMap { try? ManagerChangeStatement(canonical: $0) }) {
            statement, roster in
            confirmed.contains(statement.confirmationCode)
                || takeovers.contains(statement.id)
                    && roster.standbys.contains { $0.subject == statement.subject }
        }
    }

    private static func makeSignedStatement(
        _ kind: ManagerChangeStatement.Kind, root: Certificate, issuer: Certificate,
        signedBy key: SigningKeyPair
    ) throws -> ManagerChangeStatement {
        try ManagerChangeStatement(
            kind, root: root, host: issuer.hostName ?? "", hostKeyID: issuer.signingKey.keyID, signedBy: key)
    }

    /// Adds signed statements about managers to the trust bundle on disk.
    ///
    /// - Parameter isOwn: whether this host signed the statements. If so, this throws unless all of them can be added.
    private func addToTrustBundle(
        _ statements: [ManagerChangeStatement], isSignedByThisHost isOwn: Bool = false,
        acceptsTakeover accepts: (ManagerChangeStatement, ManagerRoster) -> Bool = { _, _ in true }
    ) throws {
        let lock = try TrustDomainStorage.acquireExclusiveLock(paths)
        defer { close(lock) }
        guard let bundle = try TrustDomainStorage.readPublicData(in: paths)?.bundle else { return }
        let next = try bundle.applyingManagerStatements(statements, acceptsTakeover: accepts)
        let held = Set(next.roster.statements.map(\.id))
        guard !isOwn || statements.allSatisfy({ held.contains($0.id) }) else { throw JoinRefusal.rosterFull }
        guard next != bundle else { return }
        // For a shared node, all users' launchers must be able to read the trust bundle.
        let mode: mode_t = RuntimeDirectory(paths: paths).isShared ? 0o644 : 0o600
        try FileBytes.replace(paths.trustBundleFile, with: next.encoded, mode: mode)
        let names = next.roster.managers.map(\.host).joined(separator: ", ")
        NodeProgram.writeLogLine("trust bundle updated to version \(next.sequence); managers: \(names)")
    }
}
