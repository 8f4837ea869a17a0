// The snapshot of the runner's state that clients can watch for changes.

import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

/// The data from which the runner builds its responses. Durations are left out, because they change constantly.
struct RunnerStateSnapshot: Equatable {
    /// The placement state of either this host's own workloads or the whole domain's. The values share copy-on-write storage with
    /// the originals, so comparing unchanged values is cheap.
    struct PlacementScopeSnapshot: Equatable {
        let orders: [String: [UInt8]]
        let formerOrders: [String: [UInt8]]
        let works: [WorkloadName: DeployedWorkloadList.PlacedWorkload]
        @Boxed private(set) var ownStatus: HostStatus
        let others: [HostPlacer.HostStatusFingerprint]
        let storedStatuses: [String: HostStatus]?
        let earlierHosts: HostsWithoutOrderEncryption
        let isHeard: Bool
        let awaitsKeys: Bool

        init(_ placing: PlacementContext, at now: MonotonicTime) {
            orders = placing.orders.mapValues(\.bytes)
            formerOrders = placing.formerOrders
            works = placing.works
            ownStatus = placing.placer.hostStatus
            others = placing.placer.otherHostFingerprints(at: now)
            storedStatuses = placing.store?.statuses
            earlierHosts = placing.facts.earlier
            isHeard = placing.hasSyncedDomainState(at: now)
            awaitsKeys = placing.isAwaitingDecryptableOrders(at: now)
        }
    }

    let instances: [ManagedWorkload]
    let own: PlacementScopeSnapshot
    let domain: PlacementScopeSnapshot?
}
