// Disruption budgets: whether a workload's `available` setting allows a ready instance to stop temporarily.
//
// Several hosts may want to stop instances at once. All hosts know the pending stops (disruptions), and process them in the same
// sequence. After learning of a pending stop, a host waits a second, so that the other hosts learn of that stop too.

import Identity
import Primitives
import Workloads

extension HostPlacer {
    struct DisruptionBudgetStatus {
        /// The number of instances that may be unavailable at the same time, and the number that currently are.
        let spared: UInt64
        let missing: UInt64
        let total: UInt64
    }

    /// Returns how many instances may be unavailable and how many are, counting all instances that share the workload's
    /// disruption budget. Returns nil if the workload has no budget.
    func disruptionBudgetStatus(of spec: SchedulingSpec) -> DisruptionBudgetStatus? {
        guard let budget = spec.placement.budget else { return nil }
        let slots = slotsSharingDisruptionBudget(with: spec)
        let missing = slots.count { slot in
            !assignedHosts(of: slot).contains { isInstanceReady(slot, onHost: $0) }
        }
        return DisruptionBudgetStatus(
            spared: budget.maximumUnavailable(of: UInt64(slots.count)), missing: UInt64(missing),
            total: UInt64(slots.count))
    }

    /// Returns whether this host may stop its instance now for an update or a move, given how many instances must stay available.
    ///
    /// - Parameter isChange: whether the instance restarts on the same host for an update. At least one instance may then be
    ///   unavailable, because a limit of zero would block updates if no other host can start a replacement.
    mutating func budgetAllowsStopping(
        _ slot: Slot, _ spec: SchedulingSpec, isUpdate isChange: Bool, at now: MonotonicTime
    ) -> Bool {
        guard let budget = disruptionBudgetStatus(of: spec), isInstanceReady(slot, onHost: hostStatus.host)
        else {
            disruptionPendingSince[slot] = nil
            return true
        }
        let since = disruptionPendingSince[slot] ?? now
        disruptionPendingSince[slot] = since
        guard now - since >= Limits.disruptionDelay || knowledge.hosts.isEmpty else {
            scheduleNextDecision(at: since + Limits.disruptionDelay)
            return false
        }
        let before = slotsSharingDisruptionBudget(with: spec).count {
            $0 < slot && isInstanceAwaitingUpdateOrMove($0)
        }
        let spared = isChange ? max(1, budget.spared) : budget.spared
        return budget.missing + UInt64(before) < spared
    }

    /// Returns all instances that count towards the same limit on unavailable instances (disruption budget) as `spec`.
    private func slotsSharingDisruptionBudget(with spec: SchedulingSpec) -> [Slot] {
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

    private func isInstanceReady(_ slot: Slot, onHost host: String) -> Bool {
        guard host == hostStatus.host || knowledge.living.contains(host) else { return false }
        return [.ready, .leaving, .completed].contains(assignment(of: slot, onHost: host)?.standing)
    }

    /// Whether this instance is ready, and will be stopped for an update or a move as soon as enough other instances are available.
    private func isInstanceAwaitingUpdateOrMove(_ slot: Slot) -> Bool {
        guard let spec = specs[slot.workload] else { return false }
        return assignedHosts(of: slot).contains { host in
            guard isInstanceReady(slot, onHost: host), let claim = assignment(of: slot, onHost: host) else {
                return false
            }
            return claim.version != spec.version
                || !spec.placement.home.isEmpty && spec.placement.home != host
        }
    }

    /// Describes the disruption budget that applies to the instance's pending update or move. Returns nil if the workload has no
    /// budget, the instance isn't ready, or no update or move is pending.
    func budgetBlockedDisruption(of slot: Slot, onHost host: String) -> BudgetBlockedDisruption? {
        guard let spec = specs[slot.workload], let rule = spec.placement.budget,
            let budget = disruptionBudgetStatus(of: spec),
            isInstanceReady(slot, onHost: host), isInstanceAwaitingUpdateOrMove(slot)
        else { return nil }
        return BudgetBlockedDisruption(
            slot: slot, rule: rule, total: budget.total, ready: budget.total - budget.missing,
            isPermanent: budget.spared == 0)
    }
}

/// An update or a move of an instance that is waiting until enough other instances are ready.
package struct BudgetBlockedDisruption: Hashable, Sendable {
    package let slot: Slot
    package let rule: AvailabilityBudget
    package let total: UInt64
    package let ready: UInt64
    /// Whether the workload's `available` setting forbids stopping an instance even if all instances are ready.
    package let isPermanent: Bool
}

extension Limits {
    /// How long a ready instance with a disruption budget normally waits before it is stopped for an update or a move, so that
    /// all hosts learn of the planned stop.
    static let disruptionDelay = MonotonicTime.Duration.seconds(1)
}
