// A group of services that must share one home host (the host that stores their volumes), and the requirements that this host
// must meet.

import Identity
import Placement
import Workloads

package struct SharedHomeHostGroup {
    package private(set) var members: [WorkloadName] = []
    /// The members' volumes, as `NAMESPACE/NAME`.
    package private(set) var volumes: [String] = []
    private(set) var conditions: [PlacementSettings.HostConstraint] = []
    /// The origin hosts of the group's mounts that can't move. Each such mount pins the group to its origin host.
    private(set) var fixedHosts: Set<String> = []
    private var hasRedirectedMounts: Bool = false
    /// The home hosts on which the members currently have these volumes.
    var currentHomes: Set<String> = []
    /// The home host of each service that uses these volumes but isn't a member. Such a service keeps its home host, because its
    /// deployment order isn't being changed.
    var others: [WorkloadName: String] = [:]

    package init(_ specs: [WorkloadSpec]) {
        members = specs.map(\.workload).sorted()
        volumes = Set(specs.flatMap(\.volumes)).sorted()
        conditions = specs.flatMap(\.placement.conditions)
        let mounts: [Mount] = specs.flatMap(\.mounts)
        fixedHosts = Set(mounts.filter(\.pinsWorkloadToHost).compactMap(\.origin?.host)).subtracting([""])
        hasRedirectedMounts = mounts.contains(where: \.isBackedByImplicitVolume)
    }

    /// Returns whether the host satisfies the placement conditions of all members.
    package func meetsAllPlacementConstraints(_ host: HostStatus) -> Bool {
        conditions.allSatisfy(host.meetsPlacementConstraint)
    }

    /// Returns whether the host could become the group's first home host.
    func isEligibleAsInitialHomeHost(_ host: HostStatusAndLiveness) -> Bool {
        host.isAlive && host.hostStatus.duty == .open && meetsAllPlacementConstraints(host.hostStatus)
            && members.allSatisfy(host.mayRun)
            && (host.hostStatus.details.lineages != nil || !hasRedirectedMounts)
    }
}
