// Handles requests to the issuer that concern other hosts. Admits hosts according to this manager's on-disk register of hosts and
// invitations, and renews the hosts' certificates.

import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

struct HostAdminRequestHandler {
    private let path: String
    private let invitationsPath: String
    private let certificatePath: String
    private let paths: MeshPaths
    private let keys: OperatorKeyStore
    private var managers: ManagerRosterUpdater
    private var register: HostRegistry?

    init(paths: MeshPaths) {
        self.paths = paths
        keys = OperatorKeyStore(paths: paths)
        managers = ManagerRosterUpdater(paths: paths)
        path = paths.hostsFile
        invitationsPath = paths.invitationsFile
        certificatePath = paths.issuerCertificateFile
    }

    /// Handles a request about hosts. Only the issuer's own user and root are served.
    ///
    /// - Parameters:
    ///   - userID: the user ID of the requesting process, as reported by the kernel.
    ///   - revokes: returns whether the current policy revokes the key with this ID.
    mutating func handleAdminRequest(
        _ order: HostAdminRequest, userID: UInt32, domain: () throws(FileError) -> IssuerKeyMaterial,
        isRevoked revokes: ([UInt8]) -> Bool, at now: Now
    ) -> HostAdminReply {
        guard userID == geteuid() || userID == 0 else {
            return .refused(
                "user \(userID) may not manage hosts through this issuer; run the"
                    + " command as the issuer's user")
        }
        do {
            return try dispatchAdminRequest(order, keyMaterial: domain(), isRevoked: revokes, at: now)
        } catch let refusal as JoinRefusal {
            return .refused("\(refusal)")
        } catch { return .refused("\(error)") }
    }

    private mutating func dispatchAdminRequest(
        _ order: HostAdminRequest, keyMaterial domain: IssuerKeyMaterial,
        isRevoked revokes: ([UInt8]) -> Bool, at now: Now
    ) throws -> HostAdminReply {
        switch order {
        case .renewal: return makeIssuerRenewalRequestIfDue(of: domain, at: now.wall)
        case .operating:
            return try obtainOperatorAndPolicyCertificates(domain, revokes, isUrgent: false, at: now)
        case .offer:
            try managers.addOwnRootStatementIfNeeded(domain)
            return try managers.signedRootOffer(of: domain).map { .request($0) } ?? .done
        case .take(let bytes):
            let certificate = try Certificate(canonical: bytes)
            if certificate.kind == .issuer {
                try installIssuerCertificate(certificate, domain)
            } else {
                try keys.installCertificate(certificate, domain)
            }
        case .learn(let statements, let takeovers):
            try managers.verifyAndAddStatements(statements, takeovers: takeovers)
        case .confirm(let code): managers.recordTakeoverConfirmation(code: code)
        case .takeOver:
            try managers.addOwnTakeoverStatement(domain: domain)
            return try obtainOperatorAndPolicyCertificates(
                try TrustDomainStorage.loadOrCreateIssuerKeyMaterial(in: paths, at: now), revokes,
                isUrgent: true, at: now)
        case .end(let roots, let host, let keys):
            try managers.signRootRemovals(
                rootKeyIDs: roots, of: host, keepingCertificatesOf: keys, domain: domain)
        case .renew(let request, let shown):
            // Ignore the renewal request if this host isn't a manager, and so can't sign certificates. Such hosts get the request
            // too, because the sender doesn't know which of its neighbours will answer.
            guard let signer = HostCertificateSigner(domain, at: now.wall) else { break }
            return try handleRenewalRequest(
                request, presented: shown.flatMap { try? Certificate(canonical: $0) }, signer, revokes,
                at: now)
        case .shareGuestToken(let id, let verifier, let addresses):
            let token = try makeGuestRegistrar(keyMaterial: domain, at: now).signSharedToken(
                id, verifier: verifier, addresses: addresses, at: now.wall)
            return .guestToken(token.encoded)
        case .certifyGuest(let token, let request):
            let certificate: Certificate = try makeGuestRegistrar(keyMaterial: domain, at: now)
                .signGuestCertificate(
                    GuestJoinRequest(canonical: request), token: SharedGuestToken(canonical: token),
                    isRevoked: revokes,
                    at: now.wall)
            return .certificate(certificate.encoded)
        case .invite, .admit, .remove, .promote, .endInvitations, .inviteGuests, .cancelGuests:
            guard let signer = HostCertificateSigner(domain, at: now.wall) else {
                throw JoinRefusal.noManager
            }
            return try handleManagerRequest(order, signer, revokes, at: now)
        }
        return .done
    }

    private func makeGuestRegistrar(keyMaterial domain: IssuerKeyMaterial, at now: Now) throws(JoinRefusal)
        -> GuestRegistrar
    {
        guard let signer = HostCertificateSigner(domain, at: now.wall) else { throw .noManagerForGuests }
        return GuestRegistrar(paths: paths, signer: signer)
    }

    private mutating func handleManagerRequest(
        _ order: HostAdminRequest, _ signer: HostCertificateSigner, _ revokes: ([UInt8]) -> Bool, at now: Now
    ) throws -> HostAdminReply {
        let domain = signer.domain
        var register = try register ?? loadHostRegistry(at: now)
        defer { self.register = register }
        let guests = GuestRegistrar(paths: paths, signer: signer)
        switch order {
        case .invite(let proof, let names, let duration, let hosts, let manages):
            try register.addInvitation(
                proof, allowedWorkloads: names, hostLimit: hosts, for: duration, grantsManagerRole: manages,
                bundle: domain.bundle.encoded,
                at: now.monotonic)
            try saveInvitationsFile(of: register, at: now)
        case .inviteGuests(let proof, let names, let life):
            try guests.createToken(
                proof, allowedWorkloads: names, lifetime: life, isRevoked: revokes, at: now.wall)
        case .cancelGuests(let id): try guests.cancelToken(id)
        case .endInvitations:
            register.expireAllInvitations(at: now.monotonic)
            try saveInvitationsFile(of: register, at: now)
        case .admit(let proof, let spec):
            if let refusal = JoinRefusal.forClockSkew(spec.time, at: now.wall) { throw refusal }
            let request = try IssuerCertificateRequest(canonical: spec.request)
            if !register.hasInvitation(proof),
                let answer = try guests.admitGuestUsingTokenSecret(request, proof: proof, isRevoked: revokes)
            {
                return .admitted(answer)
            }
            // Free the names of hosts that another manager has removed.
            for host in register.hosts where revokes(host.key.keyID) { _ = register.removeHost(host.name) }
            let own = domain.issuerCertificate.hostName ?? ""
            let roster = domain.bundle.roster
            let key = request.issuerKey.keyID
            let former = try spec.former.map {
                try HostRegistry.RegisteredHost(renewing: $0, request, domain.bundle, isRevoked: revokes(key))
            }
            let taken =
                readKnownHostNames(domain) { $0 == key || revokes($0) }
                + roster.managers.filter { $0.hostKeyID != key }.map(\.host)
            let host = try register.admitHost(
                request, proof: proof, ownName: own, otherNames: taken,
                managerKeyIDs: roster.managers.map(\.hostKeyID),
                renewing: former, at: now)
            let grant = IssuerCertificateGrant(
                bundle: register.trustBundle(forInvitationProof: proof) ?? domain.bundle,
                discoveryKey: domain.discoveryKey,
                issuer: try signer.signIssuerCertificate(for: host))
            // Save the list of admitted hosts before responding, so that a restart can't lose a host that has received a certificate.
            try save(register, at: now)
            return .admitted(
                .admitted(grant, by: own, manages: host.mayManage), isLast: register.isInvitationUsedUp(proof)
            )
        case .remove(let name):
            if register.removeHost(name) { try save(register, at: now) }
        case .promote(let name):
            let admitted = domain.bundle.roster.managers
            guard !admitted.contains(where: { $0.host == name }), name != domain.issuerCertificate.hostName
            else { break }
            guard admitted.count < Limits.managersMaximum else { throw JoinRefusal.tooManyManagers }
            if let offer = managers.offers[name], !revokes(offer.issuer.signingKey.keyID) {
                try managers.signAndAddManagerStatement(.admission, about: offer, domain: domain)
            } else {
                try register.promoteToManager(name)
                try save(register, at: now)
            }
        default: break
        }
        return .done
    }

    /// Returns the host names in the node's known-hosts file, including hosts that other managers admitted. Returns an empty
    /// array if the file can't be read.
    ///
    /// - Parameter isLeftOut: takes the key ID of a host's issuer, and returns whether to omit that host.
    private func readKnownHostNames(_ domain: IssuerKeyMaterial, excluding isLeftOut: ([UInt8]) -> Bool)
        -> [String]
    {
        guard
            let bytes = try? FileBytes.readPrivate(paths.knownHostsFile, limit: Limits.hostsFileBytesMaximum),
            let known = try? KnownHosts(canonical: bytes), known.domain == domain.bundle.id
        else { return [] }
        return known.hosts.values.filter { !isLeftOut($0.issuerKeyID) }.map(\.name)
    }

    // MARK: Other hosts' keys

    private mutating func handleRenewalRequest(
        _ bytes: [UInt8], presented shown: Certificate?, _ signer: HostCertificateSigner,
        _ revokes: ([UInt8]) -> Bool, at now: Now
    ) throws -> HostAdminReply {
        let register = try register ?? loadHostRegistry(at: now)
        self.register = register
        guard let request = try? PolicyOrOperatorKeyRequest(canonical: bytes) else {
            let request = try IssuerCertificateRequest(canonical: bytes)
            try HostAdminRequestHandler.checkNotRevoked([request.issuerKey], revokes)
            let shown = signer.issuerCertificateIfTrusted(shown, forKey: request.issuerKey)
            let host = try signer.makeRegistryEntry(from: shown) ?? register.registeredHost(for: request)
            return signer.isThisManagersTurnToRenew(shown)
                ? .certificate(try signer.signIssuerCertificate(for: host).encoded) : .done
        }
        guard request.domain == signer.domain.bundle.id, let host = request.host else {
            return .refused("the request is for another trust domain, or has no host name")
        }
        try HostAdminRequestHandler.checkNotRevoked([request.key, host], revokes)
        if request.kind == .root {
            guard let issuer = signer.issuerCertificateIfTrusted(shown, forKey: host),
                let root = request.former,
                root.kind == .root,
                root.signingKey == request.key
            else { return .refused("the offered root certificate doesn't belong to the requesting host") }
            let isInvited = register.hosts.contains { $0.key == host && $0.mayManage }
            try managers.admitAsManagerOrStandby(
                ManagerRosterUpdater.OfferedRoot(root: root, issuer: issuer), isInvitedAsManager: isInvited,
                domain: signer.domain)
            return .done
        }
        if !signer.mayHoldOperatorOrPolicyKey(request) {
            _ = try register.authorizedOperatorHost(for: request)
        }
        return signer.isThisManagersTurnToRenew(request.former)
            ? .certificate(try signer.signOperatingCertificate(request).encoded) : .done
    }

    /// Throws if any of the keys is revoked. Checking this manager's register of hosts isn't enough, because it still lists hosts
    /// that another manager has removed.
    private static func checkNotRevoked(_ keys: [SigningPublicKey], _ revokes: ([UInt8]) -> Bool)
        throws(JoinRefusal)
    {
        guard !keys.contains(where: { revokes($0.keyID) }) else { throw .removed }
    }

    // MARK: This host's own keys

    /// Obtains the certificates for the keys with which this host signs deployments (operator key) and policies (policy key), or
    /// returns a request to send to another manager. The domain's first host signs these certificates itself as soon as there are
    /// other hosts. Any other manager first asks for them, because hosts of earlier releases know only the first host's root key.
    ///
    /// - Parameter isUrgent: whether a manager signs its own certificates immediately instead of waiting for another manager.
    private mutating func obtainOperatorAndPolicyCertificates(
        _ domain: IssuerKeyMaterial, _ revokes: ([UInt8]) -> Bool, isUrgent: Bool, at now: Now
    ) throws -> HostAdminReply {
        if domain.rootKey != nil, !isUrgent {
            let register = try register ?? loadHostRegistry(at: now)
            self.register = register
            guard !register.hosts.isEmpty || !domain.bundle.roster.statements.isEmpty else { return .done }
        }
        for _ in 0..<2 {
            guard
                let bytes = try keys.nextDueCertificateRequest(for: domain, isRevoked: revokes, at: now.wall)
            else {
                break
            }
            let request = try PolicyOrOperatorKeyRequest(canonical: bytes)
            guard let signer = HostCertificateSigner(domain, at: now.wall),
                isUrgent || domain.rootKey != nil
                    || request.former != nil && signer.isThisManagersTurnToRenew(request.former)
            else { return .request(bytes) }
            try keys.installCertificate(try signer.signOperatingCertificate(request), domain)
        }
        return .done
    }

    /// Returns a renewal request if the certificate of this host's certificate authority (its issuer) is due for renewal. Returns
    /// `.done` otherwise, and also on the domain's first host and in a container that joined without being a host. A manager
    /// whose request gets no response renews the certificate itself (`IssuerKeyMaterial.shouldSelfRenewIssuer`).
    private func makeIssuerRenewalRequestIfDue(of domain: IssuerKeyMaterial, at now: WallTime)
        -> HostAdminReply
    {
        let certificate = domain.issuerCertificate
        guard domain.rootKey == nil, !certificate.isGuest,
            domain.bundle.isDueForRenewal(certificate, at: now), let name = certificate.hostName
        else { return .done }
        let request = IssuerCertificateRequest(host: name, issuerKey: domain.issuerKey.publicKey)
        return .request(request.signed(by: domain.issuerKey))
    }

    /// Installs a renewed issuer certificate. Throws unless the certificate is for this host and is signed by an active root of
    /// the local trust bundle.
    private func installIssuerCertificate(_ next: Certificate, _ domain: IssuerKeyMaterial) throws(FileError)
    {
        let current = domain.issuerCertificate
        guard next.kind == .issuer, next.signingKey == domain.issuerKey.publicKey,
            next.subject == current.subject, next.trustDomain == domain.bundle.trustDomain,
            domain.bundle.isSignedByActiveRoot(next)
        else {
            throw FileError(
                certificatePath, "the offered certificate is for another host", fix: "nothing has changed")
        }
        // Several managers may answer the same renewal request. So ignore a certificate that isn't clearly newer than the current
        // one, unless the current one's root was removed and will soon be dropped.
        let isNewer: Bool =
            next.notAfter > current.notAfter && next.notBefore > current.notBefore + .seconds(1)
        guard isNewer || domain.bundle.roster.isRemovedRootNearEviction(current.issuerKeyID) else { return }
        try FileBytes.replace(certificatePath, with: next.encoded)
        NodeProgram.writeLogLine("renewed the issuer certificate")
    }

    private func loadHostRegistry(at now: Now) throws -> HostRegistry {
        var register = HostRegistry()
        if let bytes = try FileBytes.readPrivate(path, limit: Limits.hostsFileBytesMaximum) {
            do { register = try HostRegistry(canonical: bytes) } catch {
                throw FileError(
                    path, "the list of joined hosts is corrupt (\(error))", fix: "restore it from a backup")
            }
        }
        do {
            let bytes = try FileBytes.readPrivate(invitationsPath, limit: Limits.hostsFileBytesMaximum)
            if let bytes { try register.loadInvitations(bytes, bootID: Now.boot, at: now) }
        } catch {
            // Continue without the unreadable invitations. Their join tokens can be recreated, and the list of joined hosts
            // matters more.
            NodeProgram.writeLogLine(
                "cannot read \(invitationsPath), so its join tokens are no longer valid: \(error)")
        }
        return register
    }

    /// Saves the admitted hosts and the invitations, in two files. The invitations are written first, so that a power failure
    /// between the two writes can't make a used join token valid again.
    private func save(_ register: HostRegistry, at now: Now) throws(FileError) {
        try saveInvitationsFile(of: register, at: now)
        try FileBytes.replace(path, with: register.encoded())
    }

    private func saveInvitationsFile(of register: HostRegistry, at now: Now) throws(FileError) {
        guard let bytes = register.encodedInvitations(bootID: Now.boot, at: now) else {
            return try FileBytes.remove(invitationsPath)
        }
        try FileBytes.replace(invitationsPath, with: bytes)
    }
}
