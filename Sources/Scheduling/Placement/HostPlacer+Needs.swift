// Dependencies (`needs`): workloads that must be started, healthy or completed before a dependent workload starts.
//
// A workload's first start waits for its dependencies. Restarts and updates wait too, unless no live host runs the dependency
// or can accept it. That exception also covers the first start of a workload that runs on every host. The replacement of a lost
// instance doesn't wait. A running program is never stopped because of a dependency.

import Identity
import Primitives
import Workloads

extension HostPlacer {
    /// Returns whether a dependency's condition is met. Instances of older versions are ignored if `byNewest` is true, or if the
    /// condition is `completed`.
    package func isDependencyMet(_ need: StartDependency, newestVersionOnly byNewest: Bool = false) -> Bool {
        guard let needed = specs[need.workload], !needed.isRemoved else {
            return facts.metNeeds.contains(need)
        }
        return instances(of: needed).contains { instance in
            let claim = instance.claim
            guard claim.flags.satisfiesDependency(need.condition) else { return false }
            if byNewest || need.condition == .completed, claim.version != needed.version { return false }
            // If a host sends no heartbeats, its list of instances may have been loaded from disk, and may be stale. So count an
            // instance on such a host only if the instance has completed.
            return claim.standing == .completed || !knowledge.absent.contains(instance.host)
        }
    }

    /// Returns whether a dependency is met for a workload's first start. If the dependency is being updated, the instances of its
    /// older version are about to stop. So those instances count only if the update has failed.
    func isDependencyMetForFirstStart(_ need: StartDependency) -> Bool {
        guard !isDependencyMet(need, newestVersionOnly: true) else { return true }
        guard isDependencyMet(need), let needed = specs[need.workload] else { return false }
        return isRolloutBlockedByHostRefusals(of: need.workload, areAllSlotsAssigned: true)
            || instances(of: needed).contains {
                $0.claim.version == needed.version && !$0.claim.flags.isDisjoint(with: [.ended, .unhealthy])
            }
    }

    /// Returns the first dependency that blocks a restart or an update.
    func blockingDependency(of spec: SchedulingSpec, newestVersionOnly byNewest: Bool = false)
        -> StartDependency?
    {
        spec.needs.first {
            !isDependencyMet($0, newestVersionOnly: byNewest) && !isWorkloadUnplaceable($0.workload)
        }
    }

    /// Whether the workload should run, but no live host runs it or can accept it.
    func isWorkloadUnplaceable(_ name: WorkloadName) -> Bool {
        guard let spec = specs[name], spec.count > 0, instances(of: spec).isEmpty else { return false }
        return !isPlaceable(Slot(name), spec)
    }

    mutating func recomputeDependencyBlockedSlots() {
        replacements = replacements.filter { hostStatus.assignments[$0]?.flags.isEmpty == true }
        var waits: [WorkloadName: Bool] = [:]
        held = []
        for slot in hostStatus.assignments.keys where !replacements.contains(slot) {
            guard let spec = specs[slot.workload], !spec.needs.isEmpty else { continue }
            let isHeld = waits[slot.workload] ?? (blockingDependency(of: spec) != nil)
            waits[slot.workload] = isHeld
            if isHeld { held.insert(slot) }
        }
    }

    /// Returns the workload's instances on all hosts, except those that are stopping.
    func instances(of spec: SchedulingSpec) -> [PlacedInstance] {
        (0..<max(1, spec.count)).flatMap { number -> [PlacedInstance] in
            let slot = Slot(spec.workload, number)
            return assignedHosts(of: slot).compactMap { host in
                assignment(of: slot, onHost: host).map { PlacedInstance(slot: slot, host: host, claim: $0) }
            }
        }
    }
}

package struct PlacedInstance: Hashable, Sendable {
    package let slot: Slot
    package let host: String
    package let claim: HostStatus.InstanceAssignment
}
