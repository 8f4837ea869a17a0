// Handles a predecessor: the old version of a single-instance workload, which keeps serving while its successor starts.
//
// The successor takes over the slot (the instance number). The predecessor moves to a higher number than any that a placer
// assigns, so the placer sees only the successor. The predecessor is stopped once the successor has passed its trial period, and
// gets the slot back on a rollback.

import Identity
import Placement
import Primitives
import Workloads

extension InstanceSupervisor {
    func predecessorInstance(of name: WorkloadName) -> SupervisedInstance? {
        instances(of: name).first { $0.isPredecessor && $0.isWanted }
    }

    /// Moves an instance to another slot, without starting or stopping anything.
    mutating func reassignInstanceSlot(from slot: Slot, to other: Slot) {
        guard var entry = kept.removeValue(forKey: slot) else { return }
        entry.slot = other
        kept[other] = entry
    }

    /// Stops each old instance whose replacement has passed its trial period, has run to completion, or no longer exists.
    mutating func stopSupersededPredecessors(at now: MonotonicTime) -> [Action] {
        kept.values.filter { $0.isPredecessor && !$0.isForgotten }.flatMap { entry -> [Action] in
            let successor = makeInstanceStateReport(in: entry.placement.scope, at: now).all[
                Slot(entry.slot.workload)]
            let isProved = successor.map {
                $0.standing == .ready && !$0.isOnTrial || $0.standing == .completed
            }
            return isProved ?? true ? stopAndRemoveInstance(entry.slot, at: now) : []
        }
    }
}

extension InstanceSupervisor.SupervisedInstance {
    var isPredecessor: Bool { isExtraInstance && !spec.schedule.isSet }
}
