// The lines of `mesh check` about this domain's pool and its links. A domain without a name gets none.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

enum PoolChecks {
    static let upgradeAdvice: String = "run mesh upgrade, or remove those hosts"

    static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        // `PolicyChecks` reports a policy that can't be read.
        guard let policies = try? StoredPolicyReader.allPolicies(paths), let pool = policies.poolName else {
            return []
        }
        var findings: [CheckFinding] = [.ok("pool", "this domain is the pool \(pool)")]
        let rivals: Set<PoolName> = Set(policies.validPolicies.compactMap(\.document.poolName)).subtracting([
            pool
        ])
        if !rivals.isEmpty {
            let names: String = rivals.sorted().map(\.description).joined(separator: ", ")
            findings.append(
                .note(
                    "pool",
                    "another host has named the domain \(names) at the same time, which has no effect",
                    fix: "use \(pool) in files and commands"))
        }
        do throws(CommandError) {
            if let problem = try messageNamingEarlierHosts(paths) {
                findings.append(.error("pool", problem, fix: upgradeAdvice))
            }
            findings += try linkFindings(in: pool, paths)
        } catch {
            findings.append(.error("pool", error.what, fix: error.fix))
        }
        return findings
    }

    private static func linkFindings(in own: PoolName, _ paths: MeshPaths) throws(CommandError)
        -> [CheckFinding]
    {
        let links: [PoolLinkStatus] = try PoolLinkStatus.all(paths)
        let usage: PoolUsage = PoolPermissions(paths).usage
        let reachable: [PoolLinkID: Int] = PoolReachability.countReachableHosts(
            of: links.compactMap(\.record))
        let revoked: Set<[UInt8]> = StoredPolicyReader.revokedKeyIDs(paths)
        let hosts: [KnownHost] = try KnownHosts.readSavedHosts(paths).values.filter {
            !revoked.contains($0.issuerKeyID)
        }
        let unlinked: Set<PoolName> = Set(usage.entries.map(\.pool)).subtracting(
            links.map(\.link.pool) + [own])
        return links.flatMap {
            findings(for: $0, reachable: reachable[$0.link.id] ?? 0, ownHosts: hosts, usage)
        }
            + unlinked.sorted().map {
                .error(
                    "link", "\($0) isn't linked\(usage.dependentsClause(for: $0))",
                    fix:
                        "link the pools with mesh pool invite and mesh pool link, or remove \($0) from calls and accepts"
                )
            }
    }

    private static func findings(
        for status: PoolLinkStatus, reachable: Int, ownHosts: [KnownHost], _ usage: PoolUsage
    )
        -> [CheckFinding]
    {
        let pool: PoolName = status.link.pool
        let users: String = usage.dependentsClause(for: pool)
        guard status.problems.isEmpty else {
            return status.problems.map { problem in
                (problem == .logNearlyFull ? CheckFinding.note : CheckFinding.error)(
                    "link", problem.description(for: pool) + users, problem.fix(for: pool))
            }
        }
        let opening: String =
            "forward port 7400/tcp to another host and set advertise in its node.yaml, or add a public host"
        var findings: [CheckFinding] = []
        let (callsOut, acceptsCalls): (Bool, Bool) = (
            !usage.callers(of: pool).isEmpty, !usage.callees(of: pool).isEmpty
        )
        if callsOut, reachable == 0 {
            return [
                .error(
                    "link",
                    "no host of \(pool) accepts a connection from this host, so the calls of \(usage.callers(of: pool).map(\.description).joined(separator: ", ")) fail",
                    fix: "start its hosts, and open port 7400/tcp of at least one of them")
            ]
        }
        if callsOut, reachable == 1 {
            findings.append(
                .note(
                    "link", "only one host of \(pool) is reachable; calls into \(pool) stop if it is lost",
                    fix: "in \(pool), " + opening))
        }
        // This host can't test its pool's addresses from outside, so it counts the addresses that the other pool may dial.
        let open: [String] = ownHosts.filter {
            $0.endpoints.contains { status.link.mayDial($0.address, ownAddresses: []) }
        }.map(\.name)
        if acceptsCalls, open.count < 2 {
            let problem: String =
                open.first.map { "\(pool) can reach only \($0); its calls stop if that host is lost" }
                ?? "no host here announces an address that \(pool) can reach; its calls depend on the address in the link's token, if any"
            findings.append(.note("link", problem, fix: opening))
        }
        return [.ok("link", "\(pool): \(reachable) of \(status.hostCount) hosts reachable")]
            + findings
    }

    /// Returns nil if all known hosts support pools. An earlier release applies a file that names another pool, and its `mesh policy
    /// apply` removes the pool's name.
    static func messageNamingEarlierHosts(_ paths: MeshPaths) throws(CommandError) -> String? {
        let revoked: Set<[UInt8]> = StoredPolicyReader.revokedKeyIDs(paths)
        let names: [String] = try KnownHosts.readSavedHosts(paths).values
            .filter { !$0.isOwn && !$0.supportsPools && !revoked.contains($0.issuerKeyID) }.map(\.name)
            .sorted()
        return names.isEmpty
            ? nil : "these hosts run a release without pools: \(names.joined(separator: ", "))"
    }
}
