// A host that is shut down in the ordinary way hands its work over first, as after `mesh hosts drain`. It takes work again once it is
// back. Workloads that only this host can run end with it.

import Placement
import Primitives
import Workloads

extension Runner {
    func beginHandOver(at now: MonotonicTime) {
        handsOverUntil = now + Limits.handOverDuration
        placing?.isShuttingDown = true
    }

    /// Whether no other host will take anything more. The heartbeat has this asked each second.
    func isHandedOver(at now: MonotonicTime) -> Bool {
        guard let placing, placing.isHeard(at: now), let until = handsOverUntil, now < until else {
            return true
        }
        let placer = placing.placer
        return !placer.hostStatus.assignments.contains { slot, claim in
            !claim.isOver && placing.works[slot.workload]?.home.isEmpty == true
                && placer.answers(to: slot.workload).contains { $0.host != placing.host && $0.isWilling }
        }
    }
}

extension Limits {
    /// With the time that programs have to end, this is within the stop timeout of the runner's unit.
    static let handOverDuration = MonotonicTime.Duration.seconds(45)
}
