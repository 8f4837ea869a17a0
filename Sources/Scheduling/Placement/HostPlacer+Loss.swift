// Predicts where a host's instances would be placed if the host were lost.

import Identity
import Workloads

extension HostPlacer {
    /// Predicts where the instances on the host `lost` would move. This placer must already count `lost` as dead. Omits instances
    /// that don't move, such as finished jobs, those that run once per host, and those tied to the host that stores their
    /// volumes.
    ///
    /// - Returns: each instance's workload and number, with its next host. The host is nil if none would accept the instance.
    package func predictPlacements(afterLosing lost: HostStatus) -> [(slot: Slot, host: String?)] {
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
    package func hasCapacity(on host: HostStatus, forWorkloads names: [WorkloadName]) -> Bool {
        var loads = HostLoads(knowledge, hostStatus)
        for spec in names.compactMap({ specs[$0] }) {
            guard loads.hasRoom(on: host, for: spec) else { return false }
            loads.addInstance(Slot(spec.workload), spec, on: host.host)
        }
        return true
    }
}
