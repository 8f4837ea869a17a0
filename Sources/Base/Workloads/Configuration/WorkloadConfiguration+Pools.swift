// The entries of a configuration that name other pools.

import Identity
import Primitives

extension WorkloadConfiguration {
    /// The peers that `calls`, `accepts` and `names` spell out in full, with the callees first.
    package var spelledOutPeers: [PeerName] {
        calls.map(\.target) + accepts.compactMap(\.from.exactName) + aliasedPeers
    }

    /// The pools that `calls`, `accepts` and `names` name.
    package var namedPools: Set<PoolName> {
        Set(
            calls.compactMap(\.target.pool) + accepts.compactMap(\.from.pool)
                + aliasedPeers.compactMap(\.pool))
    }

    private var aliasedPeers: [PeerName] {
        names.compactMap { if case .workload(let peer) = $0.target { peer } else { nil } }
    }

    /// Returns the configuration as it applies in the pool `own`, where that pool's name means the local workloads.
    package func resolved(inPool own: PoolName?) -> WorkloadConfiguration {
        guard let own, namedPools.contains(own) else { return self }
        var result: WorkloadConfiguration = self
        for index in calls.indices { result.calls[index].target = calls[index].target.resolved(inPool: own) }
        for index in accepts.indices {
            result.accepts[index].from = accepts[index].from.resolved(inPool: own)
        }
        for index in names.indices {
            guard case .workload(let peer) = names[index].target else { continue }
            result.names[index].target = .workload(peer.resolved(inPool: own))
        }
        return result
    }

    func poolErrors() -> [ValidationIssue] {
        let count: Int = Set(spelledOutPeers.filter(\.isForeign)).count
        guard count > Limits.foreignNamesMaximum else { return [] }
        let error = ConfigurationError(
            "calls, accepts and names list \(count) workloads of other pools",
            fix: "list at most \(Limits.foreignNamesMaximum)")
        return [ValidationIssue(key: calls.isEmpty ? "accepts" : "calls", index: 0, error: error)]
    }
}
