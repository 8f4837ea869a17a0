// Work is spread again once a host has joined or come back.
//
// A host that has two more of a workload's instances than another one hands one over, as a drained host does: it ends here once it is
// ready there. One instance of the whole domain moves at a time, and only after a minute in which no host came or went. So a
// link that fails again and again moves nothing. Single instances stay, as do all with volumes or state: a program that runs
// once may keep things on its host that mesh doesn't know of.

import Identity
import Primitives
import Workloads

extension HostPlacer {
    mutating func spread(at now: MonotonicTime) {
        if let (slot, since) = spreading {
            let isTaken = holders(of: slot).contains { $0 != hostStatus.host }
            let isCurrent = hostStatus.assignments[slot].map {
                $0.isServing && $0.version == specs[slot.workload]?.version
            }
            // No other host has taken it after all.
            let isInVain = !isTaken && now - since >= Limits.unstartedDuration
            guard isCurrent != true || isInVain else {
                if !isTaken { wake(at: since + Limits.unstartedDuration) }
                return
            }
            spreading = nil
            spreadsAt = now + (isInVain ? Limits.steadyDuration : Limits.spreadDuration)
        }
        guard !knowledge.living.isEmpty, hostStatus.assignments.count > 1 else { return }
        let due = max(spreadsAt ?? now, knowledge.changedAt + Limits.steadyDuration)
        guard due <= now else { return wake(at: due) }
        spreadsAt = now + Limits.spreadDuration
        wake(at: now + Limits.spreadDuration)
        let crowded = livingHosts.compactMap { host in surplus(of: host).map { (host.host, $0) } }
        let isQuiet = livingHosts.allSatisfy { host in
            host.reservations.isEmpty
                && !host.assignments.values.contains { $0.standing == .leaving || $0.standing == .ending }
        }
        // All hosts choose the same instance.
        guard isQuiet, let (host, slot) = crowded.min(by: { $0.0 < $1.0 }), host == hostStatus.host else {
            return
        }
        spreading = (slot, now)
    }

    /// An instance that could move to a host with at least two fewer instances of its workload.
    private func surplus(of host: HostStatus) -> Slot? {
        let groups = Dictionary(grouping: host.assignments.keys, by: \.workload).filter { $0.value.count > 1 }
        for (name, slots) in groups.sorted(by: { $0.key < $1.key }) {
            guard let spec = specs[name], spec.mayMove, let slot = slots.max() else { continue }
            let all = instances(of: spec)
            guard all.count == Int(spec.count),
                all.allSatisfy({
                    $0.claim.standing == .ready && $0.claim.isProved && $0.claim.version == spec.version
                        && !$0.claim.signs.contains(.once)
                })
            else { continue }
            guard let target = easedHost(for: slot, spec),
                all.count(where: { $0.host == target }) + 2 <= slots.count
            else { continue }
            return slot
        }
        return nil
    }
}

extension Limits {
    /// The living hosts have to be the same for so long, before work is spread over them.
    package static let steadyDuration = MonotonicTime.Duration.seconds(60)
    /// The interval between checks of the spread.
    static let spreadDuration = MonotonicTime.Duration.seconds(5)
}
