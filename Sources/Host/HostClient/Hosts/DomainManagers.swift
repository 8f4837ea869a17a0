// The domain's managers as this host sees them, and the command that helps where none can be reached.

import Glibc
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package struct DomainManagers {
    package let files: TrustFiles
    package let hosts: [KnownHost]
    /// See `HostMembership.problem`.
    let problem: Finding?
    let revoked: Set<[UInt8]>

    /// Nil where there is no trust domain yet. Without a node no host is known.
    package init?(_ paths: MeshPaths) throws(CommandError) {
        guard let files = try TrustFiles(paths) else { return nil }
        self.files = files
        hosts = (try? NodeQuery.hosts(paths)) ?? []
        revoked = HeldPolicy.revokedKeyIDs(paths)
        problem = HostMembership.problem(paths)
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

    /// This host's own takeover, where it has made one.
    package var takeover: ManagerStatement? {
        roster.statements.first { $0.kind == .takeover && $0.hostKeyID == ownKeyID }
    }

    package func manages(_ host: KnownHost) -> Bool {
        host.isOwn ? isManager : roster.managers.contains { $0.hostKeyID == host.issuerKeyID }
    }

    package func mayTakeOver(_ host: KnownHost) -> Bool {
        roster.standbys.contains { $0.hostKeyID == host.issuerKeyID }
    }

    /// As `mesh hosts` prints it.
    package func role(of host: KnownHost) -> String {
        if manages(host) { return "manager" }
        let roles = (host.mayOperate ? ["operator"] : []) + (mayTakeOver(host) ? ["standby"] : [])
        return roles.isEmpty ? "-" : roles.joined(separator: ", ")
    }

    /// The managers that have answered within the last ten minutes.
    ///
    /// - Parameter ending: key ids of issuers that count as revoked.
    package func waits(besides ending: [[UInt8]] = []) -> [(host: KnownHost, left: MonotonicTime.Duration)] {
        let silence = Limits.takeoverSilence.shortened(
            toSeconds: getenv(Takeover.variable).map { String(cString: $0) })
        return Takeover(
            hosts: hosts, revoked: revoked.union(ending), silence: silence, at: WallTime.current()
        )
        .waits(for: roster)
    }

    /// Advice for a domain without a reachable manager. Nil where a manager answers, or the root is kept offline.
    package var wayOut: String? {
        // The managers may be well, and refuse this host.
        guard problem == nil else { return nil }
        guard files.bundle.isLocal, !isManager, !hosts.contains(where: { $0.isHere && manages($0) }) else {
            return nil
        }
        guard let lost = roster.managers.first?.host else {
            // Earlier releases don't say which host has the root.
            let missing = hosts.filter { !$0.isHere }.map(\.name)
            guard let first = missing.first else { return nil }
            return "if the first host is permanently lost, take over here: mesh hosts remove "
                + "\(missing.count == 1 ? first : "NAME") --take-over"
        }
        let reason = "if \(lost) is permanently lost, take over"
        if isStandby { return "\(reason) here: mesh hosts remove \(lost)" }
        if let other = hosts.first(where: { $0.isHere && mayTakeOver($0) }) {
            return "\(reason) on \(other.name): mesh hosts remove \(lost)"
        }
        return "\(reason) here: mesh hosts remove \(lost) --take-over"
    }

    /// Advice for a host that is no manager.
    var advice: String {
        if let problem { return "\(problem.text); \(problem.fix)" }
        if let wayOut { return wayOut }
        let names = hosts.filter { $0.isHere && manages($0) }.map(\.name)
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
    package static func refuseUnlessManager(_ paths: MeshPaths) throws(CommandError) -> DomainManagers? {
        guard let managers = try DomainManagers(paths) else { return nil }
        if managers.isManager { return managers }
        throw CommandError(
            "this host is not a manager: it has no root key for \(managers.files.bundle.trustDomain)",
            fix: managers.advice)
    }

    /// Has the node look at the bundle that its issuer has written, and tell its neighbours.
    package static func spread(_ paths: MeshPaths) throws(CommandError) {
        guard let node = try NodeQuery(paths) else { return }
        node.send(.status)
        _ = node.receive(within: 5)
    }

    /// - Returns: false where the bundle doesn't satisfy `isDone` in time.
    package static func wait(_ paths: MeshPaths, seconds: Int, until isDone: (ManagerRoster) -> Bool) -> Bool
    {
        let deadline = MonotonicTime.awakeMilliseconds() + seconds * 1000
        repeat {
            if let files = try? TrustFiles(paths), isDone(files.bundle.roster) { return true }
            usleep(10_000)
        } while MonotonicTime.awakeMilliseconds() < deadline
        return false
    }
}
