// Decides the instance count of autoscaled workloads.
//
// The first live host in the workload's ranking is the coordinator: it decides the count and publishes it in its host status. A
// new coordinator starts from the previous count. Until the new coordinator publishes a count, the count that the other hosts
// publish applies.

import Identity
import Primitives
import Workloads

extension HostPlacer {
    /// Updates the instance counts of autoscaled workloads. `isNewcomer` means that this host has just connected and makes no
    /// decisions yet.
    mutating func updateAutoscaledCounts(hasJustConnected isNewcomer: Bool, at now: MonotonicTime) {
        for name in scalers.keys where !knowledge.scaled.contains(name) { scalers[name] = nil }
        for name in hostStatus.counts.keys where !knowledge.scaled.contains(name) {
            hostStatus.counts[name] = nil
        }
        for name in knowledge.scaled.sorted() {
            if !isNewcomer, isPlacementCoordinator(for: name) {
                runAutoscaler(for: name, at: now)
            } else {
                scalers[name] = nil
                // Keep publishing the workload's instance count in this host's status until another live host publishes a count for it.
                if !isNewcomer, instanceCountFromHostStatuses(of: name, excludingSelf: true) != nil {
                    hostStatus.counts[name] = nil
                }
            }
            if let count = instanceCountFromHostStatuses(of: name) {
                knowledge.setAutoscaledInstanceCount(of: name, to: count)
            }
        }
    }

    private mutating func runAutoscaler(for name: WorkloadName, at now: MonotonicTime) {
        guard let spec = specs[name], let range = spec.placement.range else { return }
        // After a runner restart, for example, no host may be publishing the workload's instance count. In that case, derive the
        // initial count from the instances that are assigned to this host.
        let found =
            hostStatus.assignments.keys.filter { $0.workload == name }.map { UInt64($0.number) + 1 }.max()
            ?? 0
        var scaler =
            scalers[name]
            ?? WorkloadAutoscaler(
                instanceCountFromHostStatuses(of: name) ?? max(found, UInt64(spec.count)), at: now)
        if scaler.next <= now {
            let usages = (0..<UInt32(clamping: range.clamped(scaler.count))).map {
                resourceUsage(of: Slot(name, $0))
            }
            scaler.updateInstanceCountIfDue(
                usages: usages, range: range, reservation: spec.placement.reserve, at: now)
        }
        scalers[name] = scaler
        scheduleNextDecision(at: scaler.next)
        let count = range.clamped(scaler.count)
        hostStatus.counts[name] = HostStatus.DesiredInstanceCount(number: count, reason: scaler.reason)
    }

    /// Returns the resource usage of the instance `slot`, on whichever host it runs. Returns nil if no host reports usage for the
    /// instance while it is ready or is waiting to be replaced on another host.
    private func resourceUsage(of slot: Slot) -> WorkloadAutoscaler.Usage? {
        for host in assignedHosts(of: slot) {
            guard let standing = assignment(of: slot, onHost: host)?.standing,
                standing == .ready || standing == .leaving
            else { continue }
            let known = host == hostStatus.host ? usages : knowledge.hosts[host]?.usages ?? [:]
            if let usage = known[slot] { return usage }
        }
        return nil
    }

    /// Returns the workload's instance count as published in the live hosts' statuses. If several hosts publish a count, the host
    /// that comes first in the workload's `HostRanking` wins.
    private func instanceCountFromHostStatuses(of name: WorkloadName, excludingSelf: Bool = false) -> UInt64?
    {
        let others = knowledge.living.compactMap { knowledge.hosts[$0]?.hostStatus }
        let stated = (others + (excludingSelf ? [] : [hostStatus])).filter { $0.counts[name] != nil }
        return stated.min {
            HostRanking.rendezvousHash(ofHost: $0.host, for: Slot(name))
                < HostRanking.rendezvousHash(ofHost: $1.host, for: Slot(name))
        }?.counts[name]?.number
    }
}

extension HostPlacer {
    /// Returns a description of a workload's instance count and the reason for it, or nil unless the workload is autoscaled.
    package func scalingDescription(of name: WorkloadName) -> String? {
        guard let spec = specs[name], spec.isAutoscaled, let range = spec.placement.range else { return nil }
        let reason =
            livingHosts
            .compactMap { $0.counts[name] }.first { $0.number == UInt64(spec.count) }?.reason
        return range.describeInstanceCount(UInt64(spec.count), reason: reason ?? "no usage data yet")
    }
}

extension AutoscalingRange {
    /// Formats an instance count for display, such as `3 instances (min 2, max 10): …`.
    package func describeInstanceCount(_ count: UInt64, reason: String) -> String {
        "\(count) instance\(count == 1 ? "" : "s") (min \(least), max \(most)): \(reason)"
    }
}
