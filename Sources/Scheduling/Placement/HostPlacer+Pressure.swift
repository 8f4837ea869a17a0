// Eviction: a host under acute resource pressure hands instances over, one at a time, to hosts without pressure. An evicted
// instance stops on this host once it is ready on the new host. The interval between evictions lets the measurements show whether
// more evictions are needed. Instances with volumes or a state store are never evicted.

import Primitives
import Workloads

extension HostPlacer {
    mutating func evictInstanceIfUnderPressure(at now: MonotonicTime) {
        guard hostStatus.details.pressure?.isAcute == true else {
            nextEvictionAt = nil
            return
        }
        // Delay the eviction until all hosts have had time to learn that this host is short of resources. Any of them may choose
        // the instance's next host.
        let due =
            handover == nil ? nextEvictionAt ?? now + Limits.disruptionDelay : now + Limits.evictionInterval
        nextEvictionAt = due
        guard due <= now else { return scheduleNextDecision(at: due) }
        nextEvictionAt = now + Limits.rebalanceInterval
        scheduleNextDecision(at: now + Limits.rebalanceInterval)
        // Evict the instance with the largest memory reservation. On a tie, choose the instance whose workload has more instances.
        let movable = hostStatus.assignments.compactMap {
            slot, claim -> (memory: UInt64, count: UInt32, slot: Slot)? in
            guard let spec = specs[slot.workload], spec.mayMove, spec.count > 0,
                !facts.volumeWriters.contains(slot.workload), claim.standing == .ready, claim.hasProvedStable,
                !claim.flags.contains(.once),
                claim.version == spec.version, replacementHost(for: slot, spec) != nil
            else { return nil }
            return (spec.placement.reserve.memory, spec.count, slot)
        }
        guard let slot = movable.max(by: { $0 < $1 })?.slot else { return }
        handover = (slot, now)
    }

    /// Returns the host that would take over the instance, or nil if there is none or it is under resource pressure.
    func replacementHost(for slot: Slot, _ spec: SchedulingSpec) -> String? {
        var loads: HostLoads?
        guard let host = chooseHost(slot, spec, [], &loads),
            livingHosts.contains(where: { $0.host == host && $0.details.pressure == nil })
        else { return nil }
        return host
    }
}

extension Limits {
    /// The time from the end of one eviction to the start of the next.
    static let evictionInterval = MonotonicTime.Duration.seconds(30)
}
