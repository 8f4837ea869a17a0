// The services that one choice of a home places, with all that they require of it.

import Identity
import Placement
import Workloads

package struct HomeGroup {
    package private(set) var members: [WorkloadName] = []
    /// As `NAMESPACE/NAME`.
    package private(set) var volumes: [String] = []
    private(set) var conditions: [PlacementSettings.Condition] = []
    /// The hosts of the mounts that never leave their host.
    private(set) var fixedHosts: Set<String> = []
    private var hasRedirectedMounts: Bool = false
    /// The homes in which the members have these volumes now.
    var currentHomes: Set<String> = []
    /// Other services that have these volumes. Their orders don't change, so they keep their homes.
    var others: [WorkloadName: String] = [:]

    package init(_ specs: [WorkloadSpec]) {
        members = specs.map(\.workload).sorted()
        volumes = Set(specs.flatMap(\.volumes)).sorted()
        conditions = specs.flatMap(\.placement.conditions)
        let mounts: [Mount] = specs.flatMap(\.mounts)
        fixedHosts = Set(mounts.filter(\.isFixed).compactMap(\.origin?.host)).subtracting([""])
        hasRedirectedMounts = mounts.contains(where: \.isRedirected)
    }

    /// Whether the files of all members let them run on the host.
    package func fits(_ host: HostStatus) -> Bool { conditions.allSatisfy(host.meets) }

    /// Whether the host could become the first home of the group.
    func mayStart(on host: ViewedHost) -> Bool {
        host.isAlive && host.hostStatus.duty == .open && fits(host.hostStatus)
            && members.allSatisfy(host.mayRun)
            && (host.hostStatus.details.lineages != nil || !hasRedirectedMounts)
    }
}
