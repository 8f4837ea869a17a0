// Chooses the home host of a workload that must never run twice: the one host that may run it. The workload's deployment order
// names that host, so that no other host takes over by itself unless automatic failover (`takeover`) is configured.
//
// Workloads that share volumes get the same home host. They stay on the host to which their volumes are assigned, or else go to
// the host that has their newest data, whether or not that host responds. This type never starts them from an older copy. A user
// who has seen the copy's age can do that, for example with `mesh hosts drain HOST --off` (see `ManualFailoverPlan`).

import Identity
import Orders
import Placement
import Workloads

package struct HomeHostSelector {
    package enum SelectionError: Error {
        /// The named host has its own deployment of a workload with the same name, separate from the domain's deployments.
        case runsAlone(on: String)
        /// The workload has a mount that can't leave the host `on`, but the workload's volumes are on another host.
        case fixedMount(on: String)
        case severalHomes([(volume: String, host: String)])
        /// Too few hosts respond. `holder` is an unresponsive host that has a copy of the service's volumes, and so may have
        /// started the service.
        case minority(living: Int, of: Int, holder: String?)
        case newestIsCopy(VolumeRecord, on: String)
        /// The workload's data is on the host `on`, but the workload's config doesn't allow the workload to run there.
        case barredData(on: String)
        case noHost
        /// The listed services share volumes, but no single host can run all of them. `host` is the host on which the volumes
        /// must stay, if any.
        case noCommonHost([WorkloadName], volumes: [String], host: String?)
        case split(SplitHomeVolume)
    }

    private let view: VolumePlacementView

    package init(_ view: VolumePlacementView) { self.view = view }

    /// Assigns one host to `spec` and the workloads that share its volumes. Prefers the host that has their data, then their
    /// previous host, then the host with the fewest workloads.
    package func assignHome(
        _ spec: inout WorkloadSpec, former: WorkloadSpec?, _ homes: inout VolumeHomeAssignments
    )
        throws(SelectionError)
    {
        if former == nil { try requireNotRunningElsewhere(spec) }
        if homes.decided[spec.workload] == nil {
            // Record the host that stored the volumes so far. In a dry run, `homes` doesn't know that host if the workload was
            // deployed on one host alone and is about to be transferred to the domain.
            if let former { homes.recordHome(former.volumes, on: former.placement.home) }
            let group: SharedHomeHostGroup = homes.homeGroup(of: spec)
            let home: String = try chooseCommonHome(of: group, former: former, homes)
            for name in group.members { homes.decided[name] = home }
        }
        let home: String = homes.decided[spec.workload] ?? ""
        let highest: UInt64 = VolumeGroup.highestVolumeEpoch(
            of: spec.volumes, among: view.hosts.map(\.hostStatus))
        let epoch: UInt64 = former?.placement.data.epoch ?? 0
        let keepsData: Bool = former?.volumes.contains(where: spec.volumes.contains) == true
        spec.placement.isExclusive = true
        spec.placement.data.epoch = keepsData ? epoch : max(epoch, highest)
        spec.placement.data.leaseOrigin = former?.placement.data.leaseOrigin
        spec.placement.data.group = former?.placement.data.group ?? ""
        spec.placement.home = home
        spec.placement.data.homeMachine = former?.placement.data.homeMachine ?? 0
        if former?.placement.home != home { spec.setHome(to: home, knownHosts: view.hosts) }
        homes.recordHome(spec.volumes, on: home)
        if former == nil { homes.chosen[home, default: 0] += 1 }
    }

    /// Returns the `earlier` specs of a rollback. Each spec that needs a fixed host is assigned the host that has the workload's data.
    package func assignHomesForRollback(_ versions: [(earlier: WorkloadSpec, later: WorkloadSpec)])
        throws(SelectionError)
        -> [WorkloadSpec]
    {
        var specs: [WorkloadSpec] = versions.map(\.earlier)
        var works: [DeployedWorkloadList.PlacedWorkload] = view.list.works
        for (index, later) in versions.map(\.later).enumerated() {
            specs[index].copyMissingMountRoles(fromNewerSpec: later)
            var work = DeployedWorkloadList.PlacedWorkload(later.workload)
            (work.placement, work.volumes) = (later.placement, later.volumes)
            works = works.filter { $0.workload != later.workload } + [work]
        }
        var homes = VolumeHomeAssignments(standing: works, applied: specs)
        for index in specs.indices where specs[index].needsHome {
            try assignHome(&specs[index], former: versions[index].later, &homes)
        }
        return specs
    }

    /// Throws if a new workload might already be running on another host. For example, an unreachable host may have started the
    /// workload from a copy of its volumes. After `mesh rm`, no deployment order shows whether that happened.
    private func requireNotRunningElsewhere(_ spec: WorkloadSpec) throws(SelectionError) {
        let all: [HostStatusAndLiveness] = view.hosts
        if let other = all.first(where: { $0.hostStatus.details.own.contains(spec.workload) }) {
            throw .runsAlone(on: other.hostStatus.host)
        }
        guard case let voters = all.quorumHostsForFirstPlacement(of: [spec.workload]),
            !voters.isMajorityAlive,
            let holder = all.first(where: {
                !$0.isAlive && !$0.hostStatus.details.volumeCopies(containingAnyOf: spec.volumes).isEmpty
            })
        else { return }
        throw .minority(
            living: voters.count(where: \.isAlive), of: voters.count, holder: holder.hostStatus.host)
    }

    private func firstSuitableHost(in names: [String], for group: SharedHomeHostGroup) -> String? {
        names.first { view.status(of: $0).map(group.meetsAllPlacementConstraints) == true }
    }

    private func chooseCommonHome(
        of group: SharedHomeHostGroup, former: WorkloadSpec?, _ homes: VolumeHomeAssignments
    )
        throws(SelectionError)
        -> String
    {
        let all: [WorkloadName] = (group.members + group.others.keys).sorted()
        func noCommonHostError(at host: String?) -> SelectionError {
            .noCommonHost(all, volumes: group.volumes, host: host)
        }
        let home: String
        do throws(SelectionError) {
            home = try preferredHomeHost(of: group, previousSpec: former, assignments: homes)
        } catch {
            if all.count > 1, case .barredData(let host) = error { throw noCommonHostError(at: host) }
            if all.count > 1, case .noHost = error { throw noCommonHostError(at: nil) }
            throw error
        }
        if let fixed = group.fixedHosts.subtracting([home]).min() {
            throw all.count > 1 ? noCommonHostError(at: fixed) : .fixedMount(on: fixed)
        }
        // Services outside this command also use the volumes. This command can't move those services, so the chosen host must be
        // theirs.
        if !group.others.isEmpty, !group.others.values.contains(home) {
            throw noCommonHostError(at: group.others.values.min())
        }
        return home
    }

    private func preferredHomeHost(
        of group: SharedHomeHostGroup, previousSpec former: WorkloadSpec?,
        assignments homes: VolumeHomeAssignments
    )
        throws(SelectionError) -> String
    {
        let fixed: String? = group.fixedHosts.min()
        if let common = homes.commonHomeHosts(of: group.volumes) {
            let tied: Set<String> =
                group.currentHomes.isEmpty ? common : common.intersection(group.currentHomes)
            let split: SplitHomeVolume? = homes.homeConflict(in: group)
            guard tied.count == 1, let host = tied.first else {
                throw split.map(SelectionError.split) ?? .severalHomes(homes.homeHosts(of: group.volumes))
            }
            if host == fixed || firstSuitableHost(in: [host], for: group) != nil { return host }
            if let split { throw .split(split) }
            // Fail instead of choosing another host. The volume must stay on `host` even before that host reports any data,
            // because the directory of a new bind mount is there.
            if group.currentHomes.isEmpty, view.status(of: host) != nil { throw .barredData(on: host) }
            return try chooseHost(for: group, previousHome: host)
        }
        if let there = try hostWithNewestData(of: group, previousHome: "") ?? fixed { return there }
        let running: [String] = view.hosts.filter { host in
            host.isAlive && host.hostStatus.assignments.keys.contains { group.members.contains($0.workload) }
        }.map(\.hostStatus.host)
        let before: String = former?.placement.home ?? ""
        // A workload without volumes has no data except its changes to the image's files. Prefer the host of the workload's first
        // instance, which has those changes, even if that instance is stopped.
        let first: [String] = view.hosts.filter { host in
            host.isAlive && group.volumes.isEmpty
                && host.hostStatus.details.instances?.contains {
                    group.members.map { Slot($0) }.contains($0.slot)
                } == true
        }.map(\.hostStatus.host)
        if let known = firstSuitableHost(in: [before] + first + running, for: group) { return known }
        if let shared = homeHostForNewVolumes(of: group, assignments: homes) { return shared }
        return try chooseHost(for: group, previousHome: before, pendingCounts: homes.chosen)
    }

    /// Returns a host to store new volumes: the host with most of the project's other volumes, or else the least loaded host that
    /// can run the whole project. Returns nil if, for example, too few hosts respond.
    private func homeHostForNewVolumes(
        of group: SharedHomeHostGroup, assignments homes: VolumeHomeAssignments
    ) -> String? {
        guard let project = homes.projectSnapshotGroup(of: group.members[0]),
            view.hosts.quorumHostsForFirstPlacement(of: group.members).isMajorityAlive
        else { return nil }
        return homes.hostWithMostProjectVolumes(of: group.members[0], in: view)
            ?? (try? HomeHostSelector.leastLoadedHost(for: project, view.hosts, pendingCounts: homes.chosen))
    }

    /// Returns the host with the newest data of the workloads in `group`, or else the least loaded eligible host.
    ///
    /// - Parameters:
    ///   - former: the host that has stored the workloads' volumes so far.
    ///   - refused: hosts that can't run the workloads.
    ///   - chosen: how many workloads each host is about to get.
    package func chooseHost(
        for group: SharedHomeHostGroup, previousHome former: String = "", excluding refused: Set<String> = [],
        pendingCounts chosen: [String: Int] = [:]
    ) throws(SelectionError) -> String {
        if let there = try hostWithNewestData(of: group, previousHome: former) { return there }
        return try HomeHostSelector.leastLoadedHost(
            for: group, view.hosts, excluding: refused, pendingCounts: chosen)
    }

    /// Returns the host with the newest data of `group.volumes`, or nil if no host has any data yet.
    private func hostWithNewestData(of group: SharedHomeHostGroup, previousHome former: String)
        throws(SelectionError)
        -> String?
    {
        guard !group.volumes.isEmpty else { return nil }
        let copies: [VolumeDataRanking.DataLocation] = view.rankedCopies(of: group.volumes, homeHost: former)
            .all
        // If `former`, the host that has stored the volumes so far, is no longer among the known hosts, assume that it still has
        // the data.
        guard
            former.isEmpty || view.status(of: former) != nil || copies.contains(where: { $0.host == former })
        else { return former }
        guard let newest = copies.first else { return nil }
        if let held = newest.held { throw .newestIsCopy(held, on: newest.host) }
        let equal: [String] = copies.filter { $0.held == nil && $0.usedAt == newest.usedAt }.map(\.host)
        guard
            let home = equal.first(where: {
                view.status(of: $0) == nil || firstSuitableHost(in: [$0], for: group) != nil
            })
        else {
            throw .barredData(on: newest.host)
        }
        return home
    }

    /// Returns the eligible host with the fewest workloads.
    static func leastLoadedHost(
        for group: SharedHomeHostGroup, _ hosts: [HostStatusAndLiveness], excluding refused: Set<String> = [],
        pendingCounts chosen: [String: Int] = [:]
    ) throws(SelectionError) -> String {
        let voters: [HostStatusAndLiveness] = hosts.quorumHostsForFirstPlacement(of: group.members)
        guard voters.isMajorityAlive else {
            throw .minority(living: voters.count(where: \.isAlive), of: voters.count, holder: nil)
        }
        let free: [HostStatus] = hosts.filter(group.isEligibleAsInitialHomeHost).map(\.hostStatus).filter {
            !refused.contains($0.host)
        }
        func loadSortKey(_ host: HostStatus) -> (Int, String) {
            (host.assignments.count + chosen[host.host, default: 0], host.host)
        }
        guard let best = free.min(by: { loadSortKey($0) < loadSortKey($1) }) else { throw .noHost }
        return best.host
    }
}

extension WorkloadSpec {
    /// Whether the workload must be tied to one host. True if the workload has volumes or must never run twice, unless it is
    /// configured to run on every host.
    package var needsHome: Bool {
        placement.count != .eachHost && (placement.isExclusive || !volumes.isEmpty)
    }

    /// Ties the workload to the host named `home`. If the workload has volumes, also records the ID of the machine that currently
    /// has that host name.
    package mutating func setHome(to home: String, knownHosts hosts: [HostStatusAndLiveness]) {
        placement.home = home
        guard !volumes.isEmpty else { return }
        placement.data.homeMachine =
            hosts.first { $0.hostStatus.host == home }?.hostStatus.details.machine ?? 0
    }
}
