// Decides a workload's instance count from its instances' resource usage. Performs no I/O.
//
// Theory of operation
//
//   Every 15 s the instance count is multiplied by the ratio of average usage to target usage. Within a tenth of the target
//   nothing changes. Scaling down uses the highest result of the last minutes, so that a short lull stops no instance. Scaling
//   up is immediate by default, and uses the lowest recent result if a delay is configured. This is Kubernetes' rule.
//
//   An instance that has just started has no measurement yet. It counts as idle when scaling up, and as busy when scaling down,
//   so a missing measurement never makes a change larger.

import Primitives
import Workloads

package struct WorkloadAutoscaler: Sendable {
    /// The resource usage of one instance.
    package struct Usage: Hashable, Sendable {
        /// The CPU usage, in thousandths of a processor.
        package var processors: UInt64
        /// The memory usage, in bytes.
        package var memory: UInt64

        package init(processors: UInt64, memory: UInt64) {
            self.processors = processors
            self.memory = memory
        }
    }

    package private(set) var count: UInt64
    /// The reason for the count, shown to users.
    package private(set) var reason = "no usage data yet"
    /// The time of the next scaling decision.
    package private(set) var next: MonotonicTime
    private var found: [(time: MonotonicTime, count: UInt64)]

    /// Creates a scaler for a workload that currently has `count` instances.
    package init(_ count: UInt64, at now: MonotonicTime) {
        self.count = count
        next = now + Limits.scalingDuration
        found = [(now, count)]
    }

    /// Updates the instance count, if a decision is due. `usages` has an element for each desired instance, which is nil if it
    /// has no measurement.
    package mutating func updateInstanceCountIfDue(
        usages: [Usage?], range: AutoscalingRange, reservation reserve: PlacementSettings.ResourceRequest,
        at now: MonotonicTime
    ) {
        guard next <= now else { return }
        next = now + Limits.scalingDuration
        let measures: [ResourceScalingProposal] = [
            ResourceScalingProposal(
                "CPU", range.processor, reserve.processors, usages.map { $0?.processors }),
            ResourceScalingProposal("memory", range.memory, reserve.memory, usages.map { $0?.memory }),
        ].compactMap { $0 }
        // Scale by the resource that needs the most instances.
        guard let most = measures.max(by: { $0.wanted < $1.wanted }) else {
            // No instance can be measured, so keep the count.
            count = range.clamped(count)
            return
        }
        reason = most.reason
        moveCountToward(range.clamped(most.wanted), range: range, at: now)
    }

    private mutating func moveCountToward(
        _ wanted: UInt64, range: AutoscalingRange, at now: MonotonicTime
    ) {
        found.append((now, wanted))
        let longest = max(range.upAfter ?? .seconds(0), range.downAfter ?? .seconds(0))
        found.removeAll { now - $0.time > longest && $0.time != now }
        func recentDesiredCounts(_ duration: MonotonicTime.Duration) -> [UInt64] {
            found.filter { now - $0.time <= duration }.map(\.count)
        }
        let before = range.clamped(count)
        count = before
        if wanted > before, let duration = range.upAfter {
            // Limit one step to doubling the count or adding four, whichever is more. Overloaded instances don't show how high
            // the demand is.
            count = min(
                max(before, recentDesiredCounts(duration).min() ?? before), max(before * 2, before + 4))
        } else if wanted < before, let duration = range.downAfter {
            count = min(before, recentDesiredCounts(duration).max() ?? before)
        }
        if count != wanted { reason += "; \(wanted) would be enough" }
    }
}

/// All instances' usage of one resource, compared with the target.
private struct ResourceScalingProposal {
    let wanted: UInt64
    let reason: String

    /// Computes the instance count that this resource needs. Returns nil if it has no target, or no instance has a measurement.
    init?(_ name: String, _ aim: AutoscalingRange.UsageTarget?, _ reserve: UInt64, _ usages: [UInt64?]) {
        let aimed: UInt64
        switch aim {
        case nil: return nil
        case .share(let share)?: aimed = max(1, reserve * share / 100)
        case .each(let number)?: aimed = max(1, number)
        }
        let known = usages.compactMap { $0 }
        guard !known.isEmpty else { return nil }
        let used = known.reduce(0, +)
        let count = UInt64(usages.count)
        let unknown = UInt64(usages.count - known.count)
        func ratioOfUsageToTarget(_ used: UInt64, _ count: UInt64) -> Double {
            Double(used) / Double(aimed * count)
        }
        let first = ratioOfUsageToTarget(used, UInt64(known.count))
        // When scaling down, assume that each unmeasured instance uses its requested resources or the target usage, whichever is
        // larger.
        let rest = first < 1 ? max(aimed, reserve) * unknown : 0
        let second = ratioOfUsageToTarget(used + rest, count)
        let isSure = (first > 1) == (second > 1) && abs(second - 1) > WorkloadAutoscaler.tolerance
        wanted = isSure ? (used + rest + aimed - 1) / aimed : count
        let average = used / UInt64(known.count)
        reason =
            reserve > 0
            ? "using \(average * 100 / reserve)% of reserved \(name), target \(aimed * 100 / reserve)%"
            : "using \(ResourceScalingProposal.formatAmount(average, resource: name)) of \(name) each, target \(ResourceScalingProposal.formatAmount(aimed, resource: name))"
    }

    private static func formatAmount(_ amount: UInt64, resource name: String) -> String {
        name == "memory" ? "\(amount >> 20) MiB" : "\(Double(amount) / 1_000) s/s"
    }
}

extension WorkloadAutoscaler {
    /// The relative deviation from the target that is ignored: a tenth, plus a margin for rounding in `Double`.
    fileprivate static let tolerance = 0.1 + 1e-9
}

extension Limits {
    package static let scalingDuration = MonotonicTime.Duration.seconds(15)
}
