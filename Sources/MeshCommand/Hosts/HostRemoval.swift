// The removal of a host: which keys it ends, and which stay valid.
//
// Theory of operation
//
//   The policy revokes the host's issuer, its operator's key and its policy key; hosts of earlier releases follow that,
//   too. If the host is a manager, a statement ends its root. The root goes on certifying the keys of the hosts that stay,
//   so that none of them needs a new certificate, and nothing that runs is cut.
//
//   Each step can be repeated, and the root ends last: a removal that was cut short is finished by the same command.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct HostRemoval {
    let host: KnownHost
    private let paths: MeshPaths
    private let isForced: Bool
    private var managers: DomainManagers
    private var hasTakenOver = false
    /// The other hosts accept the takeover only from a person.
    private var needsConfirmation = false

    /// - Parameter isForced: `--take-over`.
    init(_ name: String, _ paths: MeshPaths, isForced: Bool) throws(CommandError) {
        self.paths = paths
        self.isForced = isForced
        _ = try NodeQuery.hosts(paths)
        guard let managers = try DomainManagers(paths) else {
            throw CommandError("unknown host \(name)", fix: "see mesh hosts")
        }
        self.managers = managers
        // The node forgets a host once the policy revokes it, and its root may be left.
        var keyID = managers.roster.managers.first { $0.host == name.lowercased() }?.hostKeyID
        // Nodes of the first release kept no list of hosts.
        if isForced, managers.roster.managers.isEmpty, WorkloadName.isLabel(name.lowercased()) {
            keyID = managers.roster.founding.first?.signingKey.keyID
        }
        guard
            let host = managers.hosts.first(where: { $0.name == name.lowercased() })
                ?? keyID.map({ KnownHost(name: name.lowercased(), issuerKeyID: $0, at: KeyFiles.now()) })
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
    private var staying: [KnownHost] { hosts.filter { $0.name != host.name } }

    // MARK: The right to do it

    /// Sees to it that this host can sign. It takes over where the last manager is removed.
    mutating func prepare() throws(CommandError) {
        if !managers.isManager {
            needsConfirmation = !mayTakeOver
            if needsConfirmation, try !mustTakeOver() { return }
            hasTakenOver = true
        }
        if hasTakenOver || !hasKey { try IssuerLink.ask(.takeOver, paths) }
        try IssuerLink.ask(.remove(host: host.name), paths)
        try DomainManagers.spread(paths)
        managers = try DomainManagers(paths) ?? managers
    }

    private var hasKey: Bool { (try? PolicyKey.installed(paths)) != nil }
    private var isOfManager: Bool { managers.roster.managers.contains { $0.host == host.name } }

    /// A manager that this host can revoke needn't be waited for.
    private var waits: [(host: KnownHost, left: MonotonicTime.Duration)] {
        managers.waits(besides: hasKey ? [host.issuerKeyID] : [])
    }

    /// Whether this host takes over without having been a standby. No signature connects its root to a guest's token.
    var strandsGuests: Bool { isForced && !managers.isManager && !managers.isStandby }

    private var mayTakeOver: Bool { managers.isStandby && isOfManager && waits.isEmpty }

    private func mustTakeOver() throws(CommandError) -> Bool {
        let waits = waits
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
        guard !hasKey, managers.isStandby, isOfManager, !waits.contains(where: \.host.isHere),
            let last = waits.max(by: { $0.left < $1.left })
        else { return false }
        throw CommandError(
            "\(last.host.name) responded recently, and may only be restarting; nothing has changed",
            fix: "repeat this command in \(last.left.milliseconds / 1000 + 1) s, or take over now and "
                + "confirm on each host: mesh hosts remove \(host.name) --take-over")
    }

    // MARK: What ends

    /// Key ids. A host's own root, and further ones that it has admitted for no host that stays.
    private var roots: [[UInt8]] {
        guard managers.isManager else { return [] }
        let roster = managers.roster
        var roots = (roster.managers + roster.standbys).filter { $0.host == host.name }.map(\.subject)
        if managers.takeover != nil, !managers.files.hasRootKey {
            // The first host was lost before it said which root is its own.
            let named = roster.statements.map(\.subject)
            roots += roster.founding.map(\.signingKey.keyID).filter { !named.contains($0) }
        }
        var unclaimed = Set(staying.map(\.issuerKeyID))
        for statement in roster.managers + roster.standbys where !roots.contains(statement.subject) {
            if unclaimed.remove(statement.hostKeyID) == nil, roots.contains(statement.signer) {
                roots.append(statement.subject)
            }
        }
        return roots
    }

    /// The roots that may have signed guest tokens, also before this host has taken over.
    var managerRoots: [[UInt8]] {
        let named: [[UInt8]] = roster.managers.filter { $0.host == host.name }.map(\.subject)
        // No statement names the first host's root while it is the only manager.
        let isFirstReplaced: Bool = roster.managers.isEmpty && !managers.isManager && isForced
        return (roots + named + (isFirstReplaced ? roster.founding.map(\.signingKey.keyID) : [])).filter(
            roster.isActive)
    }

    /// How many further IDs the statement that ends the root can keep.
    var roomToKeep: Int {
        // A takeover adds up to four keys and statements.
        max(
            0, Limits.managerKeptMaximum - stayingKeys.count - host.keyIDs.count - roster.statements.count - 4
        )
    }

    private var stayingKeys: Set<[UInt8]> {
        let own = [
            (try? OperatorKey.own(paths))?.certificate, (try? PolicyKey.installed(paths))?.certificate,
        ]
        return Set(staying.flatMap { [$0.issuerKeyID] + $0.keyIDs } + own.compactMap { $0?.signingKey.keyID })
    }

    /// Keys that the host calls its own, and another host does too. They aren't revoked.
    var doubtfulKeys: [[UInt8]] { host.keyIDs.filter(stayingKeys.contains) }

    /// Key ids for the policy to revoke.
    func revokedKeys() throws(CommandError) -> [[UInt8]] {
        let roots = roots
        let stayingKeys = stayingKeys
        // A manager of an earlier release doesn't announce its policy key.
        let signers = try HeldPolicy.all(paths).map(\.certificate).filter { roots.contains($0.issuerKeyID) }
        var keys = [host.issuerKeyID]
        for key in host.keyIDs + signers.map(\.signingKey.keyID)
        where !stayingKeys.contains(key) && !keys.contains(key) {
            keys.append(key)
        }
        return keys
    }

    /// - Returns: the workloads whose orders couldn't be signed again here.
    func signOrdersAgain(revoking revoked: [[UInt8]]) throws -> [String] {
        let roots = roots
        let stayingKeys = stayingKeys
        let roster = managers.roster
        // Roots that were removed earlier are forgotten some day, so orders move off them where they can.
        let ownRoot = try OperatorKey.own(paths)?.certificate.issuerKeyID
        let movesOn = ownRoot.map { roster.isActive($0) && !roots.contains($0) } ?? false
        return try SignatureRenewal.signAgain(paths) { certificate in
            certificate.revocableKeyIDs.contains(where: revoked.contains)
                || roots.contains(certificate.issuerKeyID)
                    && !stayingKeys.contains(certificate.signingKey.keyID)
                || movesOn && roster.isRemoved(certificate.issuerKeyID)
        }
    }

    /// The revoked operator's and policy keys stay certified: hosts that haven't got the next policy yet still have to
    /// verify the one that they hold.
    ///
    /// - Returns: what the operator should know of it.
    func endRoots(revoking revoked: [[UInt8]], keeping guests: [[UInt8]]) throws(CommandError) -> [String] {
        let roots = roots
        guard !roots.isEmpty else {
            guard isOfManager else { return [] }
            return [
                "its root is still trusted, because this host is not a manager: repeat this command "
                    + "on a manager"
            ]
        }
        let isManager = roots.contains(where: managers.roster.isActive)
        let kept = isManager ? Array(stayingKeys) + revoked.dropFirst() + guests : []
        guard kept.count <= Limits.managerKeptMaximum else {
            return [
                "its root is still trusted: the remaining hosts have more than "
                    + "\(Limits.managerKeptMaximum) keys"
            ]
        }
        try IssuerLink.ask(.end(roots: roots, host: host.name, keeping: kept), paths)
        try DomainManagers.spread(paths)
        guard isManager, let after = try DomainManagers(paths) else { return [] }
        let names = after.roster.managers.map(\.host).joined(separator: ", ")
        return ["its root is revoked, and the managers are \(names)", HostRemoval.startAtBoot(host.name)]
    }

    static func startAtBoot(_ name: String) -> String {
        "if \(name) is still running, it can rejoin with a new join token: run mesh invite --managers "
            + "here, then mesh join --leave there"
    }

    /// For the other hosts, after a takeover.
    var takeoverNotes: [String] {
        guard hasTakenOver, let takeover = managers.takeover else { return [] }
        let others = staying.filter { !$0.isOwn }.map(\.name)
        let done = "this host has taken over, and is a manager now"
        guard !others.isEmpty, needsConfirmation else { return [done] }
        return [
            "\(done); confirm that on \(others.joined(separator: ", ")):",
            "mesh hosts accept \(takeover.host) \(takeover.code)",
        ]
    }
}
