// The workload settings that hosts need in order to decide which of them runs the workload.

import Identity
import Orders
import Primitives
import Workloads

package struct SchedulingSpec: Hashable, Sendable {
    package var workload: WorkloadName
    /// The spec's version, which changes with the config and with each requested restart. Some settings, such as placement and
    /// dependencies, don't affect the version.
    package var version: UInt64
    package var placement: PlacementSettings
    /// The workload's named volumes, as `NAMESPACE/NAME`.
    package var volumes: Set<String> = []
    package var needs: [StartDependency] = []
    /// The current desired count of an autoscaled workload.
    var scaled: UInt64?
    /// Whether the workload was explicitly removed. Hosts don't stop a workload's instances merely because its spec is missing.
    package var isRemoved = false
    /// Whether the workload also runs on a host that takes no new workloads (cordoned) or is being emptied (drained). The
    /// services that mesh itself runs on each host do so.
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

    /// Whether the workload's only instance may keep running until its replacement is ready. False unless there is exactly one
    /// instance.
    var mayOverlap: Bool { count == 1 && mayMove }

    var mayMove: Bool { !placement.endsFirst && placement.home.isEmpty && volumes.isEmpty }

    /// Returns whether `host` is the workload's designated (home) host, and stores or once stored any of its volumes. No other
    /// host can run the workload, so this host runs it even while cordoned or drained.
    func isHomeHostWithVolumes(_ host: HostStatus) -> Bool {
        placement.home == host.host
            && volumes.contains { host.volumes.contains($0) || host.details.lineages?[$0] != nil }
    }

    /// Returns whether `host` is designated to store the workload's volumes, and checks them before each start. Hosts of earlier
    /// releases don't make that check.
    func isVolumeCheckingHomeHost(_ host: HostStatus) -> Bool {
        placement.home == host.host && host.details.lineages != nil
    }

    /// Whether the workload is autoscaled.
    var isAutoscaled: Bool { !isRemoved && placement.range != nil && placement.count != .number(0) }

    /// Whether any instance should run.
    var shouldRun: Bool { count > 0 || isForEachHost }

    var isForEachHost: Bool { !isRemoved && placement.count == .eachHost }
}
