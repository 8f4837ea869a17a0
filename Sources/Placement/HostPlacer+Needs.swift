// The needs of a workload: other workloads that have to be started, healthy or completed before it starts.
//
// A first start waits for them in any case. Later starts and changes do unless the needed workload is lost with its host.
// An instance that takes a lost one's place doesn't wait. A running program goes on, whatever becomes of the others.

import Identity
import Primitives
import Workloads

extension HostPlacer {
    /// - Parameter byNewest: instances of a former version don't count. They never do for `completed`.
    package func isMet(_ need: Need, byNewest: Bool = false) -> Bool {
        guard let needed = specs[need.workload], !needed.isRemoved else {
            return facts.metNeeds.contains(need)
        }
        return instances(of: needed).contains { instance in
            let claim = instance.claim
            guard claim.signs.meets(need.condition) else { return false }
            if byNewest || need.condition == .completed, claim.version != needed.version { return false }
            // A status that is known from the disk alone may be long out of date.
            return claim.standing == .completed || !knowledge.absent.contains(instance.host)
        }
    }

    /// A needed workload that is being changed is about to end, so its former version counts only if that change has failed.
    func isMetForFirstStart(_ need: Need) -> Bool {
        guard !isMet(need, byNewest: true) else { return true }
        guard isMet(need), let needed = specs[need.workload] else { return false }
        return isRefused(need.workload, isClaimed: true)
            || instances(of: needed).contains {
                $0.claim.version == needed.version && !$0.claim.signs.isDisjoint(with: [.ended, .unhealthy])
            }
    }

    /// The first need that a later start, or a change, waits for.
    func awaitedNeed(of spec: PlacedSpec, byNewest: Bool = false) -> Need? {
        spec.needs.first { !isMet($0, byNewest: byNewest) && !isLost($0.workload) }
    }

    /// Whether the workload is to run, and no living host has it or can take it.
    func isLost(_ name: WorkloadName) -> Bool {
        guard let spec = specs[name], spec.count > 0, instances(of: spec).isEmpty else { return false }
        return !isPlaceable(Slot(name), spec)
    }

    mutating func holdForNeeds() {
        replacements = replacements.filter { hostStatus.assignments[$0]?.signs.isEmpty == true }
        var waits: [WorkloadName: Bool] = [:]
        held = []
        for slot in hostStatus.assignments.keys where !replacements.contains(slot) {
            guard let spec = specs[slot.workload], !spec.needs.isEmpty else { continue }
            let isHeld = waits[slot.workload] ?? (awaitedNeed(of: spec) != nil)
            waits[slot.workload] = isHeld
            if isHeld { held.insert(slot) }
        }
    }

    /// The workload's instances on all hosts, except those that were told to end.
    func instances(of spec: PlacedSpec) -> [PlacedInstance] {
        (0..<max(1, spec.count)).flatMap { number -> [PlacedInstance] in
            let slot = Slot(spec.workload, number)
            return holders(of: slot).compactMap { host in
                claim(of: slot, by: host).map { PlacedInstance(slot: slot, host: host, claim: $0) }
            }
        }
    }
}

package struct PlacedInstance: Hashable, Sendable {
    package let slot: Slot
    package let host: String
    package let claim: HostStatus.Assignment
}
