// Rebalancing after a host joins or returns.
//
// If a host has at least two more instances of a workload than another host, it hands one instance over. As in a drain, the old
// instance stops once the new one is ready. Normally only one instance in the domain moves at a time. A move begins only after
// the set of hosts has been stable for a minute, so a flapping network connection causes no rebalancing. Instances with volumes
// or state never move. Neither does a workload's only instance, because it may have local data that mesh doesn't know about.

import Identity
import Primitives
import Workloads

extension HostPlacer {
    mutating func rebalanceInstances(at now: MonotonicTime) {
        if let (slot, since) = handover {
            let isTaken = assignedHosts(of: slot).contains { $0 != hostStatus.host }
            let isCurrent = hostStatus.assignments[slot].map {
                $0.isServing && $0.version == specs[slot.workload]?.version
            }
            // Cancel the move if no other host takes the instance in time.
            let hasTimedOut = !isTaken && now - since >= Limits.unstartedDuration
            guard isCurrent != true || hasTimedOut else {
                if !isTaken { scheduleNextDecision(at: since + Limits.unstartedDuration) }
                return
            }
            handover = nil
            nextRebalanceAt = now + (hasTimedOut ? Limits.steadyDuration : Limits.rebalanceInterval)
        }
        guard !knowledge.living.isEmpty, hostStatus.assignments.count > 1 else { return }
        let due = max(nextRebalanceAt ?? now, knowledge.changedAt + Limits.steadyDuration)
        guard due <= now else { return scheduleNextDecision(at: due) }
        nextRebalanceAt = now + Limits.rebalanceInterval
        scheduleNextDecision(at: now + Limits.rebalanceInterval)
        let crowded = livingHosts.compactMap { host in
            findInstanceToMove(offHost: host).map { (host.host, $0) }
        }
        let isQuiet = livingHosts.allSatisfy { host in
            host.reservations.isEmpty
                && !host.assignments.values.contains { $0.standing == .leaving || $0.standing == .ending }
        }
        // Hosts that know the same statuses pick the same host, so normally only one instance in the whole domain moves.
        guard isQuiet, let (host, slot) = crowded.min(by: { $0.0 < $1.0 }), host == hostStatus.host else {
            return
        }
        handover = (slot, now)
    }

    /// Returns an instance on `host` that could move to a host with at least two fewer instances of its workload.
    private func findInstanceToMove(offHost host: HostStatus) -> Slot? {
        let groups = Dictionary(grouping: host.assignments.keys, by: \.workload).filter { $0.value.count > 1 }
        for (name, slots) in groups.sorted(by: { $0.key < $1.key }) {
            guard let spec = specs[name], spec.mayMove, let slot = slots.max() else { continue }
            let all = instances(of: spec)
            guard all.count == Int(spec.count),
                all.allSatisfy({
                    $0.claim.standing == .ready && $0.claim.hasProvedStable
                        && $0.claim.version == spec.version
                        && !$0.claim.flags.contains(.once)
                })
            else { continue }
            guard let target = replacementHost(for: slot, spec),
                all.count(where: { $0.host == target }) + 2 <= slots.count
            else { continue }
            return slot
        }
        return nil
    }
}

extension Limits {
    /// How long the set of live hosts must be stable before rebalancing.
    package static let steadyDuration = MonotonicTime.Duration.seconds(60)
    /// The interval between rebalancing checks.
    static let rebalanceInterval = MonotonicTime.Duration.seconds(5)
}
