// Removes a host from the domain, and decides which keys are revoked and which stay valid.
//
// Theory of operation
//
// The domain's policy revokes the host's issuer (certificate authority), operator key and policy key. Hosts of earlier releases
// honour these revocations too. If the host is a manager, a signed statement retires its root key. That root key stays valid for
// the keys of the remaining hosts, so that they need no new certificates and the flows between them aren't cut.
//
// Every step is idempotent, and the root key is retired last, so repeating the command completes an interrupted removal.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct HostRemovalProcedure {
    let host: KnownHost
    private let paths: MeshPaths
    private let isForced: Bool
    private var managers: DomainManagers
    private var hasTakenOver = false
    /// Whether this host's takeover as manager needs a user's confirmation, which must be given on each of the other hosts.
    private var needsConfirmation = false

    /// - Parameter isForced: whether `--take-over` was given.
    init(_ name: String, _ paths: MeshPaths, isForced: Bool) throws(CommandError) {
        self.paths = paths
        self.isForced = isForced
        _ = try NodeQueryConnection.hosts(paths)
        guard let managers = try DomainManagers(paths) else {
            throw CommandError("unknown host \(name)", fix: "see mesh hosts")
        }
        self.managers = managers
        // Also look for the host in the list of managers. The list of known hosts drops a host once the policy revokes its keys,
        // but the removed host's root key may still have to be retired.
        var keyID = managers.roster.managers.first { $0.host == name.lowercased() }?.hostKeyID
        // With `--take-over` and no recorded managers, identify the host by the domain's first root key. The host may be unknown
        // otherwise, because mesh's first release stored no list of hosts.
        if isForced, managers.roster.managers.isEmpty, WorkloadName.isDNSLabel(name.lowercased()) {
            keyID = managers.roster.founding.first?.signingKey.keyID
        }
        guard
            let host = managers.hosts.first(where: { $0.name == name.lowercased() })
                ?? keyID.map({
                    KnownHost(name: name.lowercased(), issuerKeyID: $0, at: KeyFiles.nowInWholeSeconds())
                })
        else {
            let names = managers.hosts.filter { !$0.isOwn }.map(\.name).joined(separator: ", ")
            throw CommandError(
                "unknown host \(name)", fix: names.isEmpty ? "see mesh hosts" : "use one of: \(names)")
        }
        guard !host.isOwn else {
            throw CommandError("\(host.name) is the local host", fix: "run this command on another host")
        }
        self.host = host
    }

    var hosts: [KnownHost] { managers.hosts }
    var roster: ManagerRoster { managers.roster }
    private var remainingHosts: [KnownHost] { hosts.filter { $0.name != host.name } }

    // MARK: Obtaining signing authority

    /// Tries to give this host the authority to sign the other host's removal. If the other host is the domain's last manager and
    /// this host is a standby for that role, this host becomes a manager in its place. With `--take-over`, this host needn't be a
    /// standby.
    mutating func takeOverIfNeededAndRequestRemoval() throws(CommandError) {
        if !managers.isManager {
            needsConfirmation = !mayTakeOver
            if needsConfirmation, try !mustTakeOverAsManager() { return }
            hasTakenOver = true
        }
        if hasTakenOver || !hasPolicyKey {
            try IssuerAdminClient.sendRetryingConnection(.takeOver, paths: paths)
        }
        try IssuerAdminClient.sendRetryingConnection(.remove(host: host.name), paths: paths)
        try DomainManagers.announceTrustBundle(paths)
        managers = try DomainManagers(paths) ?? managers
    }

    private var hasPolicyKey: Bool { (try? PolicyKey.loadInstalled(paths)) != nil }
    private var isRemovingManager: Bool { managers.roster.managers.contains { $0.host == host.name } }

    /// The manager hosts that may still be alive, each with the time that this host must wait before becoming a manager itself.
    /// The host being removed is left out if this host can revoke it, which needs a key for signing policies.
    private var managersToWaitFor: [(host: KnownHost, left: MonotonicTime.Duration)] {
        managers.timeLeftUntilManagerTakeover(treatingAsRevoked: hasPolicyKey ? [host.issuerKeyID] : [])
    }

    /// Whether this host forces its way to being a manager, without having been named as a standby for that role. Containers that
    /// joined with a token then can't verify the change, because no signature links this host's root key to their tokens.
    var strandsGuests: Bool { isForced && !managers.isManager && !managers.isStandby }

    private var mayTakeOver: Bool { managers.isStandby && isRemovingManager && managersToWaitFor.isEmpty }

    private func mustTakeOverAsManager() throws(CommandError) -> Bool {
        let waits = managersToWaitFor
        if isForced {
            guard managers.files.bundle.isLocal else {
                throw CommandError(
                    "this domain's root key is kept offline, so no host can take over as manager",
                    fix: "request a policy key for this host: mesh trust policy-key")
            }
            if let alive = waits.first(where: \.host.isHere)?.host ?? (host.isHere ? host : nil) {
                throw CommandError(
                    "cannot take over: \(alive.name) is still responding",
                    fix: "run this command on a manager; if that host has just failed, try again in a minute")
            }
            return true
        }
        guard !hasPolicyKey, managers.isStandby, isRemovingManager, !waits.contains(where: \.host.isHere),
            let last = waits.max(by: { $0.left < $1.left })
        else { return false }
        throw CommandError(
            "\(last.host.name) responded recently, and may only be restarting; nothing has changed",
            fix: "repeat this command in \(last.left.milliseconds / 1000 + 1) s, or take over now and "
                + "confirm on each host: mesh hosts remove \(host.name) --take-over")
    }

    // MARK: Revoking keys and roots

    /// The ids of the root keys that the domain must stop trusting. These are the removed host's own root keys, and those that it
    /// added to the domain and that no remaining host owns. Empty unless this host is a manager.
    private var rootsToRetire: [[UInt8]] {
        guard managers.isManager else { return [] }
        let roster = managers.roster
        var roots = (roster.managers + roster.standbys).filter { $0.host == host.name }.map(\.subject)
        if managers.takeover != nil, !managers.files.hasRootKey {
            // Also include the domain's original root keys that no signed change to the list of managers mentions. The domain's
            // first host was lost before it declared which root key is its own.
            let named = roster.statements.map(\.subject)
            roots += roster.founding.map(\.signingKey.keyID).filter { !named.contains($0) }
        }
        var unclaimed = Set(remainingHosts.map(\.issuerKeyID))
        for statement in roster.managers + roster.standbys where !roots.contains(statement.subject) {
            if unclaimed.remove(statement.hostKeyID) == nil, roots.contains(statement.signer) {
                roots.append(statement.subject)
            }
        }
        return roots
    }

    /// The removed host's root keys, which may have signed the tokens with which containers join. Unlike `rootsToRetire`, this
    /// list can be used before this host has become a manager.
    var managerRoots: [[UInt8]] {
        let named: [[UInt8]] = roster.managers.filter { $0.host == host.name }.map(\.subject)
        // If this host takes over by force and the domain's first host is the only manager, use the domain's original root keys.
        // No signed change to the list of managers names that host's root key then.
        let isFirstReplaced: Bool = roster.managers.isEmpty && !managers.isManager && isForced
        return (rootsToRetire + named + (isFirstReplaced ? roster.founding.map(\.signingKey.keyID) : []))
            .filter(
                roster.isRootActive)
    }

    /// How many more IDs can be kept valid when the removed host's root key is retired. The signed statement that retires the key
    /// has a list of limited size for the keys and earlier statements that stay valid.
    var keptIDCapacity: Int {
        // Leave room for four more IDs. If this host becomes a manager, it adds up to four keys and signed statements that must
        // stay valid.
        max(
            0,
            Limits.managerKeptMaximum - remainingHostKeys.count - host.keyIDs.count - roster.statements.count
                - 4
        )
    }

    private var remainingHostKeys: Set<[UInt8]> {
        let own = [
            (try? OperatorKey.loadOrCreate(paths))?.certificate,
            (try? PolicyKey.loadInstalled(paths))?.certificate,
        ]
        return Set(
            remainingHosts.flatMap { [$0.issuerKeyID] + $0.keyIDs } + own.compactMap { $0?.signingKey.keyID })
    }

    /// The IDs of the keys that both the removed host and a remaining host report as their own. These keys aren't revoked.
    var ambiguousKeys: [[UInt8]] { host.keyIDs.filter(remainingHostKeys.contains) }

    /// Returns the IDs of the keys to revoke in the domain's policy: the removed host's certificate authority, and its signing
    /// keys that no remaining host has.
    func keyIDsToRevoke() throws(CommandError) -> [[UInt8]] {
        let roots = rootsToRetire
        let stayingKeys = remainingHostKeys
        // Also collect the keys that signed the stored policies, if a root key that is being retired certified them. A manager
        // host of an earlier release doesn't announce the key with which it signs policies.
        let signers = try StoredPolicyReader.allPolicies(paths).map(\.certificate).filter {
            roots.contains($0.issuerKeyID)
        }
        var keys = [host.issuerKeyID]
        for key in host.keyIDs + signers.map(\.signingKey.keyID)
        where !stayingKeys.contains(key) && !keys.contains(key) {
            keys.append(key)
        }
        return keys
    }

    /// Signs deployments again if their signatures depend on a revoked key. Returns the workloads whose deployments this host
    /// couldn't sign.
    func reSignDeploymentOrders(revoking revoked: [[UInt8]]) throws -> [String] {
        let roots = rootsToRetire
        let stayingKeys = remainingHostKeys
        let roster = managers.roster
        // Where possible, also sign deployments again if their signatures depend on a root key that was removed earlier. The
        // domain's list of root keys eventually drops removed keys.
        let ownRoot = try OperatorKey.loadOrCreate(paths)?.certificate.issuerKeyID
        let movesOn = ownRoot.map { roster.isRootActive($0) && !roots.contains($0) } ?? false
        return try OrderAndPolicyResigner.signDeploymentOrdersAgain(paths) { certificate in
            certificate.revocableKeyIDs.contains(where: revoked.contains)
                || roots.contains(certificate.issuerKeyID)
                    && !stayingKeys.contains(certificate.signingKey.keyID)
                || movesOn && roster.isRootRemoved(certificate.issuerKeyID)
        }
    }

    /// Retires the removed host's root keys. The host's revoked keys for signing deployments and policies stay certified. A host
    /// that hasn't received the next policy yet must still be able to verify its current one.
    ///
    /// - Returns: notes for the user.
    func retireRootKeys(revoking revoked: [[UInt8]], keeping guests: [[UInt8]]) throws(CommandError)
        -> [String]
    {
        let roots = rootsToRetire
        guard !roots.isEmpty else {
            guard isRemovingManager else { return [] }
            return [
                "its root is still trusted, because this host is not a manager: repeat this command "
                    + "on a manager"
            ]
        }
        let isManager = roots.contains(where: managers.roster.isRootActive)
        let kept = isManager ? Array(remainingHostKeys) + revoked.dropFirst() + guests : []
        guard kept.count <= Limits.managerKeptMaximum else {
            return [
                "its root is still trusted: the remaining hosts have more than "
                    + "\(Limits.managerKeptMaximum) keys"
            ]
        }
        try IssuerAdminClient.sendRetryingConnection(
            .end(roots: roots, host: host.name, keeping: kept), paths: paths)
        try DomainManagers.announceTrustBundle(paths)
        guard isManager, let after = try DomainManagers(paths) else { return [] }
        let names = after.roster.managers.map(\.host).joined(separator: ", ")
        return [
            "its root is revoked, and the managers are \(names)",
            HostRemovalProcedure.rejoinAdvice(host.name),
        ]
    }

    static func rejoinAdvice(_ name: String) -> String {
        "if \(name) is still running, it can rejoin with a new join token: run mesh invite --managers "
            + "here, then mesh join --leave there"
    }

    /// The notes to print after a takeover, including the command that confirms it on the other hosts.
    var takeoverNotes: [String] {
        guard hasTakenOver, let takeover = managers.takeover else { return [] }
        let others = remainingHosts.filter { !$0.isOwn }.map(\.name)
        let done = "this host has taken over, and is a manager now"
        guard !others.isEmpty, needsConfirmation else { return [done] }
        return [
            "\(done); confirm that on \(others.joined(separator: ", ")):",
            "mesh hosts accept \(takeover.host) \(takeover.confirmationCode)",
        ]
    }

    /// Whether this host has taken over without being a named standby, so that only a confirmation code proves its right.
    var hasTakenOverByCode: Bool { hasTakenOver && needsConfirmation }
}
