// Predicts where a host's instances would be placed if the host were lost.

import Identity
import Workloads

extension HostPlacer {
    /// Predicts where the instances of `lost` would run. The placer's view must exclude that host. Omits per-host instances and
    /// those bound to a home host, which don't move.
    ///
    /// - Returns: each slot's next host, or nil if no host would accept it.
    package func predictedReplacementHosts(of lost: HostStatus) -> [(slot: Slot, host: String?)] {
        var loads: HostLoads?
        return lost.assignments.filter { !$0.value.hasFinishedRun }.keys.sorted().compactMap { slot in
            guard let spec = specs[slot.workload], slot.number < spec.count, spec.placement.home.isEmpty
            else {
                return nil
            }
            return (slot, assignedHosts(of: slot).first ?? chooseHost(slot, spec, [], &loads))
        }
    }

    /// Whether a host has capacity for these workloads in addition to its current ones.
    package func hasRoom(on host: HostStatus, for names: [WorkloadName]) -> Bool {
        var loads = HostLoads(knowledge, hostStatus)
        for spec in names.compactMap({ specs[$0] }) {
            guard loads.hasRoom(on: host, for: spec) else { return false }
            loads.addInstance(Slot(spec.workload), spec, on: host.host)
        }
        return true
    }
}
