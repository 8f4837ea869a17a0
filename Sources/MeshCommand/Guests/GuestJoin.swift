import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// Joins a domain as a guest. The same steps renew the certificate, so they may be repeated at any time.
struct GuestJoin {
    /// Tried in this order.
    let tokens: [JoinToken]
    let name: String
    let paths: MeshPaths

    /// Whether a guest's certificate can stay in use without a renewal.
    static func isCurrent(
        _ issuer: Certificate, in bundle: TrustBundle, tokenIDs: [[UInt8]], revoked: Set<[UInt8]>,
        at now: WallTime
    ) -> Bool {
        issuer.guestTokenID.map(tokenIDs.contains) == true && revoked.isDisjoint(with: issuer.revocableKeyIDs)
            && bundle.isByActiveRoot(issuer) && now < CertificateLifetime(of: issuer).renewal(at: now)
    }

    /// - Returns: the guest's certificate, and whether it is new.
    func run() throws(CommandError) -> (issuer: Certificate, isNew: Bool) {
        try KeyFiles.makeDirectory(paths.state)
        // Several launches may share the directory, and must end up with the same key.
        let lockFile: String = paths.state + "/join.lock"
        let lock: Int32 = open(lockFile, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard lock >= 0, flock(lock, LOCK_EX) == 0 else { throw DiskSpace.failure(lockFile) }
        defer { close(lock) }

        let current: TrustFiles? = try TrustFiles(paths)
        let revoked: Set<[UInt8]> = HeldPolicy.revokedKeyIDs(paths)
        if let current {
            guard let issuer = current.issuer, issuer.isGuest else {
                throw CommandError(
                    "\(paths.state) belongs to a host of \(current.bundle.trustDomain), and a host can't become a guest",
                    fix: "set MESH_STATE_DIR and MESH_RUNTIME_DIR to empty directories for the guest")
            }
            if Self.isCurrent(
                issuer, in: current.bundle, tokenIDs: tokens.map(\.secret.tokenID), revoked: revoked,
                at: .current())
            {
                return (issuer, false)
            }
        }
        var failures: [CommandError] = []
        for token in tokens {
            do throws(CommandError) {
                // An inviter that was restored from an older disk may not know of the cancellation yet.
                guard !revoked.contains(token.secret.tokenID) else {
                    throw CommandError(refusal: "\(JoinRefusal.guestTokenCancelled)")
                }
                return (try join(by: token, current), true)
            } catch { failures.append(error) }
        }
        let reasons: [String] = zip(tokens, failures).map {
            "token \(GuestTokens.shortID($0.secret.tokenID)): \($1.what)"
        }
        let task: String =
            current?.issuer.map { "renew this guest's certificate, valid until \($0.notAfter.rfc3339)" }
            ?? "join as a guest"
        throw CommandError(
            "cannot \(task): \(reasons.joined(separator: "; "))", fix: failures.last?.fix ?? "")
    }

    private func join(by token: JoinToken, _ current: TrustFiles?) throws(CommandError) -> Certificate {
        let secret: SecretBytes =
            if current == nil { try KeyFiles.random() } else { try KeyFiles.key(paths.issuerKeyFile) }
        let key = SigningKeyPair(seed: secret)
        let request = TrustRequest(host: current?.issuer?.hostName ?? name, issuerKey: key.publicKey)
        let call = try JoinCall(token, request, signedBy: key)
        let grant: TrustGrant = try call.admission(by: token, of: key.publicKey).grant
        // The token names the bundle from the time of its creation, and the guest may have learned of later managers.
        let bundle: TrustBundle =
            current.flatMap { $0.bundle.sequence >= grant.bundle.sequence ? $0.bundle : nil } ?? grant.bundle
        if let current, current.bundle.id != grant.bundle.id {
            throw CommandError(
                "it is for \(grant.bundle.trustDomain), but this guest is in \(current.bundle.trustDomain)",
                fix: "start the guest with an empty state directory")
        }
        guard grant.issuer.isGuest, bundle.isByActiveRoot(grant.issuer) else {
            throw CommandError(
                "its inviter is no longer a manager", fix: "create a new token with mesh invite --guests")
        }
        var seeds: [String] = [call.address.description]
        for address in tokens.flatMap(\.addresses).map(\.description) where !seeds.contains(address) {
            seeds.append(address)
        }
        try KeyFiles.makeDirectory(paths.issuerDirectory)
        try KeyFiles.replace(
            paths.guestNodeFile,
            NodeConfiguration(seeds: Array(seeds.prefix(Limits.nodeSeedsMaximum)), relay: ["off"]).encoded())
        if bundle == current?.bundle {
            try KeyFiles.replace(paths.issuerCertificateFile, grant.issuer.encoded)
        } else {
            try DomainChange.write(grant, secret, paths)
        }
        if current != nil { notifyProcesses() }
        return grant.issuer
    }

    /// Makes a running node and its sidecars use the new certificate now. Otherwise they do so at their next renewal.
    private func notifyProcesses() {
        for message in [ClientMessage.status, .reload] { _ = try? NodeQuery.ask(message, paths) { $0 } }
        _ = AdminClient.ask(((try? Instance.all(in: paths)) ?? []).map { ($0.socket, .post("/renew")) })
    }
}
