// The load of each live host, as far as this host knows. The load comes from the instances that a host runs or has been asked to take.

import Identity
import Primitives
import Workloads

struct HostLoads {
    private struct Load {
        var reserved = PlacementSettings.ResourceRequest()
        /// The estimated load, in which an instance that reserves nothing still counts for a small amount.
        var assumed = PlacementSettings.ResourceRequest()

        mutating func add(_ reserve: PlacementSettings.ResourceRequest) {
            reserved.memory += reserve.memory
            reserved.processors += reserve.processors
            assumed.memory += max(reserve.memory, Limits.assumedMemory)
            assumed.processors += max(reserve.processors, Limits.assumedProcessors)
        }
    }

    private var loads: [String: Load] = [:]
    /// The workload that was last passed to `countInstancesPerHost`, and its number of instances on each host.
    private var siblings: (workload: WorkloadName, counts: [String: Int])?

    init(_ knowledge: HostAndSpecIndex, _ own: HostStatus) {
        for host in [own] + knowledge.living.compactMap({ knowledge.hosts[$0]?.hostStatus }) {
            for slot in host.assignments.keys {
                addResourceRequest(knowledge.specs[slot.workload], on: host.host)
            }
            for (slot, ask) in host.reservations {
                let asked = ask.host
                let hostStatus = asked == own.host ? own : knowledge.hosts[asked]?.hostStatus
                if hostStatus?.assignments[slot] == nil {
                    addResourceRequest(knowledge.specs[slot.workload], on: asked)
                }
            }
        }
    }

    private mutating func addResourceRequest(_ spec: SchedulingSpec?, on host: String) {
        loads[host, default: Load()].add(spec?.placement.reserve ?? PlacementSettings.ResourceRequest())
    }

    /// Counts, for each host, the instances of the workload that the host runs or has been asked to take.
    mutating func countInstancesPerHost(
        of spec: SchedulingSpec, knowledge: HostAndSpecIndex, ownStatus own: HostStatus
    ) {
        guard siblings?.workload != spec.workload else { return }
        var counts: [String: Int] = [:]
        for number in 0..<spec.count {
            let slot = Slot(spec.workload, number)
            var hosts = Set((knowledge.claimants[slot] ?? []).filter(knowledge.living.contains))
            if own.assignments[slot] != nil { hosts.insert(own.host) }
            if let asked = own.reservations[slot]?.host { hosts.insert(asked) }
            for asker in knowledge.askers[slot] ?? [] where knowledge.living.contains(asker) {
                if let asked = knowledge.hosts[asker]?.hostStatus.reservations[slot]?.host {
                    hosts.insert(asked)
                }
            }
            for host in hosts { counts[host, default: 0] += 1 }
        }
        siblings = (spec.workload, counts)
    }

    mutating func addInstance(_ slot: Slot, _ spec: SchedulingSpec, on host: String) {
        addResourceRequest(spec, on: host)
        siblings?.counts[host, default: 0] += 1
    }

    func hasRoom(on host: HostStatus, for spec: SchedulingSpec) -> Bool {
        let used = loads[host.host]?.reserved ?? PlacementSettings.ResourceRequest()
        let need = spec.placement.reserve
        return (need.memory == 0 || used.memory + need.memory <= host.capacity.memory)
            && (need.processors == 0 || used.processors + need.processors <= host.capacity.processors)
    }

    /// Returns a host's sort key for placement, lowest first: its number of instances of the workload, then how full it would be.
    func placementSortKey(of host: HostStatus, for spec: SchedulingSpec) -> (Int, UInt64) {
        var load = loads[host.host] ?? Load()
        load.add(spec.placement.reserve)
        // Use parts per million, because with less precision all small loads on a large host would be equal.
        let fullness = max(
            load.assumed.memory / max(1, host.capacity.memory / 1_000_000),
            load.assumed.processors * 1_000_000 / max(1, host.capacity.processors))
        return (siblings?.counts[host.host] ?? 0, fullness)
    }
}

extension Limits {
    static let assumedMemory: UInt64 = 32 << 20
    static let assumedProcessors: UInt64 = 20
}
