import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// Joins this container to a domain without making it a host. The same steps renew the container's certificate, so they may be
/// repeated at any time.
struct GuestJoiner {
    /// The tokens that let a container join the domain, in the order in which they are tried.
    let tokens: [GuestToken]
    let name: String
    /// The workload whose launcher started this command, if any.
    let workload: WorkloadName?
    let paths: MeshPaths

    /// Returns whether the certificate that this container got when it joined can stay in use without a renewal.
    static func isCertificateUsableWithoutRenewal(
        _ issuer: Certificate, in bundle: TrustBundle, tokenIDs: [[UInt8]], revoked: Set<[UInt8]>,
        at now: WallTime
    ) -> Bool {
        issuer.guestTokenID.map(tokenIDs.contains) == true && revoked.isDisjoint(with: issuer.revocableKeyIDs)
            && bundle.isSignedByCurrentManager(issuer, revoked: revoked)
            && now < CertificateLifetime(of: issuer).renewalTime(at: now)
    }

    /// Joins, or renews the certificate if necessary. Returns the guest's certificate, and whether it is new.
    func joinOrRenew() throws(CommandError) -> (issuer: Certificate, isNew: Bool) {
        try KeyFiles.makeDirectory(paths.state)
        // Take a lock, because several launchers may share the state directory and must end up with the same key.
        let lockFile: String = paths.state + "/join.lock"
        let lock: Int32 = open(lockFile, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard lock >= 0, flock(lock, LOCK_EX) == 0 else { throw DiskSpace.writeError(lockFile) }
        defer { close(lock) }

        let current: StoredTrustState? = try StoredTrustState(paths)
        let revoked: Set<[UInt8]> = StoredPolicyReader.revokedKeyIDs(paths)
        if let current {
            guard let issuer = current.issuer, issuer.isGuest else {
                throw CommandError(
                    "\(paths.state) belongs to a host of \(current.bundle.trustDomain), and a host can't become a guest",
                    fix: "set MESH_STATE_DIR and MESH_RUNTIME_DIR to empty directories for the guest")
            }
            if Self.isCertificateUsableWithoutRenewal(
                issuer, in: current.bundle, tokenIDs: tokens.map(\.id), revoked: revoked,
                at: .current())
            {
                return (issuer, false)
            }
        }
        var failures: [CommandError] = []
        for token in tokens {
            do throws(CommandError) {
                // Reject a revoked token here rather than relying on the manager host. A manager that was restored from an older
                // disk may not know of the revocation yet.
                guard !revoked.contains(token.id) else {
                    throw CommandError(refusal: "\(JoinRefusal.guestTokenCancelled)")
                }
                return (try join(by: token, current, revoked: revoked), true)
            } catch { failures.append(error) }
        }
        let reasons: [String] = zip(tokens, failures).map {
            "token \(SharedGuestToken.abbreviatedTokenID($0.id)): \($1.what)"
        }
        let task: String =
            current?.issuer.map { "renew this guest's certificate, valid until \($0.notAfter.rfc3339)" }
            ?? "join as a guest"
        throw CommandError(
            "cannot \(task): \(reasons.joined(separator: "; "))", fix: failures.last?.fix ?? "")
    }

    private func join(by token: GuestToken, _ current: StoredTrustState?, revoked: Set<[UInt8]>)
        throws(CommandError)
        -> Certificate
    {
        let secret: SecretBytes =
            if current == nil { try KeyFiles.randomKey() } else { try KeyFiles.readKey(paths.issuerKeyFile) }
        let call = GuestCertificateClient(
            token: token, key: SigningKeyPair(seed: secret), name: current?.issuer?.hostName ?? name,
            workloads: workloads, bundle: current?.bundle, revoked: revoked)
        let (grant, address) = try call.requestCertificate(
            fallbackAddresses: current.map { knownHostAddressesManagersFirst(roster: $0.bundle.roster) } ?? []
        )
        var seeds: [String] = [address.description]
        for address in tokens.flatMap(\.addresses).map(\.description) where !seeds.contains(address) {
            seeds.append(address)
        }
        try KeyFiles.makeDirectory(paths.issuerDirectory)
        try KeyFiles.writeAtomically(
            paths.guestNodeFile,
            NodeConfiguration(seeds: Array(seeds.prefix(Limits.nodeSeedsMaximum)), relay: ["off"]).encoded())
        guard let current else {
            try TrustDomainMigration.installTrustGrant(grant, issuerKey: secret, paths)
            return grant.issuer
        }
        // Write the trusted roots before the new certificate, because a running certificate authority needs the root that signed
        // its new certificate.
        if grant.bundle != current.bundle {
            try KeyFiles.writeAtomically(paths.trustBundleFile, grant.bundle.encoded)
        }
        try KeyFiles.writeAtomically(paths.issuerCertificateFile, grant.issuer.encoded)
        notifyOfNewCertificate()
        return grant.issuer
    }

    /// The workloads that this container's new certificate must allow: those that are running, and `workload`.
    private var workloads: [WorkloadName] {
        let running: [Instance] = ((try? Instance.allRunning(in: paths)) ?? []).filter {
            (try? $0.status.get()) != nil
        }
        return running.compactMap { $0.configuration?.workload } + [workload].compactMap { $0 }
    }

    /// Returns the addresses of known hosts that accept containers joining the domain. The addresses of manager hosts come first.
    private func knownHostAddressesManagersFirst(roster: ManagerRoster) -> [JoinToken.Address] {
        let managers: Set<[UInt8]> = Set(roster.managers.map(\.hostKeyID))
        let hosts: [KnownHost] = KnownHosts.savedHostsOrEmpty(paths).values.filter(\.acceptsGuests).shuffled()
        let ordered: [KnownHost] =
            hosts.filter { managers.contains($0.issuerKeyID) }
            + hosts.filter { !managers.contains($0.issuerKeyID) }
        return ordered.prefix(Limits.hostsAllConnected).flatMap(\.endpoints).map { .endpoint($0) }
    }

    /// Makes a running node and its sidecars use the new certificate now. Otherwise they do so at their next renewal.
    private func notifyOfNewCertificate() {
        for message in [ClientMessage.status, .reload] {
            _ = try? NodeQueryConnection.request(message, paths) { $0 }
        }
        _ = AdminClient.send(
            ((try? Instance.allRunning(in: paths)) ?? []).map { ($0.socket, .post("/renew")) })
    }
}
