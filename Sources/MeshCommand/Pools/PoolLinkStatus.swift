// The state of a link as this host's node has stored it, and the wait for linked pools to confirm a change of the policy.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct PoolLinkStatus {
    let link: PoolLink
    let record: PoolRecord?
    let problems: [PoolLinkProblem]
    /// Whether the other pool has confirmed this pool's current policy.
    let hasConfirmedPolicy: Bool

    /// The local pool's side of all links, which is read once for any number of links.
    private struct LocalPool {
        let policies: [SignedPolicy]
        let links: PoolLinks
        let bundle: TrustBundle

        init(policies: [SignedPolicy], _ paths: MeshPaths) throws(CommandError) {
            guard let bundle = try StoredTrustState(paths)?.bundle else {
                throw CommandError(
                    "there is no trust domain in \(paths.trustDirectory)", fix: "see mesh check")
            }
            (self.policies, links, self.bundle) = (policies, PoolLinks(of: policies), bundle)
        }
    }

    init(_ link: PoolLink, _ paths: MeshPaths) throws(CommandError) {
        self.init(link, try LocalPool(policies: try StoredPolicyReader.allPolicies(paths), paths), paths)
    }

    private init(_ link: PoolLink, _ local: LocalPool, _ paths: MeshPaths) {
        self.link = link
        record = StoredPoolRecords.record(of: link, paths)
        problems =
            local.links.contested.contains(link)
            ? [.contested]
            : PoolLinkProblem.all(
                of: record, ownPolicies: local.policies, ownBundle: local.bundle, at: .current())
        hasConfirmedPolicy =
            (record?.contact.receipt.epoch ?? 0) >= PoolPolicyReceipt(of: local.policies).epoch
    }

    /// Returns the state of all links, ordered by the pools' names.
    static func all(_ paths: MeshPaths) throws(CommandError) -> [PoolLinkStatus] {
        let policies: [SignedPolicy] = try StoredPolicyReader.allPolicies(paths)
        guard !policies.isEmpty else { return [] }
        let local = try LocalPool(policies: policies, paths)
        return local.links.all.sorted { $0.pool < $1.pool }.map { PoolLinkStatus($0, local, paths) }
    }

    var hostCount: Int { record?.hosts.count ?? 0 }

    /// Whether the pools' nodes have exchanged everything that calls need.
    var isConnected: Bool { record?.trust.obstacle == nil && hostCount > 0 && hasConfirmedPolicy }

    /// The entry in the column POLICY of `mesh pool list`.
    var policySummary: String {
        if problems.contains(.contested) { return "contested" }
        if problems.contains(.oneSided) { return "ended" }
        if problems.contains(.diverged) { return "different" }
        guard let record, record.trust.obstacle == nil else { return "missing" }
        if problems.contains(where: { if case .disconnected = $0 { true } else { false } }) {
            return "unknown"
        }
        return hasConfirmedPolicy ? "confirmed" : "unconfirmed"
    }

    func json(reachable: Int, _ permissions: PoolPermissions) -> JSON {
        .object([
            "pool": .text(link.pool.description), "trust_domain": .text(link.trustDomain),
            "hosts": .number(hostCount), "reachable": .number(reachable), "policy": .text(policySummary),
            "last_contact": record?.contact.time.map { .text($0.rfc3339) } ?? .null,
            "callers": .list(permissions.usage.callers(of: link.pool).map { .text($0.description) }),
            "callees": .list(permissions.usage.callees(of: link.pool).map { .text($0.description) }),
            "problems": .list(problems.map { .text($0.description(for: link.pool)) }),
        ])
    }

    /// Waits up to 3 s for all linked pools to confirm a policy. Returns a warning that names the other pools, or an empty string.
    static func warningNamingUnconfirmedPools(of policy: SignedPolicy, _ paths: MeshPaths) -> String {
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + 3_000
        var waiting: [PoolLink] = PoolLinks(of: [policy]).usable
        while true {
            waiting.removeAll { link in
                StoredPoolRecords.record(of: link, paths).map {
                    $0.isOneSided || $0.contact.receipt.epoch >= policy.head.epoch
                } == true
            }
            if waiting.isEmpty { return "" }
            guard MonotonicTime.millisecondsExcludingSuspend() < deadline else { break }
            usleep(30_000)
        }
        let names: String = waiting.map(\.pool.description).joined(separator: ", ")
        return "mesh: these linked pools haven't confirmed the change, and may not enforce it yet: \(names); "
            + "see mesh pool list\n"
    }
}
