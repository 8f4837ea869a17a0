// Removes a host from the domain, and decides which keys are revoked and which stay valid.
//
// Theory of operation
//
// The domain's policy revokes the host's issuer (certificate authority), operator key and policy key. Hosts of earlier releases
// honour these revocations too. If the host is a manager, a signed statement retires its root key. That root key stays valid for
// the keys of the remaining hosts, so that no remaining host needs a new certificate and no running flow is cut.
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
        // Also look the host up among the managers. The node forgets a host once the policy revokes it, but the host's root key
        // may still have to be retired.
        var keyID = managers.roster.managers.first { $0.host == name.lowercased() }?.hostKeyID
        // Fall back on the domain's original root key, because nodes of the first release stored no list of hosts.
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

    /// Ensures that this host has the authority to sign the host's removal. If the host being removed is the last manager, this
    /// host takes over as manager.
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

    /// The managers that this host must wait for before taking over as manager, each with the remaining time. The host being
    /// removed is excluded if this host has a policy key with which to revoke it.
    private var managersToWaitFor: [(host: KnownHost, left: MonotonicTime.Duration)] {
        managers.timeLeftUntilManagerTakeover(treatingAsRevoked: hasPolicyKey ? [host.issuerKeyID] : [])
    }

    /// Whether this host takes over as manager without having been a standby. Guest containers then can't verify the takeover,
    /// because no signature links this host's root key to the guests' tokens.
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

    /// The ids of the root keys to retire: the removed host's own roots, and the roots that it admitted but that belong to no
    /// remaining host. Empty unless this host is a manager.
    private var rootsToRetire: [[UInt8]] {
        guard managers.isManager else { return [] }
        let roster = managers.roster
        var roots = (roster.managers + roster.standbys).filter { $0.host == host.name }.map(\.subject)
        if managers.takeover != nil, !managers.files.hasRootKey {
            // Include the domain's original root keys that no manager statement names, because the domain's first host was lost
            // before it declared which root is its own.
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

    /// The removed host's root keys that may have signed guest tokens. Unlike `rootsToRetire`, this list is also valid before
    /// this host has taken over as manager.
    var managerRoots: [[UInt8]] {
        let named: [[UInt8]] = roster.managers.filter { $0.host == host.name }.map(\.subject)
        // Use the domain's original root keys if its first host is the only manager, because no manager statement names that
        // host's root then.
        let isFirstReplaced: Bool = roster.managers.isEmpty && !managers.isManager && isForced
        return (rootsToRetire + named + (isFirstReplaced ? roster.founding.map(\.signingKey.keyID) : []))
            .filter(
                roster.isRootActive)
    }

    /// How many more IDs fit in the list of still-valid keys and statements, in the manager statement that retires the root key.
    var keptIDCapacity: Int {
        // Leave room for four more IDs, because taking over as manager adds up to four keys and statements.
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

    /// The keys claimed by both the removed host and a remaining host. They aren't revoked.
    var ambiguousKeys: [[UInt8]] { host.keyIDs.filter(remainingHostKeys.contains) }

    /// Returns the key ids that the policy must revoke.
    func keyIDsToRevoke() throws(CommandError) -> [[UInt8]] {
        let roots = rootsToRetire
        let stayingKeys = remainingHostKeys
        // Also collect the policy keys that signed the stored policies, because a manager that runs an earlier release doesn't
        // announce its policy key.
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

    /// Re-signs the deployment orders whose signatures depend on a revoked key. Returns the workloads whose orders this host
    /// couldn't re-sign.
    func reSignDeploymentOrders(revoking revoked: [[UInt8]]) throws -> [String] {
        let roots = rootsToRetire
        let stayingKeys = remainingHostKeys
        let roster = managers.roster
        // Where possible, also re-sign the deployment orders whose signatures depend on a root key that was removed earlier. The
        // trust bundle eventually drops such root keys.
        let ownRoot = try OperatorKey.loadOrCreate(paths)?.certificate.issuerKeyID
        let movesOn = ownRoot.map { roster.isRootActive($0) && !roots.contains($0) } ?? false
        return try OrderAndPolicyResigner.signDeploymentOrdersAgain(paths) { certificate in
            certificate.revocableKeyIDs.contains(where: revoked.contains)
                || roots.contains(certificate.issuerKeyID)
                    && !stayingKeys.contains(certificate.signingKey.keyID)
                || movesOn && roster.isRootRemoved(certificate.issuerKeyID)
        }
    }

    /// Retires the removed host's root keys. The revoked operator and policy keys stay certified, because hosts that haven't
    /// received the next policy yet must still verify their current policy.
    ///
    /// - Returns: notes for the operator.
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
}
