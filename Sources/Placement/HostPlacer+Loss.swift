// Where a silent host's instances would go, by the choice that the placer makes after its loss.

import Identity
import Workloads

extension HostPlacer {
    /// For a placer that views the domain without that host. Instances with a home, or on each host, go nowhere and are left out.
    ///
    /// - Returns: the next host of each slot; nil where none would take it.
    package func successors(of lost: HostStatus) -> [(slot: Slot, host: String?)] {
        var loads: HostLoads?
        return lost.assignments.filter { !$0.value.isOver }.keys.sorted().compactMap { slot in
            guard let spec = specs[slot.workload], slot.number < spec.count, spec.placement.home.isEmpty
            else {
                return nil
            }
            return (slot, holders(of: slot).first ?? choose(slot, spec, [], &loads))
        }
    }

    /// Whether a host could reserve what these workloads need, besides all that it has.
    package func hasRoom(on host: HostStatus, for names: [WorkloadName]) -> Bool {
        var loads = HostLoads(knowledge, hostStatus)
        for spec in names.compactMap({ specs[$0] }) {
            guard loads.hasRoom(on: host, for: spec) else { return false }
            loads.add(Slot(spec.workload), spec, on: host.host)
        }
        return true
    }
}
