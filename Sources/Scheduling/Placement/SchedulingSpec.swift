// The part of a spec that hosts need to decide which of them runs it.

import Identity
import Orders
import Primitives
import Workloads

package struct SchedulingSpec: Hashable, Sendable {
    package var workload: WorkloadName
    /// The spec's version, which changes whenever its content does.
    package var version: UInt64
    package var placement: PlacementSettings
    /// The workload's named volumes, as `NAMESPACE/NAME`.
    package var volumes: Set<String> = []
    package var needs: [StartDependency] = []
    /// The current desired count of an autoscaled workload.
    var scaled: UInt64?
    /// Whether the workload was explicitly removed. A spec that is merely missing stops no instance.
    package var isRemoved = false
    /// Whether the workload also runs on a cordoned or drained host, as mesh's own per-host services do.
    package var ignoresDuty = false

    package init(workload: WorkloadName, version: UInt64, placement: PlacementSettings = PlacementSettings())
    {
        self.workload = workload
        self.version = version
        self.placement = placement
    }

    package init(_ work: DeployedWorkloadList.PlacedWorkload) {
        self.init(workload: work.workload, version: work.version, placement: work.placement)
        volumes = Set(work.volumes)
        needs = work.needs
    }

    var count: UInt32 {
        guard !isRemoved, case .number(let number) = placement.count else { return 0 }
        let wanted = isAutoscaled ? placement.range?.clamped(scaled ?? number) ?? number : number
        return UInt32(clamping: min(wanted, Limits.instancesMaximum))
    }

    /// Whether the workload has a single instance, and a replacement may become ready before that instance stops.
    var mayOverlap: Bool { count == 1 && mayMove }

    var mayMove: Bool { !placement.endsFirst && placement.home.isEmpty && volumes.isEmpty }

    /// Returns whether `host` is the workload's home host, and stores or once stored any of the workload's volumes. Such a host
    /// runs the workload even while the host is cordoned or drained, because no other host can run it.
    func isHomeHostWithVolumes(_ host: HostStatus) -> Bool {
        placement.home == host.host
            && volumes.contains { host.volumes.contains($0) || host.details.lineages?[$0] != nil }
    }

    /// Returns whether `host` is the workload's home host and checks its volumes before each start, which hosts of earlier
    /// releases don't.
    func isVolumeCheckingHomeHost(_ host: HostStatus) -> Bool {
        placement.home == host.host && host.details.lineages != nil
    }

    /// Whether the workload is autoscaled.
    var isAutoscaled: Bool { !isRemoved && placement.range != nil && placement.count != .number(0) }

    /// Whether any instance should run.
    var shouldRun: Bool { count > 0 || isForEachHost }

    var isForEachHost: Bool { !isRemoved && placement.count == .eachHost }
}
