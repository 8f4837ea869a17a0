import ArgumentParser
import HostClient
import HostSupport
import Identity
import SidecarProtocol
import Workloads

struct PoolList: Command {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List the pools that this pool is linked to.",
        discussion: """
            REACHABLE is the number of the pool's hosts that accept a connection from this host now. POLICY is \
            confirmed if the pool has this pool's current revocations and locks. CALLS counts the workloads \
            here that may call the pool (out), and that accept its calls (in).

            Exit codes: 0 listed, even if a link has a problem (see mesh check); 1 the links can't be read.
            """, aliases: ["ls"])

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths: MeshPaths = options.directories.paths
        let own: PoolName? = try StoredPolicyReader.poolName(paths)
        let links: [PoolLinkStatus] = try PoolLinkStatus.all(paths)
        let reachable: [PoolLinkID: Int] = PoolReachability.countReachableHosts(
            of: links.compactMap(\.record))
        let permissions = PoolPermissions(paths)
        if options.json {
            let facts: JSON = .object([
                "pool": own.map { .text($0.description) } ?? .null,
                "links": .list(links.map { $0.json(reachable: reachable[$0.link.id] ?? 0, permissions) }),
            ])
            return CommandOutput(text: "\(facts)\n")
        }
        guard let own else { return CommandOutput(text: "this domain isn't a pool; see mesh pool create\n") }
        guard !links.isEmpty else {
            return CommandOutput(text: "the pool \(own) has no links; see mesh pool invite\n")
        }
        var table = Table(["POOL", "HOSTS", "REACHABLE", "POLICY", "CALLS"])
        var warnings: [String] = []
        for status in links {
            let pool: PoolName = status.link.pool
            let usage: PoolUsage = permissions.usage
            table.addRow([
                pool.description, "\(status.hostCount)", "\(reachable[status.link.id] ?? 0)",
                status.policySummary,
                "\(usage.callers(of: pool).count) out, \(usage.callees(of: pool).count) in",
            ])
            warnings += status.problems.map { "mesh: \($0.description(for: pool)); \($0.fix(for: pool))" }
        }
        return CommandOutput(text: table.text, warning: warnings.map { Table.sanitized($0) + "\n" }.joined())
    }
}
