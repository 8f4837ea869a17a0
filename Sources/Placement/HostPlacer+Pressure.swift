// A host under acute pressure hands its instances over, one at a time and only to hosts without any. Each ends here once it is ready
// there. The pause between two of them lets the readings show whether that was enough. Instances with volumes or state stay.

import Primitives
import Workloads

extension HostPlacer {
    mutating func shed(at now: MonotonicTime) {
        guard hostStatus.details.pressure?.isAcute == true else {
            shedsAt = nil
            return
        }
        // All hosts hear of the pressure first, since any of them may choose the next place.
        let due = spreading == nil ? shedsAt ?? now + Limits.goingDuration : now + Limits.shedDuration
        shedsAt = due
        guard due <= now else { return wake(at: due) }
        shedsAt = now + Limits.spreadDuration
        wake(at: now + Limits.spreadDuration)
        // The largest reservation first, and instances that have siblings before single ones.
        let movable = hostStatus.assignments.compactMap {
            slot, claim -> (memory: UInt64, count: UInt32, slot: Slot)? in
            guard let spec = specs[slot.workload], spec.mayMove, spec.count > 0,
                !facts.volumeWriters.contains(slot.workload), claim.standing == .ready, claim.isProved,
                !claim.signs.contains(.once),
                claim.version == spec.version, easedHost(for: slot, spec) != nil
            else { return nil }
            return (spec.placement.reserve.memory, spec.count, slot)
        }
        guard let slot = movable.max(by: { $0 < $1 })?.slot else { return }
        spreading = (slot, now)
    }

    /// The host that would take the slot over; nil where there is none, or that one is under pressure.
    func easedHost(for slot: Slot, _ spec: PlacedSpec) -> String? {
        var loads: HostLoads?
        guard let host = choose(slot, spec, [], &loads),
            livingHosts.contains(where: { $0.host == host && $0.details.pressure == nil })
        else { return nil }
        return host
    }
}

extension Limits {
    /// Between the end of one instance that leaves a host under pressure, and the start of the next one.
    static let shedDuration = MonotonicTime.Duration.seconds(30)
}
