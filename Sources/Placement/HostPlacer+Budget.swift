// Whether an instance that is ready may be taken away for a moment, by what its workload's `available` says.
//
// Several hosts may want to take something away at the same time. All of them know which instances are to go, and take them
// in one order; one that has just come to know of it waits for a second, until all others do, too.

import Identity
import Primitives
import Workloads

extension HostPlacer {
    struct Budget {
        /// How many instances may be missing at once, and how many are.
        let spared: UInt64
        let missing: UInt64
        let total: UInt64
    }

    /// The budget of the workload and of those that share it; nil if no instance has to stay.
    func budget(of spec: PlacedSpec) -> Budget? {
        guard let budget = spec.placement.budget else { return nil }
        let slots = slots(with: spec)
        let missing = slots.count { slot in !holders(of: slot).contains { isReady(slot, on: $0) } }
        return Budget(
            spared: budget.spared(of: UInt64(slots.count)), missing: UInt64(missing),
            total: UInt64(slots.count))
    }

    /// Whether this host may take its instance away now: to run it by a newer spec, or because another host is to have it.
    ///
    /// - Parameter isChange: the same instance restarts at once. One instance may always do that; otherwise no change would be
    ///   possible where none may be missing and no other host can start first.
    mutating func mayTakeAway(_ slot: Slot, _ spec: PlacedSpec, isChange: Bool, at now: MonotonicTime) -> Bool
    {
        guard let budget = budget(of: spec), isReady(slot, on: hostStatus.host) else {
            goingSince[slot] = nil
            return true
        }
        let since = goingSince[slot] ?? now
        goingSince[slot] = since
        guard now - since >= Limits.goingDuration || knowledge.hosts.isEmpty else {
            wake(at: since + Limits.goingDuration)
            return false
        }
        let before = slots(with: spec).count { $0 < slot && isGoing($0) }
        let spared = isChange ? max(1, budget.spared) : budget.spared
        return budget.missing + UInt64(before) < spared
    }

    /// All instances that are counted together with a workload's.
    private func slots(with spec: PlacedSpec) -> [Slot] {
        guard let budget = spec.placement.budget else { return [] }
        let members =
            budget.group.isEmpty
            ? [spec]
            : specs.values.filter {
                $0.placement.budget?.group == budget.group
                    && $0.workload.namespace == spec.workload.namespace
            }
        return members.flatMap { member in (0..<member.count).map { Slot(member.workload, $0) } }
    }

    private func isReady(_ slot: Slot, on host: String) -> Bool {
        guard host == hostStatus.host || knowledge.living.contains(host) else { return false }
        return [.ready, .leaving, .completed].contains(claim(of: slot, by: host)?.standing)
    }

    /// Whether a ready instance is to be taken away as soon as its host may.
    private func isGoing(_ slot: Slot) -> Bool {
        guard let spec = specs[slot.workload] else { return false }
        return holders(of: slot).contains { host in
            guard isReady(slot, on: host), let claim = claim(of: slot, by: host) else { return false }
            return claim.version != spec.version
                || !spec.placement.home.isEmpty && spec.placement.home != host
        }
    }

    /// Nil unless the instance is to go, and a budget holds for it.
    func budgetWait(of slot: Slot, on host: String) -> BudgetWait? {
        guard let spec = specs[slot.workload], let rule = spec.placement.budget,
            let budget = budget(of: spec),
            isReady(slot, on: host), isGoing(slot)
        else { return nil }
        return BudgetWait(
            slot: slot, rule: rule, total: budget.total, ready: budget.total - budget.missing,
            isPermanent: budget.spared == 0)
    }
}

/// An instance that is to go waits until enough others are ready.
package struct BudgetWait: Hashable, Sendable {
    package let slot: Slot
    package let rule: InstanceBudget
    package let total: UInt64
    package let ready: UInt64
    /// The rule lets none go, however many are ready.
    package let isPermanent: Bool
}

extension Limits {
    /// The minimum wait before an instance is taken away, so that all hosts hear of it.
    static let goingDuration = MonotonicTime.Duration.seconds(1)
}
