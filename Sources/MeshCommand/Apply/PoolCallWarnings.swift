// Warns about the pools that configs name, but with which no call can work yet. The workloads are deployed anyway, because the pools
// may be linked later.

import HostClient
import Identity
import SidecarProtocol
import Workloads

struct PoolCallWarnings {
    /// The name of this domain's pool; nil if the domain has no name.
    let ownPool: PoolName?
    let linked: Set<PoolName>
    /// The linked pools of which no host has an address that may be dialled.
    let undialable: Set<PoolName>

    static func warnings(for configurations: [WorkloadConfiguration], _ paths: MeshPaths) -> [String] {
        // `mesh check` reports a policy that can't be read.
        guard configurations.contains(where: { !$0.namedPools.isEmpty }),
            let links = try? StoredPoolRecords.all(paths)
        else { return [] }
        return PoolCallWarnings(
            ownPool: StoredPolicyReader.poolNameIfReadable(paths), linked: Set(links.map(\.link.pool)),
            undialable: Set(links.filter { $0.record?.hasDialableAddress == false }.map(\.link.pool))
        ).warnings(for: configurations)
    }

    func warnings(for given: [WorkloadConfiguration]) -> [String] {
        let configurations: [WorkloadConfiguration] = given.map { $0.resolved(inPool: ownPool) }
        func names(where isConcerned: (WorkloadConfiguration) -> Bool) -> String {
            configurations.filter(isConcerned).map(\.workload.description).sorted().joined(separator: ", ")
        }
        return Set(configurations.flatMap(\.namedPools)).sorted().compactMap { pool in
            guard linked.contains(pool) else {
                return "warning: the pool \(pool) isn't linked, so it has no calls with "
                    + "\(names { $0.namedPools.contains(pool) }); "
                    + (ownPool == nil ? "name this domain with mesh pool create, and " : "")
                    + "link the pools with mesh pool invite \(pool)"
            }
            // A pool without a reachable host can still call this pool, so only `calls` matters.
            let callers: String = names { $0.calls.contains { $0.target.pool == pool } }
            guard undialable.contains(pool), !callers.isEmpty else { return nil }
            return
                "warning: no host of the pool \(pool) has an address that this pool may dial, so the calls of "
                + "\(callers) into it fail; forward port 7400 to a host of \(pool) and set advertise in its node.yaml, "
                + "or add a public host there"
        }
    }
}
