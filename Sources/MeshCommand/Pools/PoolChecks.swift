// The lines of `mesh check` about this domain's pool. A domain without a name gets none.

import HostClient
import HostSupport
import Identity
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
        } catch {
            findings.append(.error("pool", error.what, fix: error.fix))
        }
        return findings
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
