// Delays the first start of the domain's servers after a boot. The disk may have been restored from an older backup, and its
// orders would then admit callers and requests that have since been withdrawn.

import Identity
import Orders
import Placement
import Primitives
import Workloads

struct PostBootStartDelay {
    /// The held instances, which the runner found on disk at startup; nil before the first decision.
    private var slots: [Slot]?
    /// When the hold ends; nil afterwards.
    private(set) var end: MonotonicTime?

    /// The maximum delay, after which a host that can't reach the domain starts with the orders that it has.
    private static let waitMaximum: MonotonicTime.Duration = .seconds(10)

    mutating func blockedSlots(
        _ supervisor: InstanceSupervisor, _ placing: PlacementContext?, at now: MonotonicTime
    )
        -> [Slot]
    {
        if slots == nil {
            slots = supervisor.kept.values.filter {
                $0.placement.scope == .domain && !$0.slot.workload.isSystemWorkload && !$0.isRunning
                    && $0.spec.decodedConfiguration.map { $0.isServer || !$0.publish.isEmpty } != false
            }.map(\.slot)
            end = slots == [] ? nil : now + PostBootStartDelay.waitMaximum
        }
        guard let due = end else { return [] }
        // Wait a moment after the first heartbeat, because orders travel separately and may arrive later.
        if let placing, placing.isSynced(at: now), !placing.placer.hasReceivedNoHeartbeats {
            end = min(due, placing.placer.otherHostStatuses.isEmpty ? now : now + Limits.meetingDuration)
        }
        if let due = end, now < due { return slots ?? [] }
        end = nil
        return []
    }
}
