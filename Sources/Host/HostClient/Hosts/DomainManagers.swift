// This host's view of the domain's managers, the hosts that may invite other hosts. Also produces advice for the user when no
// manager is reachable.

import Glibc
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package struct DomainManagers {
    package let files: StoredTrustState
    package let hosts: [KnownHost]
    /// Set if this host is excluded from the domain or its certificate must be renewed with a join token, so that it can't run
    /// workloads. See `HostMembership.exclusionOrExpiryFinding`.
    let problem: CheckFinding?
    let revoked: Set<[UInt8]>

    /// Returns nil if there is no trust domain yet. `hosts` is empty if the node can't be queried.
    package init?(_ paths: MeshPaths) throws(CommandError) {
        guard let files = try StoredTrustState(paths) else { return nil }
        self.files = files
        hosts = (try? NodeQueryConnection.hosts(paths)) ?? []
        revoked = StoredPolicyReader.revokedKeyIDs(paths)
        problem = HostMembership.exclusionOrExpiryFinding(paths)
    }

    package var roster: ManagerRoster { files.bundle.roster }

    private var ownKeyID: [UInt8]? {
        files.issuer?.signingKey.keyID ?? hosts.first(where: \.isOwn)?.issuerKeyID
    }

    package var isManager: Bool {
        roster.managers.contains { $0.hostKeyID == ownKeyID }
            || files.hasRootKey && !roster.removals.contains { $0.hostKeyID == ownKeyID }
    }

    package var isStandby: Bool { roster.standbys.contains { $0.hostKeyID == ownKeyID } }

    /// The signed statement with which this host took over the role of the domain's manager, or nil if it hasn't done so.
    package var takeover: ManagerChangeStatement? {
        roster.statements.first { $0.kind == .takeover && $0.hostKeyID == ownKeyID }
    }

    package func isManagerHost(_ host: KnownHost) -> Bool {
        host.isOwn ? isManager : roster.managers.contains { $0.hostKeyID == host.issuerKeyID }
    }

    package func isStandbyHost(_ host: KnownHost) -> Bool {
        roster.standbys.contains { $0.hostKeyID == host.issuerKeyID }
    }

    /// Returns a host's role as `mesh hosts` prints it.
    package func role(of host: KnownHost) -> String {
        if isManagerHost(host) { return "manager" }
        let roles = (host.mayOperate ? ["operator"] : []) + (isStandbyHost(host) ? ["standby"] : [])
        return roles.isEmpty ? "-" : roles.joined(separator: ", ")
    }

    /// Returns the manager hosts that have responded within the last ten minutes. Each comes with how much longer it must stay
    /// silent before another host may take over its role.
    ///
    /// - Parameter ending: the hosts to treat as revoked, given as the key IDs of their certificate authorities.
    package func timeLeftUntilManagerTakeover(treatingAsRevoked ending: [[UInt8]] = []) -> [(
        host: KnownHost, left: MonotonicTime.Duration
    )] {
        let silence = Limits.takeoverSilence.applyingShorterOverride(
            seconds: getenv(ManagerTakeoverCheck.variable).map { String(cString: $0) })
        return ManagerTakeoverCheck(
            hosts: hosts, revoked: revoked.union(ending), silence: silence, at: WallTime.current()
        )
        .managersBlockingTakeover(in: roster)
    }

    /// Tells the user how to take over as manager when no manager host is reachable. Nil if this host is a manager, `problem` is
    /// set, a manager responds, the root key is stored offline, or no lost host is known.
    package var takeoverAdvice: String? {
        // Don't advise taking over as manager if this host is excluded from the domain or its certificate is invalid. The manager
        // hosts may be running, and merely refusing this host.
        guard problem == nil else { return nil }
        guard files.bundle.isLocal, !isManager, !hosts.contains(where: { $0.isHere && isManagerHost($0) })
        else {
            return nil
        }
        guard let lost = roster.managers.first?.host else {
            // The list of manager hosts is empty, because earlier releases don't record which host has the root key.
            let missing = hosts.filter { !$0.isHere }.map(\.name)
            guard let first = missing.first else { return nil }
            return "if the first host is permanently lost, take over here: mesh hosts remove "
                + "\(missing.count == 1 ? first : "NAME") --take-over"
        }
        let reason = "if \(lost) is permanently lost, take over"
        if isStandby { return "\(reason) here: mesh hosts remove \(lost)" }
        if let other = hosts.first(where: { $0.isHere && isStandbyHost($0) }) {
            return "\(reason) on \(other.name): mesh hosts remove \(lost)"
        }
        return "\(reason) here: mesh hosts remove \(lost) --take-over"
    }

    /// Advice for a user who runs a manager's command on a host that isn't a manager.
    var advice: String {
        if let problem { return "\(problem.text); \(problem.fix)" }
        if let takeoverAdvice { return takeoverAdvice }
        let names = hosts.filter { $0.isHere && isManagerHost($0) }.map(\.name)
        guard names.isEmpty else { return "run this command on \(names.joined(separator: " or "))" }
        if files.bundle.isLocal {
            return
                "run this command on the first host, or, if that is permanently lost, take over here: "
                + "mesh hosts remove NAME --take-over"
        }
        return
            "run this command on a host with the root key (mesh trust show), "
            + "or use mesh trust request, sign and install"
    }

    @discardableResult
    package static func requireManager(_ paths: MeshPaths) throws(CommandError) -> DomainManagers? {
        guard let managers = try DomainManagers(paths) else { return nil }
        if managers.isManager { return managers }
        throw CommandError(
            "this host is not a manager: it has no root key for \(managers.files.bundle.trustDomain)",
            fix: managers.advice)
    }

    /// Makes the node reload the trust bundle that its issuer has written, and announce it to its neighbours.
    package static func announceTrustBundle(_ paths: MeshPaths) throws(CommandError) {
        guard let node = try NodeQueryConnection(paths) else { return }
        node.send(.status)
        _ = node.receive(within: 5)
    }

    /// Waits until the trust bundle's manager roster satisfies `isDone`. Returns false on timeout.
    package static func waitForRoster(_ paths: MeshPaths, seconds: Int, until isDone: (ManagerRoster) -> Bool)
        -> Bool
    {
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + seconds * 1000
        repeat {
            if let files = try? StoredTrustState(paths), isDone(files.bundle.roster) { return true }
            usleep(10_000)
        } while MonotonicTime.millisecondsExcludingSuspend() < deadline
        return false
    }
}
