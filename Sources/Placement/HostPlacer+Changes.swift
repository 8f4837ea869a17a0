// Decides which instance changes next to another version.
//
// Instances change one after the other, each once the new version has shown that it works wherever it runs by then: it is
// healthy, or has run for a while. So a version that doesn't stay up stops the change, and the others serve on. An instance that
// is failing itself has nothing to lose, and doesn't wait.

import Identity
import Primitives
import Workloads

extension HostPlacer {
    func isTurn(of slot: Slot, _ launch: Launch?, _ spec: PlacedSpec) -> Bool {
        // The former version can't be started any more.
        guard let launch else { return true }
        // A migration runs by its new version before the programs that need it do.
        guard awaitedNeed(of: spec, byNewest: true) == nil else { return false }
        switch launch.standing {
        case .starting, .failing: return true
        case .ready, .completed, .ending: break
        }
        // Port relays don't wait, since they have to follow their targets.
        if IdentityPattern.meshOwn.matches(slot.workload) { return true }
        return spec.isForEachHost ? isTurnOfHost(slot, spec) : isTurnOfInstance(slot, spec)
    }

    private func isTurnOfInstance(_ slot: Slot, _ spec: PlacedSpec) -> Bool {
        (0..<spec.count).allSatisfy { number in
            let other = Slot(slot.workload, number)
            guard other != slot else { return true }
            let holders = holders(of: other)
            let claims = holders.filter { host in
                host == hostStatus.host || knowledge.living.contains(host) || knowledge.absent.contains(host)
            }.compactMap { claim(of: other, by: $0) }
            let changed = claims.filter { $0.version == spec.version }
            guard changed.allSatisfy(\.isProved) else { return false }
            if number > slot.number || !changed.isEmpty { return true }
            // Wait for an earlier slot that no host has, unless no host can take it.
            return claims.isEmpty && (!holders.isEmpty || !isPlaceable(other, spec))
        }
    }

    /// For a workload on each host, hosts take turns in an order that all of them know.
    private func isTurnOfHost(_ slot: Slot, _ spec: PlacedSpec) -> Bool {
        let own = HostRanking.rank(hostStatus.host, for: slot)
        return holders(of: slot).allSatisfy { host in
            guard host != hostStatus.host, let claim = claim(of: slot, by: host) else { return true }
            if claim.version == spec.version { return claim.isProved }
            return HostRanking.rank(host, for: slot) > own
        }
    }

    func isPlaceable(_ slot: Slot, _ spec: PlacedSpec) -> Bool {
        let loads = HostLoads(knowledge, hostStatus)
        return livingHosts.contains { host in
            host.assignments[slot] == nil && mayTake(slot, spec, host) && loads.hasRoom(on: host, for: spec)
        }
    }

    /// Whether a working instance would be given up for a version that has failed wherever it was tried. This host remembers such
    /// a failure even after the host that tried it is gone.
    mutating func isInVain(_ launch: Launch?, _ spec: PlacedSpec) -> Bool {
        let name = spec.workload
        let works = (0..<max(1, spec.count)).contains { number in
            let slot = Slot(name, number)
            return holders(of: slot).contains { host in
                claim(of: slot, by: host).map { $0.version == spec.version && $0.isProved } ?? false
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
