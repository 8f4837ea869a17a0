// The part of a spec that hosts need to decide which of them runs it.

import Identity
import Orders
import Primitives
import Workloads

package struct PlacedSpec: Hashable, Sendable {
    package var workload: WorkloadName
    /// Changes whenever the spec's content does.
    package var version: UInt64
    package var placement: PlacementSettings
    /// Named volumes that it has, as `NAMESPACE/NAME`.
    package var volumes: Set<String> = []
    package var needs: [Need] = []
    /// The current desired count of an autoscaled workload.
    var scaled: UInt64?
    /// Whether the workload was removed. A spec that is merely absent ends nothing.
    package var isRemoved = false
    /// Whether it runs on a host that is cordoned or drained, too: mesh's own services of one host do.
    package var ignoresDuty = false

    package init(workload: WorkloadName, version: UInt64, placement: PlacementSettings = PlacementSettings())
    {
        self.workload = workload
        self.version = version
        self.placement = placement
    }

    package init(_ work: PlacedList.Work) {
        self.init(workload: work.workload, version: work.version, placement: work.placement)
        volumes = Set(work.volumes)
        needs = work.needs
    }

    var count: UInt32 {
        guard !isRemoved, case .number(let number) = placement.count else { return 0 }
        let wanted = isScaled ? placement.range?.clamped(scaled ?? number) ?? number : number
        return UInt32(clamping: min(wanted, Limits.instancesMaximum))
    }

    /// Whether a new instance may be ready before the old one ends.
    var mayOverlap: Bool { count == 1 && mayMove }

    var mayMove: Bool { !placement.endsFirst && placement.home.isEmpty && volumes.isEmpty }

    /// Whether the host is its home, and has its volumes or has had them. No other host can run it then, so that one does whatever
    /// its duty is.
    func hasData(on host: HostStatus) -> Bool {
        placement.home == host.host
            && volumes.contains { host.volumes.contains($0) || host.details.lineages?[$0] != nil }
    }

    /// Whether the host is its home, and examines its volumes before each start. Hosts of earlier releases don't.
    func isGated(on host: HostStatus) -> Bool { placement.home == host.host && host.details.lineages != nil }

    /// Whether the workload is autoscaled.
    var isScaled: Bool { !isRemoved && placement.range != nil && placement.count != .number(0) }

    /// Whether any instance is to run.
    var isWanted: Bool { count > 0 || isForEachHost }

    var isForEachHost: Bool { !isRemoved && placement.count == .eachHost }
}
