import Identity

/// The entries of workloads' `calls` and `accepts` that name other pools.
package struct PoolUsage: Sendable {
    package struct Entry: Hashable, Sendable {
        package let workload: WorkloadName
        package let pool: PoolName
        /// True for an entry of `calls`, and false for an entry of `accepts`.
        package let isCall: Bool
        package let peer: String
    }

    package private(set) var entries: Set<Entry> = []

    package init(_ configurations: [WorkloadConfiguration]) {
        for configuration in configurations {
            let calls = configuration.calls.map { ($0.target.pool, true, $0.target.description) }
            let accepts = configuration.accepts.map { ($0.from.pool, false, $0.from.description) }
            for case (let pool?, let isCall, let peer) in calls + accepts {
                entries.insert(
                    Entry(workload: configuration.workload, pool: pool, isCall: isCall, peer: peer))
            }
        }
    }

    /// Returns the workloads that may call into `pool`.
    package func callers(of pool: PoolName) -> [WorkloadName] { workloads(pool, isCall: true) }

    /// Returns the workloads that accept calls from `pool`.
    package func callees(of pool: PoolName) -> [WorkloadName] { workloads(pool, isCall: false) }

    private func workloads(_ pool: PoolName, isCall: Bool) -> [WorkloadName] {
        Set(entries.filter { $0.pool == pool && $0.isCall == isCall }.map(\.workload))
            .sorted { $0.description < $1.description }
    }

    /// Names the workloads that depend on the link to `pool`, as the end of a sentence. Returns an empty string if none does.
    package func dependentsClause(for pool: PoolName) -> String {
        let names: [String] = Set(callers(of: pool) + callees(of: pool)).map(\.description).sorted()
        guard !names.isEmpty else { return "" }
        let rest: String = names.count > 5 ? " and \(names.count - 5) more" : ""
        return " (used by \(names.prefix(5).joined(separator: ", "))\(rest))"
    }
}
