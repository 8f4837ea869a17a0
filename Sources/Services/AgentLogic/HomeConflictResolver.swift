// Decides which home host remains after both sides of a partition have assigned one to a volume group.
//
// Theory of operation
//
//   A restore, a move, a takeover and `drain --off` each pick an epoch above the highest that their host knows, so two of them can
//   pick the same one. Neither host is then recognized as a previous home. The winner gets orders with a later epoch, after which
//   the other host sets its volumes aside like any previous home, in every release.
//
//   The later order wins. Each service has its own order, so they may name different hosts; a host that has all the volumes then
//   gets all the services. A lease that one of the hosts has held takes precedence over both rules.

import Placement
import Workloads

package struct HomeConflictResolver {
    private let view: VolumePlacementView
    /// The groups of services that share data but are assigned to different hosts. Each key lists the workloads of one such
    /// group. The value lists all groups that are connected to it by shared volumes or by being snapshotted together.
    private var divided: [[String]: [VolumeGroup]] = [:]

    package init(among groups: [VolumeGroup], _ view: VolumePlacementView) {
        self.view = view
        var tied: [String: [VolumeGroup]] = [:]
        for group in groups where !group.home.isEmpty {
            for tie in group.ties { tied[tie, default: []].append(group) }
        }
        for sharing in tied.values where sharing.contains(where: { $0.home != sharing[0].home }) {
            guard divided[sharing[0].workloads] == nil else { continue }
            var (whole, rest): ([VolumeGroup], [VolumeGroup]) = ([], sharing)
            while let group = rest.popLast() {
                guard !whole.contains(where: { $0.workloads == group.workloads }) else { continue }
                whole.append(group)
                rest += group.ties.flatMap { tied[$0] ?? [] }
            }
            for group in whole { divided[group.workloads] = whole }
        }
    }

    /// Returns the host on which to deploy the group's services and volumes again to end a conflict, or nil if no deployment is needed.
    package func homeHostToRedeployTo(for group: VolumeGroup) -> String? {
        guard let whole = divided[group.workloads] else {
            guard HomeConflictResolver.areLeasesConsistent(of: [group], view) else { return nil }
            return hasCompetingHomeHost(group) ? group.home : chooseHomeAmongNewerEpochHosts(of: group)
        }
        guard HomeConflictResolver.areLeasesConsistent(of: whole, view),
            let winner = winningHomeHost(of: whole),
            winner != group.home
        else {
            return nil
        }
        return winner
    }

    /// Returns a single host for all groups of services that share data with `group`, if they would otherwise run on different
    /// hosts. A service counts as being on the host that its deployment order names. If its failover lease shows that order to be
    /// stale, the host with the newest data counts instead. Returns nil if there is no such conflict, or no host wins.
    func singleHomeForConnectedGroups(of group: VolumeGroup) -> String? {
        guard let whole = divided[group.workloads] else { return nil }
        let homes: [String] = whole.flatMap(\.members).map { member in
            let verdict: LeaseAssessment.LeaseHealth? = view.list.takeoverLeaseState(
                of: member.spec.workload, hosts: view.hosts)?
                .verdict
            return if case .stale(let home)? = verdict { home } else { member.spec.placement.home }
        }
        return Set(homes).count > 1 ? winningHomeHost(of: whole) : nil
    }

    /// Returns whether this group of services is about to be merged with groups that share its data but are on other hosts. Until
    /// the merge, each of these hosts still needs all its volumes.
    package func isAwaitingMergeWithOtherGroups(_ group: VolumeGroup) -> Bool {
        divided[group.workloads].flatMap(winningHomeHost) != nil
    }

    static func areLeasesConsistent(of groups: [VolumeGroup], _ view: VolumePlacementView) -> Bool {
        groups.flatMap(\.members).allSatisfy {
            view.list.takeoverLeaseState(of: $0.spec.workload, hosts: view.hosts)?.verdict ?? .sound == .sound
        }
    }

    /// Returns the statuses of the live hosts that are permitted to run all of the group's services.
    private func eligibleLiveHosts(for group: VolumeGroup) -> [HostStatus] {
        view.hosts.filter { $0.isAlive && group.members.map(\.spec.workload).allSatisfy($0.mayRun) }
            .map(\.hostStatus).sorted { $0.host < $1.host }
    }

    // MARK: Deployment orders that name a single home host

    /// Returns whether another host has used one of the group's volumes in the same epoch as the host that the group is assigned
    /// to. An epoch is a counter that increases whenever the volumes get a new host. A later epoch on the other host counts too,
    /// if a service's failover lease is held.
    private func hasCompetingHomeHost(_ group: VolumeGroup) -> Bool {
        // The epoch counts a volume's changes of host, and starts at 0. At 0, no restore or move has chosen a host yet.
        guard group.epoch > 0 else { return false }
        let (hosts, volumes): ([HostStatus], [String]) = (eligibleLiveHosts(for: group), group.dataVolumes)
        let contested: [String] = volumes.filter { volume in
            hosts.contains { other in
                guard other.host != group.home, let epoch = other.lastEpochAsHomeHost(of: volume) else {
                    return false
                }
                return epoch == group.epoch || epoch > group.epoch && isAnyMemberLeaseHeld(in: group)
            }
        }
        guard !contested.isEmpty, let home = hosts.first(where: { $0.host == group.home }) else {
            return false
        }
        return contested.allSatisfy { home.lastEpochAsHomeHost(of: $0) == group.epoch }
            && !home.hasBlockedVolume(among: volumes)
    }

    private func isAnyMemberLeaseHeld(in group: VolumeGroup) -> Bool {
        group.members.contains {
            view.list.takeoverLeaseState(of: $0.spec.workload, hosts: view.hosts)?.isHeld == true
        }
    }

    /// Chooses among several hosts that have used the volumes with a higher epoch (counter of host changes) than the current
    /// deployment order states. This can happen if a stale order has replaced the orders that named these hosts.
    private func chooseHomeAmongNewerEpochHosts(of group: VolumeGroup) -> String? {
        let volumes: [String] = group.dataVolumes
        guard !group.takesOver, let first = volumes.first,
            let latest = view.hosts.compactMap({ $0.hostStatus.lastEpochAsHomeHost(of: first) }).max(),
            latest > group.epoch
        else { return nil }
        let rivals: [HostStatus] = eligibleLiveHosts(for: group).filter { host in
            volumes.allSatisfy { host.lastEpochAsHomeHost(of: $0) == latest }
        }
        guard rivals.count > 1 else { return nil }
        let able: [String] = rivals.filter {
            !$0.hasBlockedVolume(among: volumes) && group.placementConditionsAreMet(by: $0)
        }
        .map(\.host)
        return able.contains(group.home) ? group.home : able.first
    }

    // MARK: Services that share data but are assigned to different hosts

    private func winningHomeHost(of groups: [VolumeGroup]) -> String? {
        let whole = VolumeGroup(members: groups.flatMap(\.members))
        guard whole.epoch > 0, whole.fixedMount == nil, groups.allSatisfy({ view.isAlive($0.home) }) else {
            return nil
        }
        let homes: [HostStatus] = groups.compactMap { view.status(of: $0.home) }
        let volumes: [String] = whole.dataVolumes.filter { volume in
            homes.contains { $0.details.lineages?[volume] != nil }
        }
        let latest: [HostStatus] = groups.filter { $0.epoch == whole.epoch }.compactMap {
            view.status(of: $0.home)
        }
        // Require that each shared volume's data was explicitly adopted, restored or accepted. `mesh apply` can create a second
        // volume with the same name, and that new volume was never meant to replace the original data.
        let shared: [String] = volumes.filter { volume in
            Set(groups.filter { $0.volumes.contains(volume) }.map(\.home)).count > 1
        }
        guard !volumes.isEmpty,
            latest.allSatisfy({ host in shared.allSatisfy(host.wasVolumeDataExplicitlyChosen) })
        else {
            return nil
        }
        func isComplete(_ host: HostStatus) -> Bool {
            !host.hasBlockedVolume(among: volumes)
                && volumes.allSatisfy { host.nextWriteEpoch(of: $0) ?? 0 >= whole.epoch }
        }
        let able: [HostStatus] = eligibleLiveHosts(for: whole).filter { host in
            latest.contains { $0.host == host.host } && whole.placementConditionsAreMet(by: host)
                && isComplete(host)
        }
        if let used = able.first(where: { host in
            volumes.allSatisfy { host.lastEpochAsHomeHost(of: $0) != nil }
        }) {
            return used.host
        }
        // Groups of services may have moved separately from a lost host to different hosts. These groups aren't in conflict, even
        // though one of them may have taken over an older copy of another group's volumes.
        return latest.allSatisfy(isComplete) ? able.first?.host : nil
    }
}

extension HostStatus {
    private func lineageRecord(of volume: String) -> VolumeIdentityRecord? {
        volumes.contains(volume) ? details.lineages?[volume] : nil
    }

    /// Returns the volume's epoch (a counter of its host changes) from when this host last ran a service on it. Returns nil if
    /// this host's directory of the volume hasn't been used.
    fileprivate func lastEpochAsHomeHost(of volume: String) -> UInt64? {
        guard let record = lineageRecord(of: volume), record.chosenOver == nil,
            let point = record.lineage?.point
        else {
            return nil
        }
        return details.volumeRecord(of: volume)?.epoch ?? point.epoch
    }

    /// Returns the lowest epoch that the volume would have if a program now wrote to this host's directory of it. The epoch is a
    /// counter that increases whenever the volume gets a new host.
    func nextWriteEpoch(of volume: String) -> UInt64? {
        lineageRecord(of: volume).flatMap { record in
            record.chosenOver.map { $0 + 1 } ?? record.lineage?.point.epoch
        }
    }

    fileprivate func wasVolumeDataExplicitlyChosen(_ volume: String) -> Bool {
        lineageRecord(of: volume).map { $0.chosenOver != nil || $0.wasChosen } == true
    }

    func hasBlockedVolume(among volumes: [String]) -> Bool {
        volumes.contains { details.lineages?[$0]?.hold != nil }
    }
}
