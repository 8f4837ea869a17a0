// The hosts that a domain's root has admitted, and the invitations with which more hosts may join.
//
// Theory of operation
//
//   An invitation is open until it expires or the allowed number of hosts has joined with it. A host that asks again with the
//   same key gets the same answer. Another key is refused once the invitation has expired or is used up. The refusal for a used
//   invitation names the hosts that used it.
//
//   Each manager's issuer writes the registry to disk before responding, so that the next issuer process knows which join tokens
//   are open and which were used. An invitation is identified by a proof that can only be derived from its join token. The node,
//   which talks to unauthenticated peers, must supply that proof when it asks the issuer to admit a host.

import Identity
import Primitives

package struct HostRegistry: Sendable {
    package struct RegisteredHost: Hashable, Sendable {
        package var name: String
        /// The key of the host's issuer.
        package var key: SigningPublicKey
        /// The patterns of the workloads that the host may run.
        package var names: [IdentityPattern]
        package var joined: WallTime
        /// Whether the host may have the keys that sign deployments and policies. The host gets this right if its invitation
        /// allowed it to run all workloads.
        package var mayOperate = false
        /// Whether the host may become a manager, which can invite and remove hosts. If so, the root key that the host offers is
        /// accepted as one of the domain's roots.
        package var mayManage = false

        package init(name: String, key: SigningPublicKey, names: [IdentityPattern], joined: WallTime) {
            self.name = name
            self.key = key
            self.names = names
            self.joined = joined
        }
    }

    struct Invitation: Sendable {
        var names: [IdentityPattern]
        var until: MonotonicTime
        /// How many hosts may join by this invitation.
        var places: Int
        var joined: [RegisteredHost] = []
        var manages = false
        /// The trust bundle whose hash is in the join token. Empty if an earlier release created the invitation.
        var bundle: [UInt8] = []
    }

    package private(set) var hosts: [RegisteredHost]
    /// The invitations. Each key is the hash of `InvitationSecret.proof`, a value derived from the invitation's join token.
    var invitations: [[UInt8]: Invitation] = [:]

    package init(hosts: [RegisteredHost] = []) { self.hosts = hosts }

    /// Creates an invitation for hosts to join the domain.
    ///
    /// - Parameters:
    ///   - proof: the hash of `InvitationSecret.proof`, a value derived from the join token.
    ///   - places: the number of hosts that may join with the invitation.
    package mutating func addInvitation(
        _ proof: [UInt8], allowedWorkloads names: [IdentityPattern], hostLimit places: Int = 1,
        for duration: MonotonicTime.Duration,
        grantsManagerRole manages: Bool = false, bundle: [UInt8] = [], at now: MonotonicTime
    ) throws(JoinRefusal) {
        // Expired invitations are retained for a while, so that a late host is told why it is refused.
        invitations = invitations.filter { now < $0.value.until + Limits.invitationMemory }
        if invitations.count >= Limits.invitationsMaximum,
            let oldest = invitations.filter({ $0.value.until <= now }).min(by: {
                $0.value.until < $1.value.until
            })
        {
            invitations[oldest.key] = nil
        }
        guard invitations.count < Limits.invitationsMaximum else { throw .tooManyInvitations }
        invitations[proof] = Invitation(
            names: names, until: now + min(duration, Limits.invitationLife),
            places: min(max(places, 1), Limits.invitationHostsMaximum), manages: manages, bundle: bundle)
    }

    /// Admits a joining host.
    ///
    /// - Parameters:
    ///   - proof: the value derived from the join token that identifies the invitation, as supplied by the node.
    ///   - own: the name of this host.
    ///   - others: the names of hosts that other managers have admitted.
    ///   - managers: the key IDs of the managers' issuers.
    ///   - former: a returning host, as its expired certificate describes it. The host keeps its name, and keeps its allowed
    ///     workloads unless the invitation lists any.
    /// - Returns: the host's entry, from which its issuer certificate is built.
    package mutating func admitHost(
        _ request: IssuerCertificateRequest, proof: [UInt8], ownName own: String,
        otherNames others: [String] = [],
        managerKeyIDs managers: [[UInt8]] = [], renewing former: RegisteredHost? = nil, at now: Now
    ) throws(JoinRefusal) -> RegisteredHost {
        let hash = SHA256.hash(proof)
        guard let invitation = invitations[hash] else { throw .unknown }
        if let host = invitation.joined.first(where: { $0.key == request.issuerKey }) {
            // Restore the host's entry if it is missing. A power failure between saving the invitations and saving the hosts can
            // lose the entry.
            if !hosts.contains(where: { $0.key == host.key }) { hosts.append(host) }
            return host
        }
        guard invitation.joined.count < invitation.places else {
            throw .used(by: invitation.joined.map(\.name).joined(separator: ", "))
        }
        guard now.monotonic < invitation.until else { throw .late }
        let rest = hosts.filter { $0.key != former?.key }
        guard rest.count < Limits.registeredHostsMaximum else { throw .tooManyHosts }
        guard !rest.contains(where: { $0.key == request.issuerKey }) else { throw .joined }
        let name = HostRegistry.uniqueHostName(
            former?.name ?? request.host, besides: rest.map(\.name) + others + [own])
        if let former, name != former.name { throw .nameTaken(former.name) }
        var host = RegisteredHost(
            name: name, key: request.issuerKey,
            names: invitation.names.isEmpty ? former?.names ?? [] : invitation.names, joined: now.wall)
        host.mayOperate = host.names.contains(.everything)
        let coming = rest.count { $0.mayManage && !managers.contains($0.key.keyID) }
        host.mayManage =
            host.mayOperate && invitation.manages
            && max(managers.count, 1) + coming < Limits.managersByInvitation
        hosts = rest + [host]
        invitations[hash]?.joined.append(host)
        return host
    }

    /// Returns the registered host whose issuer requests a new certificate. Throws if it was never admitted or has been removed.
    package func registeredHost(for request: IssuerCertificateRequest) throws(JoinRefusal) -> RegisteredHost {
        guard let host = hosts.first(where: { $0.key == request.issuerKey }) else {
            throw .unregistered(request.host)
        }
        return host
    }

    /// Returns the trust bundle that a joining host expects. The domain's bundle may have changed since the join token was created.
    package func trustBundle(forInvitationProof proof: [UInt8]) -> TrustBundle? {
        invitations[SHA256.hash(proof)].flatMap { try? TrustBundle(canonical: $0.bundle) }
    }

    package func hasInvitation(_ proof: [UInt8]) -> Bool { invitations[SHA256.hash(proof)] != nil }

    /// Whether no further host may join by the invitation.
    package func isInvitationUsedUp(_ proof: [UInt8]) -> Bool {
        invitations[SHA256.hash(proof)].map { $0.joined.count >= $0.places } ?? true
    }

    /// Invalidates all existing join tokens.
    package mutating func expireAllInvitations(at now: MonotonicTime) {
        for (proof, invitation) in invitations where now < invitation.until {
            invitations[proof]?.until = now
        }
    }

    /// Returns the host that sent `request`. Throws unless the host is registered and may operate the domain, and the request is
    /// for a key that signs deployments or policies.
    package func authorizedOperatorHost(for request: PolicyOrOperatorKeyRequest) throws(JoinRefusal)
        -> RegisteredHost
    {
        guard let host = hosts.first(where: { $0.key == request.host }) else { throw .unregistered("?") }
        guard host.mayOperate, request.kind == .placement || request.kind == .policy else {
            throw .mayNotOperate(host.name)
        }
        return host
    }

    /// Allows a host to operate the domain and to become a manager. Throws unless the host is registered and may run all workloads.
    package mutating func promoteToManager(_ name: String) throws(JoinRefusal) {
        guard let index = hosts.firstIndex(where: { $0.name == name }) else { throw .unregistered(name) }
        guard hosts[index].names.contains(.everything) else { throw .mayNotOperate(name) }
        hosts[index].mayOperate = true
        hosts[index].mayManage = true
    }

    /// Removes a host, and invalidates the join token that it used.
    ///
    /// - Returns: false if there is no such host.
    package mutating func removeHost(_ name: String) -> Bool {
        let count = hosts.count
        hosts.removeAll { $0.name == name }
        invitations = invitations.filter { !$0.value.joined.contains { $0.name == name } }
        return hosts.count < count
    }

    /// Returns an unused host name, such as `web` or `web-2`, because newly installed machines often share a name.
    private static func uniqueHostName(_ wanted: String, besides others: [String]) -> String {
        let taken = Set(others)
        if !taken.contains(wanted) { return wanted }
        var number = 2
        while true {
            let tail = "-\(number)"
            var stem = wanted.prefix(Limits.nameBytesMaximum - tail.count)
            while stem.hasSuffix("-") { stem.removeLast() }
            if !taken.contains(stem + tail) { return stem + tail }
            number += 1
        }
    }
}

extension HostRegistry.RegisteredHost {
    /// Creates the registry entry of a host that asks to renew the certificate of its certificate authority (issuer). Even after
    /// it has expired, the old certificate proves which host name and rights belong to the host's key.
    package init(
        renewing bytes: [UInt8], _ request: IssuerCertificateRequest, _ bundle: TrustBundle, isRevoked: Bool
    )
        throws(JoinRefusal)
    {
        guard !isRevoked else { throw .removed }
        guard let former = try? Certificate(canonical: bytes), former.kind == .issuer, !former.isGuest,
            former.signingKey == request.issuerKey, bundle.signingRoot(of: former) != nil,
            let name = former.hostName
        else { throw .notRenewable }
        self.init(name: name, key: former.signingKey, names: former.names, joined: former.notBefore)
    }

    /// Returns a certificate for the host's issuer, signed by `root`.
    package func makeIssuerCertificate(
        trustDomain domain: String, signedBy root: SigningKeyPair, at now: WallTime,
        lifetime life: MonotonicTime.Duration = Limits.issuerLifetime, serial: UInt64
    ) throws(CertificateError) -> Certificate {
        var contents = CertificateContents(
            kind: .issuer, trustDomain: domain, subject: .host(name), signingKey: key,
            notBefore: now - Limits.certificateBackdating, notAfter: now + life,
            serial: serial)
        contents.names = names
        // Also allow the host to run mesh's built-in workloads, if the list has room. A host should take part in scheduling,
        // whichever other workloads it may run.
        if names.count < Limits.certificateListMaximum, !names.contains(.meshOwn) {
            contents.names.append(.meshOwn)
        }
        return try contents.signed(by: root)
    }
}

/// The reason why a host or guest isn't admitted. The description includes the remedy.
package enum JoinRefusal: Error, Equatable, Sendable, CustomStringConvertible {
    case unknown
    case used(by: String)
    case late
    case joined
    case tooManyInvitations
    case tooManyHosts
    case unregistered(String)
    case mayNotOperate(String)
    case removed
    case notRenewable
    case nameTaken(String)
    case noManager
    case tooManyManagers
    case rosterFull
    case otherClock(milliseconds: Int64)
    case noGuestNames
    case notForGuests(IdentityPattern)
    case tooManyGuestTokens
    case guestTokenCancelled
    case guestTokenExpired(WallTime)
    case guestRevoked
    case guestTokenEnded
    case noManagerForGuests

    package var description: String {
        switch self {
        case .unknown:
            "the inviting host no longer recognizes this token; create a new token there with mesh invite"
        case .used(let host):
            "this token was already used by host \(host); create a new token with mesh invite (add"
                + " --hosts for several hosts)"
        case .late: "this token has expired; create a new token on the inviting host with mesh invite"
        case .joined: "a host with this key has already joined; see mesh hosts"
        case .tooManyInvitations:
            "too many active join tokens (limit \(Limits.invitationsMaximum)); wait up to ten minutes for a"
                + " token to expire, or cancel all tokens with mesh invite --cancel"
        case .tooManyHosts:
            "the domain has reached its limit of \(Limits.registeredHostsMaximum) hosts; remove unused hosts"
                + " with mesh hosts remove"
        case .unregistered(let host):
            "host \(host) didn't join with a token, or was removed; renew its issuer with mesh trust request"
                + " and mesh trust sign, or join it again"
        case .removed: "the current policy has removed this host; rejoin with mesh join --leave"
        case .notRenewable:
            "this host's expired certificate isn't signed by a root of the inviting host's domain; join as a"
                + " new host with mesh join --leave"
        case .nameTaken(let host):
            "another host is now named \(host); remove that host, or join as a new host"
                + " with mesh join --leave"
        case .noManager:
            "this host is not a manager and has no root key; run this command on a manager (see mesh hosts)"
        case .tooManyManagers:
            "the domain has reached its limit of \(Limits.managersMaximum) managers; remove a manager first"
                + " with mesh hosts remove"
        case .rosterFull:
            "the trust bundle is full; remove unused hosts first with mesh hosts remove"
        case .mayNotOperate(let host):
            "host \(host) wasn't invited to run all workloads, so it gets no operator key; see"
                + " mesh trust operator-key"
        case .noGuestNames: "a guest token must name its workloads; add --may-run NAME"
        case .notForGuests(let pattern):
            "guests may not run \(pattern), which includes mesh's own workloads; name another namespace,"
                + " as in --may-run shop/web or 'shop/*'"
        case .tooManyGuestTokens:
            "this manager has reached its limit of \(Limits.guestTokensMaximum) guest tokens; cancel an"
                + " unused token (see mesh invite --list)"
        case .guestTokenCancelled:
            "this guest token was cancelled; create a new token with mesh invite --guests"
        case .guestTokenExpired(let time):
            "this guest token expired at \(time.rfc3339); create a new token with mesh invite --guests"
        case .guestTokenEnded:
            "this guest token ended with the root of the manager that created it; create a new token with"
                + " mesh invite --guests"
        case .noManagerForGuests:
            "no manager is available to sign the guest's certificate; check mesh hosts on a host"
        case .guestRevoked: "the policy has revoked this guest's key; see mesh policy show on a host"
        case .otherClock(let milliseconds):
            "this host's clock is \(JoinRefusal.durationDescription(milliseconds))"
                + " \(milliseconds < 0 ? "behind" : "ahead of") the inviting host's; fix the wrong clock"
                + " (timedatectl set-ntp true), and use the same token again"
        }
    }

    private static func durationDescription(_ milliseconds: Int64) -> String {
        let seconds = milliseconds.magnitude / 1000
        if seconds >= 172_800 { return "\(seconds / 86_400) days" }
        return seconds >= 120 ? "\((seconds + 30) / 60) minutes" : "\(seconds) seconds"
    }

    /// Returns a refusal if the clocks differ by more than `Limits.peerClockSkew`, the tolerance for peers' certificates;
    /// otherwise nil.
    package static func forClockSkew(_ theirs: WallTime, at now: WallTime) -> JoinRefusal? {
        let ahead = theirs.milliseconds - now.milliseconds
        return ahead.magnitude > Limits.peerClockSkew.milliseconds ? .otherClock(milliseconds: ahead) : nil
    }
}

extension Limits {
    /// The maximum number of stored invitations, including expired ones.
    package static let invitationsMaximum = 64
    /// How long after its expiry a join token is still reported as used or expired, instead of unknown.
    package static let invitationMemory = MonotonicTime.Duration.seconds(3600)
    /// The maximum number of hosts that may join with one token.
    package static let invitationHostsMaximum = 64
}
