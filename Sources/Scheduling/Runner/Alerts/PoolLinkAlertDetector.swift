import Glibc
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// Detects broken links to other pools, and every change of the links. A new link is reported because a stolen policy key can link
/// another pool under a name that `accepts` trusts.
struct PoolLinkAlertDetector {
    private struct Change {
        let condition: AlertCondition
        let until: MonotonicTime
    }

    private static let interval: MonotonicTime.Duration = .seconds(5)
    /// How long a change stays raised, which must suffice for a manager to learn of it.
    private static let changeDuration: MonotonicTime.Duration = .seconds(600)
    /// How long a problem must last. A new link, a new host and a fresh removal all have a problem for a moment.
    private static let minimumDuration: MonotonicTime.Duration = .seconds(60)

    private var found: [AlertCondition] = []
    private var nextLook: MonotonicTime = MonotonicTime(nanoseconds: 0)
    /// The links at the previous check, as `POOL LINK-ID`; nil before the first check.
    private var known: Set<String>?
    private var changes: [String: Change] = [:]
    private var brokenSince: [PoolLinkID: MonotonicTime] = [:]

    /// - Parameter trust: returns this pool's policies and trust bundle. The policies are empty unless the domain is a pool.
    mutating func detectLinkAlerts(
        onHost host: String, _ paths: MeshPaths, at now: MonotonicTime,
        trust: () -> (policies: [SignedPolicy], bundle: TrustBundle)?, usage: () -> PoolUsage
    ) -> [AlertCondition] {
        guard now >= nextLook else { return found }
        nextLook = now + Self.interval
        guard let (policies, bundle) = trust() else { return found }
        let links = PoolLinks(of: policies)
        // Wait longer with many links, so that verifying their records doesn't keep mesh-runner busy.
        nextLook = now + max(Self.interval, .milliseconds(500) * UInt64(links.all.count))
        noteChanges(to: links.all, isPool: !policies.isEmpty, onHost: host, paths, at: now)
        // Only the managers, which send the alerts, report a change. It would otherwise enlarge every heartbeat of every host.
        let isManager: Bool =
            bundle.roster.managers.isEmpty || bundle.roster.managers.contains { $0.host == host }
        found = isManager ? changes.keys.sorted().compactMap { changes[$0]?.condition } : []

        let paths: MeshPaths = paths.withCurrentDomain
        var broken: [PoolLinkID: MonotonicTime] = [:]
        // The runner of an ordinary user can't read the files of a node that all users share.
        for link in links.all where access(paths.poolsDirectory, R_OK) == 0 || errno != EACCES {
            let record: PoolRecord? = FileBytes.read(
                paths.poolFile(link.id), limit: Limits.poolFileBytesMaximum
            )
            .flatMap { try? PoolRecord(link, saved: $0) }
            let problems: [PoolLinkProblem] =
                links.contested.contains(link)
                ? [.contested]
                : PoolLinkProblem.all(of: record, ownPolicies: policies, ownBundle: bundle, at: .current())
            guard let problem = problems.first else { continue }
            let since: MonotonicTime = brokenSince[link.id] ?? now
            broken[link.id] = since
            guard now >= since + Self.minimumDuration else { continue }
            let text: String = problem.description(for: link.pool) + usage().dependentsClause(for: link.pool)
            found.append(AlertCondition(.poolLink, link.pool.description, on: host, text))
        }
        brokenSince = broken
        return found
    }

    private mutating func noteChanges(
        to links: [PoolLink], isPool: Bool, onHost host: String, _ paths: MeshPaths, at now: MonotonicTime
    ) {
        changes = changes.filter { $0.value.until > now }
        guard isPool || known?.isEmpty == false else { return }
        let current: Set<String> = Set(links.map { "\($0.pool) \($0.id)" })
        let file: String = paths.alertsDirectory + "/links"
        let before: Set<String>? =
            known
            ?? FileBytes.read(file).map {
                Set(String(decoding: $0, as: UTF8.self).split(separator: "\n").map(String.init))
            }
        known = current
        guard before != current else { return }
        try? Directory.makePrivate(paths.alertsDirectory)
        try? FileBytes.replace(file, with: Array(current.sorted().joined(separator: "\n").utf8))
        // A host that sees the pool for the first time can't tell which links are new. The other hosts report those.
        guard let before else { return }
        for entry in current.symmetricDifference(before) {
            let pool = String(entry.prefix { $0 != " " })
            let link: PoolLink? = links.first { $0.pool.description == pool }
            let text: String =
                link.map { "\(pool) is now linked as the trust domain \($0.trustDomain)" }
                ?? "\(pool) was unlinked"
            // The name has the link's ID, so that a second change within the period is a new alert.
            let name: String = "\(pool) (\(link.map { $0.id.description.prefix(8) } ?? "ended"))"
            changes[name] = Change(
                condition: AlertCondition(.poolChange, name, on: host, text), until: now + Self.changeDuration
            )
        }
    }
}
