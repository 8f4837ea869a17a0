// Measures the resource usage of autoscaled workloads' instances. `HostPlacer` decides how many instances run.

import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class UsageSampler {
    private var watch = ResourceUsageAverager()
    /// When to sample next, or nil if no instance is autoscaled.
    private(set) var next: MonotonicTime?

    func sampleUsageIfDue(
        _ supervisor: InstanceSupervisor, _ own: PlacementContext, _ placing: PlacementContext?,
        at now: MonotonicTime
    ) {
        let entries = supervisor.kept.values.filter { $0.spec.placement.range != nil }
        guard !entries.isEmpty else {
            if next != nil { (watch, next) = (ResourceUsageAverager(), nil) }
            return
        }
        guard next.map({ $0 <= now }) ?? true else { return }
        next = now + Limits.usageDuration
        var seen: Set<Slot> = []
        for entry in entries {
            // Skip instances that aren't ready, because their usage says nothing about their load.
            guard case .running(let process, _) = entry.phase, entry.isReady, supervisor.begun[process] != nil
            else {
                continue
            }
            seen.insert(entry.slot)
            watch.addSample(
                for: entry.slot, launcherPID: process, usage: ProcessUsage(below: process), at: now)
        }
        watch.retainSamples(only: seen)
        own.placer.usages = watch.usages
        placing?.placer.usages = watch.usages.filter {
            supervisor.kept[$0.key]?.placement.scope == .domain
        }
    }
}
