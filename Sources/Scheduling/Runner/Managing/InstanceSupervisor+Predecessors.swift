// A single instance that serves on while its successor starts beside it.
//
// The successor takes the slot. The predecessor moves to a number behind all that a placer gives out, so the placer sees the successor
// alone. It ends once the successor has proved itself, and takes the slot back where the former version returns.

import Identity
import Placement
import Primitives
import Workloads

extension InstanceSupervisor {
    func predecessor(of name: WorkloadName) -> Kept? {
        instances(of: name).first { $0.isPredecessor && $0.isWanted }
    }

    /// Moves an instance to another slot, without starting or ending anything.
    mutating func renumber(_ slot: Slot, to other: Slot) {
        guard var entry = kept.removeValue(forKey: slot) else { return }
        entry.slot = other
        kept[other] = entry
    }

    /// Ends the predecessors whose successors have proved themselves.
    mutating func endPredecessors(at now: MonotonicTime) -> [Order] {
        kept.values.filter { $0.isPredecessor && !$0.isForgotten }.flatMap { entry -> [Order] in
            let successor = launches(in: entry.placement.scope, at: now).all[Slot(entry.slot.workload)]
            let isProved = successor.map {
                $0.standing == .ready && !$0.isOnTrial || $0.standing == .completed
            }
            return isProved ?? true ? forget(entry.slot, at: now) : []
        }
    }
}

extension InstanceSupervisor.Kept {
    var isPredecessor: Bool { isExtra && !spec.schedule.isSet }
}
