// A group of services that must share one home host (the host that stores their volumes), and the requirements that this host
// must meet.

import Identity
import Placement
import Workloads

package struct SharedHomeHostGroup {
    package private(set) var members: [WorkloadName] = []
    /// The volumes of the group's services, as `NAMESPACE/NAME`.
    package private(set) var volumes: [String] = []
    private(set) var conditions: [PlacementSettings.HostConstraint] = []
    /// The hosts that the group is tied to by mounts that can't move. Each such mount ties the group to the host on which the
    /// mount's data started.
    private(set) var fixedHosts: Set<String> = []
    private var hasRedirectedMounts: Bool = false
    private var needsFUSE: Bool = false
    /// The hosts that currently store these volumes for the group's services.
    var currentHomes: Set<String> = []
    /// Maps each service outside the group that uses the same volumes to the host that stores its volumes. That host stays the
    /// same, because the service isn't being redeployed.
    var others: [WorkloadName: String] = [:]

    package init(_ specs: [WorkloadSpec]) {
        members = specs.map(\.workload).sorted()
        volumes = Set(specs.flatMap(\.volumes)).sorted()
        needsFUSE = specs.contains(where: \.placement.data.sync.isEnabled)
        conditions = specs.flatMap(\.placement.conditions)
        let mounts: [Mount] = specs.flatMap(\.mounts)
        fixedHosts = Set(mounts.filter(\.pinsWorkloadToHost).compactMap(\.origin?.host)).subtracting([""])
        hasRedirectedMounts = mounts.contains(where: \.isBackedByImplicitVolume)
    }

    /// Returns whether the host satisfies the placement conditions of all members.
    package func meetsAllPlacementConstraints(_ host: HostStatus) -> Bool {
        conditions.allSatisfy(host.meetsPlacementConstraint)
    }

    /// Returns whether `host` could be chosen as the first host to store the group's volumes.
    func isEligibleAsInitialHomeHost(_ host: HostStatusAndLiveness) -> Bool {
        host.isAlive && host.hostStatus.duty == .open && meetsAllPlacementConstraints(host.hostStatus)
            && members.allSatisfy(host.mayRun)
            && (host.hostStatus.details.lineages != nil || !hasRedirectedMounts)
            && !(needsFUSE && host.hostStatus.details.lacksFUSE)
    }
}
