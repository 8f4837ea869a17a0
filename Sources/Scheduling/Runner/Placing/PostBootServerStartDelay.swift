// After a boot, delays the first start of server workloads that are deployed to the domain, so that newer deployments can arrive
// first. The disk may have been restored from an older backup, whose deployments would admit callers and requests that are no
// longer allowed.

import Identity
import Orders
import Placement
import Primitives
import Workloads

struct PostBootServerStartDelay {
    /// The instances whose start is delayed. The runner found them on disk at startup. Nil until `updateDelayedInstances` is
    /// first called.
    private var slots: [Slot]?
    /// When the start delay ends; nil once it has ended.
    private(set) var end: MonotonicTime?

    /// The maximum delay. After this time, a host that can't reach the domain starts the instances with its stored deployment orders.
    private static let waitMaximum: MonotonicTime.Duration = .seconds(10)

    mutating func updateDelayedInstances(
        _ supervisor: InstanceSupervisor, _ placing: PlacementContext?, at now: MonotonicTime
    )
        -> [Slot]
    {
        if slots == nil {
            slots = supervisor.kept.values.filter {
                $0.placement.scope == .domain && !$0.slot.workload.isSystemWorkload && !$0.isRunning
                    && $0.spec.decodedConfiguration.map { $0.isServer || !$0.publish.isEmpty } != false
            }.map(\.slot)
            end = slots == [] ? nil : now + PostBootServerStartDelay.waitMaximum
        }
        guard let due = end else { return [] }
        // After the first heartbeat from another host, wait a moment longer. Deployments are sent separately from heartbeats, and
        // may arrive later.
        if let placing, placing.hasSyncedDomainState(at: now), !placing.placer.hasReceivedNoHeartbeats {
            end = min(due, placing.placer.otherHostStatuses.isEmpty ? now : now + Limits.meetingDuration)
        }
        if let due = end, now < due { return slots ?? [] }
        end = nil
        return []
    }
}
