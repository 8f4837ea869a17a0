// A host's view of the domain's deployment orders and host statuses. Decisions about the home hosts of volumes are based on this view.

import Identity
import Orders
import Placement
import Workloads

/// A host's status and liveness, as seen from this host.
package struct HostStatusAndLiveness: Sendable {
    package let hostStatus: HostStatus
    package let isAlive: Bool
    /// For a host that is presumed dead, the seconds since its last heartbeat. See `HostStatusWithLiveness.silence`.
    package let silence: UInt64?
    /// The patterns of the workloads that the host may run, as set when it was invited to the domain. Empty if they aren't known.
    package let names: [IdentityPattern]

    package init(hostStatus: HostStatus, isAlive: Bool, silence: UInt64? = nil, names: [IdentityPattern] = [])
    {
        self.silence = silence
        self.hostStatus = hostStatus
        self.isAlive = isAlive
        self.names = names
    }

    /// Returns whether the host's invitation allows it to run the workload. Also returns true if the allowed workloads aren't known.
    package func mayRun(_ name: WorkloadName) -> Bool { names.isEmpty || names.contains { $0.matches(name) } }
}

package struct VolumePlacementView {
    package let list: DeployedWorkloadList
    /// All hosts, except those that were removed or that an operator has declared permanently off.
    package let hosts: [HostStatusAndLiveness]
    /// `seen` maps each host to the time when it was last seen, and `now` is the current time. Both are in seconds since 1970.
    private let seen: [String: Int]
    let now: Int
    private let former: [HostStatus]

    package init(_ list: DeployedWorkloadList, hosts: [HostStatusAndLiveness], seen: [String: Int], now: Int)
    {
        self.list = list
        self.hosts = hosts
        // Prefer the time of a host's last heartbeat to the time in `seen`. The times in `seen` can be much too late, because a
        // node considers a host present until the connection to that host times out.
        let heard: [(String, Int)] = hosts.compactMap { host in
            host.silence.map { (host.hostStatus.host, now - Int(clamping: $0)) }
        }
        self.seen = seen.merging(heard.filter { seen[$0.0] != nil }, uniquingKeysWith: min)
        self.now = now
        former = list.formerStatuses
    }

    /// Simulates the loss of the host `lost`, and returns the view that the other hosts would then have. Assumes that `lost` has
    /// been missing long enough for its leases (its time-limited rights to run services) to expire, and that no lease has been
    /// renewed yet.
    func simulatingLoss(ofHost lost: String) -> VolumePlacementView {
        var list: DeployedWorkloadList = self.list
        let terms: [(WorkloadName, LeaseTerm)] = list.works.filter { $0.placement.data.lease != nil }.map {
            ($0.workload, LeaseTerm(epoch: $0.placement.data.epoch, holder: $0.homeHost))
        }
        let others: [HostStatusAndLiveness] = hosts.map { host in
            var status: HostStatus = host.hostStatus
            for (name, term) in terms {
                status.details.leases[name]?.isHeld = false
                if term.holder == lost { status.details.leases[name]?.lapsed = term }
            }
            return HostStatusAndLiveness(
                hostStatus: status, isAlive: host.isAlive && status.host != lost, silence: host.silence,
                names: host.names)
        }
        if list.host == lost { list.host = others.first(where: \.isAlive)?.hostStatus.host ?? "" }
        return VolumePlacementView(list, hosts: others, seen: seen.merging([lost: now]) { $1 }, now: now)
    }

    package func status(of host: String) -> HostStatus? {
        hosts.first { $0.hostStatus.host == host }?.hostStatus
    }

    /// The hosts that are connected again, although an operator had declared them permanently shut down. Once such a host learns
    /// of the declaration, it reports itself as cordoned (taking no new workloads).
    package var returnedHosts: [String] {
        former.filter { $0.duty == .cordoned && seen[$0.host].map { now - $0 <= 5 } == true }.map(\.host)
            .sorted()
    }

    /// Returns the start time of a host's last known runner, even if an operator has since declared the host permanently off.
    package func lastRunnerStartTime(onHost host: String) -> UInt64? {
        (status(of: host) ?? former.first { $0.host == host })?.begun
    }

    package func isAlive(_ host: String) -> Bool {
        hosts.contains { $0.hostStatus.host == host && $0.isAlive }
    }

    /// Returns the locations of these volumes and of their copies, including locations on lost hosts.
    ///
    /// - Parameter home: the host where the workload last ran. If several hosts have equally old data, this one ranks first.
    package func rankedCopies(of volumes: [String], homeHost home: String) -> VolumeDataRanking {
        let users = list.works.filter { work in work.volumes.contains { volumes.contains($0) } }
        return VolumeDataRanking(
            of: volumes, users: Set(users.map(\.workload)), on: hosts, former: former, seen: seen, home: home,
            now: now)
    }

    /// Returns the copy from which the services in `group` can restart automatically if the host that stores their volumes is
    /// lost. Returns nil if a user has to decide.
    package func copyForAutomaticFailover(of group: VolumeGroup) -> VolumeDataRanking.DataLocation? {
        guard group.fixedMount == nil else { return nil }
        let candidates: [VolumeDataRanking.DataLocation?] =
            group.sync.isEnabled
            ? dataInSyncForTakeover(of: group)
            : [
                rankedCopies(of: group.volumes, homeHost: group.home).copyForUnconfirmedFailover(
                    lostHome: group.home, hasConfiguredCopies: true)
            ]
        return candidates.compactMap { $0 }.first { copy in
            guard let status = status(of: copy.host) else { return false }
            return status.duty == .open && group.placementConditionsAreMet(by: status)
                && group.reasonMembersCannotStart(on: status) == nil
                && !lacksWritesAwaitedByHomeHost(copy, of: group.volumes, homeHost: group.home)
        }
    }

    /// Returns the copy that `mesh volume restore` uses. The host that stores the volumes (`home`) may be waiting for writes that
    /// it lacks. The result is the newest copy with those writes, or the newest copy of all if none has them.
    package func bestCopyToRestore(of volumes: [String], homeHost home: String)
        -> VolumeDataRanking.DataLocation?
    {
        let held: [VolumeDataRanking.DataLocation] = rankedCopies(of: volumes, homeHost: home).all.filter {
            $0.held != nil
        }
        return held.first { !lacksWritesAwaitedByHomeHost($0, of: volumes, homeHost: home) } ?? held.first
    }

    /// Returns whether the host that stores the volumes (`home`) is waiting for newer writes that `copy` lacks too. Such a copy
    /// can exist if the disk of `home` was rolled back or lost, and `home` sent the copy before learning of the newer writes.
    private func lacksWritesAwaitedByHomeHost(
        _ copy: VolumeDataRanking.DataLocation, of volumes: [String], homeHost home: String
    )
        -> Bool
    {
        volumes.contains { volume in
            guard let hold = status(of: home)?.details.lineages?[volume]?.hold,
                hold.reason == .behind || hold.reason == .foreign,
                let ahead = status(of: hold.host)?.details.volumeCopies(containingAnyOf: [volume]).first?
                    .lineages[
                        volume],
                let own = copy.held?.lineages[volume]
            else { return false }
            return hold.reason == .behind ? !own.descends(from: ahead) : own.id != ahead.id
        }
    }

    /// Returns the highest known epoch of the group's volumes. The epoch is a counter that increases when the volumes move to
    /// another host. Looks at the services' deployments, their failover leases, and the volumes and copies on any host.
    package func highestKnownEpoch(of group: VolumeGroup) -> UInt64 {
        let promised: [UInt64] = group.members.compactMap {
            list.takeoverLeaseState(of: $0.spec.workload, hosts: hosts)?.epoch
        }
        let stored: UInt64 = VolumeGroup.highestVolumeEpoch(
            of: group.volumes, among: hosts.map(\.hostStatus) + former)
        return max(group.epoch, stored, promised.max() ?? 0)
    }

    /// Returns whether a deployment newer than `epoch` (a counter of volume moves) has moved one of these volumes from this host
    /// to another. If so, the deployment of a service that shares the volume may be stale. That service must not start its
    /// program until its deployment is repaired.
    package func hasAnyVolumeMovedToAnotherHost(_ volumes: [String], afterEpoch epoch: UInt64) -> Bool {
        func reportedLineageID(of volume: String, on host: String) -> UInt64? {
            status(of: host)?.details.lineages?[volume]?.lineage?.id
        }
        let keys = Set(
            list.works.filter { $0.homeHost == list.host && $0.volumes.contains(where: volumes.contains) }
                .map(\.placement.data.group)
        ).subtracting([""])
        for work in list.works where work.homeHost != list.host && work.placement.data.epoch > epoch {
            for volume in volumes where keys.contains(work.placement.data.group) {
                guard let there = status(of: work.homeHost)?.details.lineages?[volume],
                    there.chosenOver.map({ $0 >= epoch }) == true,
                    there.lineage?.id == reportedLineageID(of: volume, on: list.host)
                else { continue }
                return true
            }
            for volume in work.volumes where volumes.contains(volume) {
                guard let own = reportedLineageID(of: volume, on: list.host) else { continue }
                // Also treat the volume as moved if its new host doesn't list it yet. The deployment may arrive here before that
                // host's updated status.
                let isUntold: Bool =
                    status(of: work.homeHost)?.details.lineages.map { $0[volume] == nil } ?? false
                if isUntold || own == reportedLineageID(of: volume, on: work.homeHost) { return true }
            }
        }
        return false
    }

    /// Returns the live hosts, except those in `served`, that have a copy of the group's volumes that is more than ten minutes
    /// old. A younger copy doesn't count, because it may be the first step in moving the volumes to the copy's host.
    package func hostsWithOldCopies(of group: VolumeGroup, excludingHosts served: [String]) -> [String] {
        let limit = UInt64(max(0, now - 600)) * 1_000
        return hosts.filter { host in
            host.isAlive && !served.contains(host.hostStatus.host)
                && host.hostStatus.details.volumeCopies(containingAnyOf: group.volumes).contains {
                    $0.time < limit
                }
        }.map(\.hostStatus.host)
    }
}

extension DeployedWorkloadList {
    /// Returns the state of the lease that lets a host run the workload. Returns nil if the workload is unknown, or doesn't use
    /// automatic failover (`takeover`).
    package func takeoverLeaseState(of name: WorkloadName, hosts: [HostStatusAndLiveness]) -> LeaseAssessment?
    {
        guard let work = works.first(where: { $0.workload == name }), let origin = work.placement.data.lease
        else {
            return nil
        }
        var living: [String: LeaseStatus] = [:]
        for host in hosts where host.isAlive {
            living[host.hostStatus.host] = host.hostStatus.details.leases[name]
        }
        return LeaseAssessment(
            origin, term: LeaseTerm(epoch: work.placement.data.epoch, holder: work.homeHost),
            takeoverSession: work.placement.data.takeoverSession, living: living,
            off: Set(formerStatuses.map(\.host)))
    }
}

extension [HostStatusAndLiveness] {
    /// Whether fewer than half of the hosts are alive.
    package var isMinorityAlive: Bool { count(where: \.isAlive) * 2 < count }

    /// Whether a majority of the hosts is alive. Exactly half counts as a majority if it includes the host whose name sorts
    /// first. So the two halves of a split network can't both count as a majority, provided that they know the same hosts.
    package var isMajorityAlive: Bool {
        let living: [HostStatusAndLiveness] = filter(\.isAlive)
        let first: String? = map(\.hostStatus.host).min()
        return living.count * 2 > count
            || living.count * 2 == count && living.contains { $0.hostStatus.host == first }
    }

    /// Returns the quorum for choosing the host that first stores these workloads' volumes: a majority of the returned hosts must
    /// be alive. The quorum normally consists of the hosts that may run the workloads.
    ///
    /// All hosts are returned in two cases. The first is that exactly half of the hosts that may run the workloads are alive. The
    /// second is that a host that may deploy one of the workloads runs an earlier release. That release counts all hosts, and
    /// majorities of two different sets needn't overlap.
    package func quorumHostsForFirstPlacement(of names: [WorkloadName]) -> [HostStatusAndLiveness] {
        let invited: [HostStatusAndLiveness] = filter { names.allSatisfy($0.mayRun) }
        let hasEarlierOperator: Bool = contains { host in
            host.hostStatus.details.generation < HostStatus.Details.projectsGeneration
                && names.contains(where: host.hostStatus.details.hasOperatorKey)
        }
        return hasEarlierOperator || invited.count(where: \.isAlive) * 2 == invited.count ? self : invited
    }
}

extension PlacementOrder.DeploymentAction {
    /// Returns this action with the lease for automatic failover (`takeover`) carried over from the previous spec `last`, or with
    /// a new lease if one is needed. If leased volumes move to another host, their epoch (a counter) is incremented, because the
    /// voting hosts never grant a lease for the same epoch to two hosts.
    ///
    /// - Parameter now: in milliseconds since 1970.
    package func inheritingTakeoverLease(from last: WorkloadSpec?, at now: UInt64) -> Self {
        guard case .run(var spec, let isStopped, let turn) = self, !spec.placement.home.isEmpty else {
            return self
        }
        var data = spec.placement.data
        data.leaseOrigin = last?.placement.data.leaseOrigin ?? data.leaseOrigin
        if data.takesOver, data.leaseOrigin == nil, !spec.volumes.isEmpty {
            data.leaseOrigin = TakeoverLeaseID(host: spec.placement.home, time: now)
        }
        if data.leaseOrigin != nil, let last, last.placement.home != spec.placement.home {
            data.epoch = max(data.epoch, last.placement.data.epoch + 1)
        }
        if let last = last?.placement {
            if last.home == spec.placement.home, last.data.epoch == data.epoch {
                data.takeoverSession = last.data.takeoverSession
            }
            data.inheritDeliberateEndOfSync(from: last.data)
        }
        spec.placement.data = data
        return .run(spec, isStopped: isStopped, turn: turn)
    }
}
