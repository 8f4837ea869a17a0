import Identity
import Placement
import Workloads

extension PlacementOrder.Subject {
    /// Keeps the lease of the last order, or begins one. Voters never grant one epoch to two homes.
    func continuingLease(of last: WorkloadSpec?) -> Self {
        guard case .run(var spec, let isStopped, let turn) = self, !spec.placement.home.isEmpty else {
            return self
        }
        var data = spec.placement.data
        data.leaseOrigin = last?.placement.data.leaseOrigin ?? data.leaseOrigin
        if data.takesOver, data.leaseOrigin == nil, !spec.volumes.isEmpty {
            data.leaseOrigin = LeaseOrigin(
                host: spec.placement.home, time: VolumeRecords.clock)
        }
        if data.leaseOrigin != nil, let last, last.placement.home != spec.placement.home {
            data.epoch = max(data.epoch, last.placement.data.epoch + 1)
        }
        spec.placement.data = data
        return .run(spec, isStopped: isStopped, turn: turn)
    }
}

extension PlacedList {
    /// Nil for a workload without `takeover`.
    package func lease(of name: WorkloadName, _ hosts: [DomainHosts.Host]) -> LeaseView? {
        guard let work = works.first(where: { $0.workload == name }), let origin = work.placement.data.lease
        else {
            return nil
        }
        var living: [String: LeaseStatus] = [:]
        for host in hosts where host.isAlive {
            living[host.hostStatus.host] = host.hostStatus.details.leases[name]
        }
        return LeaseView(
            origin, term: LeaseTerm(epoch: work.placement.data.epoch, holder: work.home), living: living,
            off: Set(formerStatuses.map(\.host)))
    }
}

extension [DomainHosts.Host] {
    /// Whether fewer than half of them answer.
    package var isMinorityAlive: Bool { count(where: \.isAlive) * 2 < count }
}
