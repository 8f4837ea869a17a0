// Host eligibility and capacity checks.

import Identity
import Primitives
import Workloads

extension HostPlacer {
    /// Returns whether a host's status allows it to run the workload. Capacity isn't checked here.
    func isEligible(_ host: HostStatus?, for spec: SchedulingSpec) -> Bool {
        guard let host, !facts.earlier.isLockedOutByEncryption(host: host.host, workload: spec.workload)
        else {
            return false
        }
        return exclusionReason(of: host, for: spec) == nil
            && host.refusals[spec.workload]?.version != spec.version
    }

    /// Returns why a host may not run the workload, or nil if it may.
    func exclusionReason(of host: HostStatus, for spec: SchedulingSpec)
        -> HostPlacementDiagnosis.ExclusionReason?
    {
        if host.duty != .open, !spec.ignoresDuty, !spec.isHomeHostWithVolumes(host) {
            return .duty(host.duty)
        }
        if !spec.placement.home.isEmpty, spec.placement.home != host.host {
            return .home(spec.placement.home)
        }
        if let condition = spec.placement.conditions.first(where: { !host.meetsPlacementConstraint($0) }) {
            return .condition(condition)
        }
        // Accept the host that is meant to store the workload's volumes, even if it has lost one. That host checks the volumes
        // before the start. The check then blocks the instance, reports how to recover, and releases the lease that prevents a
        // failover.
        guard !spec.isVolumeCheckingHomeHost(host) else { return nil }
        for volume in spec.volumes.sorted() where !host.volumes.contains(volume) {
            let there = allHosts.filter {
                $0.volumes.contains(volume) || !$0.details.volumeCopies(containingAnyOf: [volume]).isEmpty
            }
            if !there.isEmpty { return .volume(volume, on: there.map(\.host)) }
        }
        return nil
    }

    /// The resources that all assignments of this host reserve.
    package var reservedResources: PlacementSettings.ResourceRequest {
        var sum = PlacementSettings.ResourceRequest()
        for slot in hostStatus.assignments.keys {
            guard let reserve = specs[slot.workload]?.placement.reserve else { continue }
            sum.memory += reserve.memory
            sum.processors += reserve.processors
        }
        return sum
    }

    /// Whether the workload has a single instance, and this host has capacity for a second while the first
    /// stops.
    package func hasRoomForSecondInstance(_ name: WorkloadName) -> Bool {
        specs[name].map { $0.count == 1 && resourceShortage(for: $0) == nil } ?? false
    }

    /// Returns the live host that checks for updates of the workload's image. That host must have a key that may deploy the workload.
    ///
    /// - Parameter origin: the host on which `mesh apply` was run. That host is preferred, because it is the most likely to have
    ///   the registry credentials.
    package func hostResponsibleForImageUpdates(of name: WorkloadName, preferring origin: String?) -> String?
    {
        let able = livingHosts.filter { $0.details.ports != nil && $0.details.hasOperatorKey(for: name) }.map(
            \.host)
        return able.first { $0 == origin }
            ?? able.min {
                HostRanking.rendezvousHash(ofHost: $0, for: Slot(name))
                    < HostRanking.rendezvousHash(ofHost: $1, for: Slot(name))
            }
    }

    /// Describes the resource that is lacking for one more instance; nil if there is room.
    func resourceShortage(for spec: SchedulingSpec) -> String? {
        let used = reservedResources
        let need = spec.placement.reserve
        if need.memory > 0, used.memory + need.memory > hostStatus.capacity.memory {
            let free = hostStatus.capacity.memory - min(used.memory, hostStatus.capacity.memory)
            return "insufficient memory: \(free >> 20) MiB unreserved, \(need.memory >> 20) MiB required"
        }
        if need.processors > 0, used.processors + need.processors > hostStatus.capacity.processors {
            let free = hostStatus.capacity.processors - min(used.processors, hostStatus.capacity.processors)
            return "insufficient CPU: \(Double(free) / 1000) CPUs unreserved, "
                + "\(Double(need.processors) / 1000) required"
        }
        return nil
    }
}
