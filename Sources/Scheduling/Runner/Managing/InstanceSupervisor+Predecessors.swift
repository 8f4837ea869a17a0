// Keeps the old version of a single-instance workload (the predecessor) serving while the new version starts.
//
// The new version takes over the instance number. The old version moves to a higher number than any that the scheduler assigns,
// so the scheduler sees only the new version. The old version is stopped once the new one has run long enough to prove that it
// works. On a rollback, the old version gets its number back.

import Identity
import Placement
import Primitives
import Workloads

extension InstanceSupervisor {
    func predecessorInstance(of name: WorkloadName) -> SupervisedInstance? {
        instances(of: name).first { $0.isPredecessor && $0.isWanted }
    }

    /// Gives an instance another instance number, without starting or stopping anything.
    mutating func reassignInstanceSlot(from slot: Slot, to other: Slot) {
        guard var entry = kept.removeValue(forKey: slot) else { return }
        entry.slot = other
        kept[other] = entry
    }

    /// Stops each old instance that was kept running during an update, once its replacement has proved stable, has run to
    /// completion, or no longer exists.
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
