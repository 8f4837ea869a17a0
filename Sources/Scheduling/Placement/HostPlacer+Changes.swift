// Rolling updates: decides which instance is updated next.
//
// Instances are normally updated one at a time, each after all updated instances have proved stable by being healthy or running
// for a while. A crashing version therefore halts the rollout, and the remaining instances keep serving. An instance that is
// still starting or already failing doesn't wait for its turn.

import Identity
import Primitives
import Workloads

extension HostPlacer {
    func isSlotNextInRollingUpdate(_ slot: Slot, _ launch: LocalInstance?, _ spec: SchedulingSpec) -> Bool {
        // An instance that isn't running is updated immediately, because its previous version can no longer be started.
        guard let launch else { return true }
        // A dependency, such as a migration, must run its new version before its dependents do.
        guard blockingDependency(of: spec, newestVersionOnly: true) == nil else { return false }
        switch launch.standing {
        case .starting, .failing: return true
        case .ready, .completed, .ending: break
        }
        // mesh's own workloads are updated on all hosts at once, because the port relays among them must keep up with the
        // workloads that they forward to.
        if IdentityPattern.meshOwn.matches(slot.workload) { return true }
        return spec.isForEachHost
            ? isThisHostNextInRollingUpdate(slot, spec) : isInstanceNextInRollingUpdate(slot, spec)
    }

    private func isInstanceNextInRollingUpdate(_ slot: Slot, _ spec: SchedulingSpec) -> Bool {
        (0..<spec.count).allSatisfy { number in
            let other = Slot(slot.workload, number)
            guard other != slot else { return true }
            let holders = assignedHosts(of: other)
            let claims = holders.filter { host in
                host == hostStatus.host || knowledge.living.contains(host) || knowledge.absent.contains(host)
            }.compactMap { assignment(of: other, onHost: $0) }
            let changed = claims.filter { $0.version == spec.version }
            guard changed.allSatisfy(\.hasProvedStable) else { return false }
            if number > slot.number || !changed.isEmpty { return true }
            // Instances with lower numbers are updated first. If such an instance isn't assigned to a host yet, wait for it,
            // unless no host can accept it.
            return claims.isEmpty && (!holders.isEmpty || !isPlaceable(other, spec))
        }
    }

    /// Whether it is this host's turn to update a workload that runs on every host. All hosts compute the same sequence of turns.
    private func isThisHostNextInRollingUpdate(_ slot: Slot, _ spec: SchedulingSpec) -> Bool {
        let own = HostRanking.rendezvousHash(ofHost: hostStatus.host, for: slot)
        return assignedHosts(of: slot).allSatisfy { host in
            guard host != hostStatus.host, let claim = assignment(of: slot, onHost: host) else { return true }
            if claim.version == spec.version { return claim.hasProvedStable }
            return HostRanking.rendezvousHash(ofHost: host, for: slot) > own
        }
    }

    func isPlaceable(_ slot: Slot, _ spec: SchedulingSpec) -> Bool {
        let loads = HostLoads(knowledge, hostStatus)
        return livingHosts.contains { host in
            host.assignments[slot] == nil && mayRunSlot(slot, spec, host)
                && loads.hasRoom(on: host, for: spec)
        }
    }

    /// Returns whether an update would replace a working instance with a failed version. A version counts as failed if it has
    /// failed on some host and hasn't proved stable on any. The failure is remembered even after the reporting host is gone.
    mutating func isUpdateBlockedByFailedVersion(_ launch: LocalInstance?, _ spec: SchedulingSpec) -> Bool {
        let name = spec.workload
        let works = (0..<max(1, spec.count)).contains { number in
            let slot = Slot(name, number)
            return assignedHosts(of: slot).contains { host in
                assignment(of: slot, onHost: host).map { $0.version == spec.version && $0.hasProvedStable }
                    ?? false
            }
        }
        if works {
            failedVersions[name] = nil
        } else if livingHosts.contains(where: { host in
            guard let refusal = host.refusals[name] else { return false }
            return refusal.version == spec.version && refusal.kind != .obstacle
        }) {
            failedVersions[name] = spec.version
        }
        switch launch?.standing {
        case nil, .failing?: return false
        case .starting?, .ready?, .completed?, .ending?: return failedVersions[name] != nil
        }
    }
}
