// Aims to delay the first start of the domain's server workloads after a boot, so that newer deployments can arrive first. The
// disk may have been restored from an older backup, whose deployments would admit callers and requests that are no longer
// allowed.
//
// The delay covers only the instances that the runner adopted at startup. An instance that the scheduler assigns later isn't delayed.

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

    /// The maximum delay. After this time, the delay ends even if this host can't reach the domain.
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
