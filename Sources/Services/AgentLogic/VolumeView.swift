// A host's knowledge of its domain's orders and statuses, and the decisions about homes that follow from it.

import Identity
import Orders
import Placement
import Workloads

/// Another host's status, or this one's.
package struct ViewedHost: Sendable {
    package let hostStatus: HostStatus
    package let isAlive: Bool
    /// See `PlacedHost.silence`.
    package let silence: UInt64?
    /// The workloads that the host was invited to run; empty if that isn't known.
    package let names: [IdentityPattern]

    package init(hostStatus: HostStatus, isAlive: Bool, silence: UInt64? = nil, names: [IdentityPattern] = [])
    {
        self.silence = silence
        self.hostStatus = hostStatus
        self.isAlive = isAlive
        self.names = names
    }

    /// True unless the host is known not to be invited for the workload.
    package func mayRun(_ name: WorkloadName) -> Bool { names.isEmpty || names.contains { $0.matches(name) } }
}

package struct VolumeView {
    package let list: PlacedList
    /// All hosts but those that were given up.
    package let hosts: [ViewedHost]
    /// When each host was last seen, and the present time, in seconds since 1970.
    private let seen: [String: Int]
    let now: Int
    private let former: [HostStatus]

    package init(_ list: PlacedList, hosts: [ViewedHost], seen: [String: Int], now: Int) {
        self.list = list
        self.hosts = hosts
        // A node counts a host as present until their connection times out, long after the last heartbeat.
        let heard: [(String, Int)] = hosts.compactMap { host in
            host.silence.map { (host.hostStatus.host, now - Int(clamping: $0)) }
        }
        self.seen = seen.merging(heard.filter { seen[$0.0] != nil }, uniquingKeysWith: min)
        self.now = now
        former = list.formerStatuses
    }

    /// The view of the other hosts once they have missed this one for a lease's time. No home has its lease renewed yet.
    func without(_ lost: String) -> VolumeView {
        var list: PlacedList = self.list
        let terms: [(WorkloadName, LeaseTerm)] = list.works.filter { $0.placement.data.lease != nil }.map {
            ($0.workload, LeaseTerm(epoch: $0.placement.data.epoch, holder: $0.home))
        }
        let others: [ViewedHost] = hosts.map { host in
            var status: HostStatus = host.hostStatus
            for (name, term) in terms {
                status.details.leases[name]?.isHeld = false
                if term.holder == lost { status.details.leases[name]?.lapsed = term }
            }
            return ViewedHost(
                hostStatus: status, isAlive: host.isAlive && status.host != lost, silence: host.silence,
                names: host.names)
        }
        if list.host == lost { list.host = others.first(where: \.isAlive)?.hostStatus.host ?? "" }
        return VolumeView(list, hosts: others, seen: seen.merging([lost: now]) { $1 }, now: now)
    }

    package func status(of host: String) -> HostStatus? {
        hosts.first { $0.hostStatus.host == host }?.hostStatus
    }

    /// The hosts that were declared off and are connected again. Such a host reports itself as cordoned once it has that order.
    package var returnedHosts: [String] {
        former.filter { $0.duty == .cordoned && seen[$0.host].map { now - $0 <= 5 } == true }.map(\.host)
            .sorted()
    }

    /// When a host's last known run began, also if it was given up since.
    package func lastRun(of host: String) -> UInt64? {
        (status(of: host) ?? former.first { $0.host == host })?.begun
    }

    package func isAlive(_ host: String) -> Bool {
        hosts.contains { $0.hostStatus.host == host && $0.isAlive }
    }

    /// Copies of a workload's volumes, on hosts that are gone, too.
    ///
    /// - Parameter home: where it has run last; the first of several that may be equally old.
    package func copies(of volumes: [String], home: String) -> VolumeCopies {
        let users = list.works.filter { work in work.volumes.contains { volumes.contains($0) } }
        return VolumeCopies(
            of: volumes, users: Set(users.map(\.workload)), on: hosts, former: former, seen: seen, home: home,
            now: now)
    }

    /// The data from which the service goes on by itself without its home; nil where a person has to decide.
    package func successor(of group: VolumeGroup) -> VolumeCopies.Copy? {
        guard group.fixedMount == nil,
            let copy = copies(of: group.volumes, home: group.home).successor(of: group.home, isCopied: true),
            let status = status(of: copy.host), status.duty == .open, group.fits(status),
            group.obstacle(on: status) == nil, !isOnOtherBranch(copy, of: group.volumes, home: group.home)
        else { return nil }
        return copy
    }

    /// The copy that `mesh volume restore` uses: the newest one that has the writes for which the home waits.
    package func restorableCopy(of volumes: [String], home: String) -> VolumeCopies.Copy? {
        let held: [VolumeCopies.Copy] = copies(of: volumes, home: home).all.filter { $0.held != nil }
        return held.first { !isOnOtherBranch($0, of: volumes, home: home) } ?? held.first
    }

    /// Whether the copy lacks writes for which the home waits. A home whose disk was set back or lost may have sent it, before it
    /// met the host that has those writes.
    private func isOnOtherBranch(_ copy: VolumeCopies.Copy, of volumes: [String], home: String) -> Bool {
        volumes.contains { volume in
            guard let hold = status(of: home)?.details.lineages?[volume]?.hold,
                hold.reason == .behind || hold.reason == .foreign,
                let ahead = status(of: hold.host)?.details.copies(of: [volume]).first?.lineages[volume],
                let own = copy.held?.lineages[volume]
            else { return false }
            return hold.reason == .behind ? !own.descends(from: ahead) : own.id != ahead.id
        }
    }

    /// The highest epoch of the group's orders, of its leases, and of its volumes and copies on any host.
    package func highestEpoch(of group: VolumeGroup) -> UInt64 {
        let promised: [UInt64] = group.members.compactMap { list.lease(of: $0.spec.workload, hosts)?.epoch }
        let stored: UInt64 = VolumeGroup.highestEpoch(of: group.volumes, hosts.map(\.hostStatus) + former)
        return max(group.epoch, stored, promised.max() ?? 0)
    }

    /// Whether an order of a later epoch has given one of this host's volumes another home. The order of a service that shares the
    /// volume may be stale, and its program mustn't start before the repair.
    package func isHandedOver(_ volumes: [String], after epoch: UInt64) -> Bool {
        func id(of volume: String, on host: String) -> UInt64? {
            status(of: host)?.details.lineages?[volume]?.lineage?.id
        }
        let keys = Set(
            list.works.filter { $0.home == list.host && $0.volumes.contains(where: volumes.contains) }
                .map(\.placement.data.group)
        ).subtracting([""])
        for work in list.works where work.home != list.host && work.placement.data.epoch > epoch {
            for volume in volumes where keys.contains(work.placement.data.group) {
                guard let there = status(of: work.home)?.details.lineages?[volume],
                    there.chosenOver.map({ $0 >= epoch }) == true,
                    there.lineage?.id == id(of: volume, on: list.host)
                else { continue }
                return true
            }
            for volume in work.volumes where volumes.contains(volume) {
                guard let own = id(of: volume, on: list.host) else { continue }
                // The order may arrive before the status that shows the volume on its new home.
                let isUntold: Bool =
                    status(of: work.home)?.details.lineages.map { $0[volume] == nil } ?? false
                if isUntold || own == id(of: volume, on: work.home) { return true }
            }
        }
        return false
    }

    /// The hosts whose copies the home no longer renews. A recent copy may be the beginning of a move, and stays for now.
    package func surplus(of group: VolumeGroup, besides served: [String]) -> [String] {
        let limit = UInt64(max(0, now - 600)) * 1_000
        return hosts.filter { host in
            host.isAlive && !served.contains(host.hostStatus.host)
                && host.hostStatus.details.copies(of: group.volumes).contains { $0.time < limit }
        }.map(\.hostStatus.host)
    }
}

extension PlacedList {
    /// Nil for a workload without `takeover`.
    package func lease(of name: WorkloadName, _ hosts: [ViewedHost]) -> LeaseView? {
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

extension [ViewedHost] {
    /// Whether fewer than half of them answer.
    package var isMinorityAlive: Bool { count(where: \.isAlive) * 2 < count }

    /// Whether enough hosts answer. Two halves of a domain that don't hear each other must not both start a workload.
    package var isMajorityAlive: Bool {
        let living: [ViewedHost] = filter(\.isAlive)
        let first: String? = map(\.hostStatus.host).min()
        return living.count * 2 > count
            || living.count * 2 == count && living.contains { $0.hostStatus.host == first }
    }

    /// The hosts of which a majority has to answer before these workloads get a first home: those that may run them.
    ///
    /// All hosts break a tie. They also count while an operator has an earlier release, which counts all of them, since the
    /// two kinds of majority needn't overlap.
    package func deciding(on names: [WorkloadName]) -> [ViewedHost] {
        let invited: [ViewedHost] = filter { names.allSatisfy($0.mayRun) }
        let hasEarlierOperator: Bool = contains { host in
            host.hostStatus.details.generation < HostStatus.Details.projectsGeneration
                && names.contains(where: host.hostStatus.details.mayOperate)
        }
        return hasEarlierOperator || invited.count(where: \.isAlive) * 2 == invited.count ? self : invited
    }
}

extension PlacementOrder.Subject {
    /// Keeps the lease of the last order, or begins one. Voters never grant one epoch to two homes.
    ///
    /// - Parameter now: in milliseconds since 1970.
    package func continuingLease(of last: WorkloadSpec?, at now: UInt64) -> Self {
        guard case .run(var spec, let isStopped, let turn) = self, !spec.placement.home.isEmpty else {
            return self
        }
        var data = spec.placement.data
        data.leaseOrigin = last?.placement.data.leaseOrigin ?? data.leaseOrigin
        if data.takesOver, data.leaseOrigin == nil, !spec.volumes.isEmpty {
            data.leaseOrigin = LeaseOrigin(host: spec.placement.home, time: now)
        }
        if data.leaseOrigin != nil, let last, last.placement.home != spec.placement.home {
            data.epoch = max(data.epoch, last.placement.data.epoch + 1)
        }
        spec.placement.data = data
        return .run(spec, isStopped: isStopped, turn: turn)
    }
}
