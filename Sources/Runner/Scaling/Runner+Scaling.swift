// Measures the instances of autoscaled workloads. The placer decides their number.

import Placement
import Primitives
import SystemIO
import Workloads

struct Scaling {
    var watch = UsageWatch()
    /// When the instances are looked at next; nil where there are none.
    var next: MonotonicTime?
}

extension Runner {
    func scale(at now: MonotonicTime) {
        let entries = supervisor.kept.values.filter { $0.spec.placement.range != nil }
        guard !entries.isEmpty else {
            if scaling.next != nil { scaling = Scaling() }
            return
        }
        guard scaling.next.map({ $0 <= now }) ?? true else { return }
        scaling.next = now + Limits.usageDuration
        var seen: Set<Slot> = []
        for entry in entries {
            // A program's usage before it is ready says nothing about its load.
            guard case .running(let process, _) = entry.phase, entry.isReady, supervisor.begun[process] != nil
            else {
                continue
            }
            seen.insert(entry.slot)
            scaling.watch.note(entry.slot, process, ProcessUsage(below: process), at: now)
        }
        scaling.watch.keep(only: seen)
        own.placer.usages = scaling.watch.usages
        placing?.placer.usages = scaling.watch.usages.filter {
            supervisor.kept[$0.key]?.placement.scope == .domain
        }
    }

    /// The instance count and its reason, for display.
    func scale(of entry: ManagedWorkload) -> String {
        guard entry.number == 0 else { return "" }
        return (entry.isPlaced ? placing : own)?.placer.scale(of: entry.workload) ?? ""
    }
}
