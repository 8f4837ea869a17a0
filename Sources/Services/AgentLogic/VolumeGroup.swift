// A group of services that share data or share snapshots, with all their volumes. The services are paused, copied, moved and
// started together.

import Identity
import Placement
import Primitives
import Workloads

package struct VolumeGroup {
    package struct Member {
        @Boxed package var spec: WorkloadSpec
        package let isStopped: Bool
        package let turn: UInt64

        package init(spec: WorkloadSpec, isStopped: Bool, turn: UInt64) {
            self.spec = spec
            self.isStopped = isStopped
            self.turn = turn
        }
    }

    package let members: [Member]

    package init(members: [Member]) { self.members = members }

    package var home: String { members[0].spec.placement.home }
    /// The members' volumes, as `NAMESPACE/NAME`.
    package var volumes: [String] { Set(members.flatMap(\.spec.volumes)).sorted() }
    /// The group's volumes that hold users' data. mesh records the version history of these volumes.
    package var dataVolumes: [String] { Set(members.flatMap(\.spec.dataVolumes)).sorted() }
    package var mounts: [Mount] { members.flatMap(\.spec.mounts) }
    /// A mount that can't move to another host, and so keeps the group's services where they are. Nil if there is none.
    package var fixedMount: Mount? { mounts.first(where: \.pinsWorkloadToHost) }
    package var namespace: String { members[0].spec.workload.namespace }
    package var workloads: [String] { members.map(\.spec.workload.description) }
    package var title: String { workloads.joined(separator: ", ") }
    package var copies: Int {
        max(
            takesOver || sync.isEnabled ? 2 : 1,
            Int(clamping: members.map(\.spec.placement.data.copies).max() ?? 1))
    }
    package var takesOver: Bool {
        !volumes.isEmpty && members.contains(where: \.spec.placement.data.takesOver)
    }
    /// The strictest setting among the members.
    package var sync: VolumeSyncMode {
        [.strict, .on, .off].first { mode in
            !volumes.isEmpty && members.contains { $0.spec.placement.data.sync == mode }
        } ?? .unset
    }

    package var takeoverSession: UInt64 { members.map(\.spec.placement.data.takeoverSession).max() ?? 0 }
    package var epoch: UInt64 { members.map(\.spec.placement.data.epoch).max() ?? 0 }

    /// The group's services, divided into subgroups that are connected by shared volumes.
    package var parts: [VolumeGroup] { VolumeGroup.volumeSharingSubgroups(of: members) }
    package var hasSeveralParts: Bool { members.count > 1 && key != nil && parts.count > 1 }
    /// The key that makes a project's services share snapshots even if they share no volume, or nil if there is none. See
    /// `SharedSnapshotGroupPlanner`.
    var key: String? { members.map(\.spec.placement.data.group).first { !$0.isEmpty } }

    /// The values that link the services into one group: their volume names, and the keys that make them share snapshots.
    var ties: Set<String> { Set(members.flatMap { VolumeGroup.volumeNamesAndGroupKey(of: $0.spec) }) }

    package static func groups(of members: [Member]) -> [VolumeGroup] {
        groupsOfConnectedMembers(members, sharingKeys: volumeNamesAndGroupKey(of:))
    }

    private static func volumeNamesAndGroupKey(of spec: WorkloadSpec) -> [String] {
        let key: String = spec.placement.data.group
        return spec.volumes + (key.isEmpty ? [] : ["\(spec.workload.namespace) \(key)"])
    }

    package static func volumeSharingSubgroups(of members: [Member]) -> [VolumeGroup] {
        groupsOfConnectedMembers(members, sharingKeys: \.volumes)
    }

    private static func groupsOfConnectedMembers(
        _ members: [Member], sharingKeys ties: (WorkloadSpec) -> [String]
    )
        -> [VolumeGroup]
    {
        var groups: [(home: String, ties: Set<String>, members: [Member])] = []
        for member in members {
            let home: String = member.spec.placement.home
            var (all, joined): (Set<String>, [Member]) = ([], [])
            let own: [String] = ties(member.spec)
            groups.removeAll { group in
                guard group.home == home, own.contains(where: group.ties.contains) else { return false }
                (all, joined) = (all.union(group.ties), joined + group.members)
                return true
            }
            groups.append((home, all.union(own), joined + [member]))
        }
        return groups.map { VolumeGroup(members: $0.members) }
    }

    package func subgroup(containingVolume volume: String) -> VolumeGroup {
        parts.first { $0.volumes.contains(volume) } ?? self
    }

    /// Returns whether the host satisfies the placement conditions of all members.
    package func placementConditionsAreMet(by host: HostStatus) -> Bool {
        members.allSatisfy { $0.spec.placement.conditions.allSatisfy(host.meetsPlacementConstraint) }
    }

    /// Returns whether `host` has the mesh release and the devices that the group's data needs.
    package func isSupportedByRelease(of host: HostStatus) -> Bool {
        host.details.copiesVolumes
            && (host.details.lineages != nil || !mounts.contains(where: \.isBackedByImplicitVolume))
            && (host.details.generation >= HostStatus.Details.projectsGeneration || !hasSeveralParts)
            && (!sync.isEnabled
                || host.details.generation >= HostStatus.Details.syncGeneration && !host.details.lacksFUSE)
    }

    /// Returns the reason why `host` can't start one of the group's services, as reported in that host's status. Returns nil if
    /// the host reports no reason.
    package func reasonMembersCannotStart(on host: HostStatus) -> String? {
        members.compactMap { host.refusals[$0.spec.workload] }.first { $0.kind == .obstacle }?.reason
            ?? host.details.volumeCopies(containingAnyOf: volumes).map(\.trouble).first { !$0.isEmpty }
    }

    package func memberAssignments(on host: HostStatus) -> [HostStatus.InstanceAssignment] {
        host.assignments.filter { slot, _ in members.contains { $0.spec.workload == slot.workload } }.map(
            \.value)
    }

    /// Returns the hosts that could store a copy of the group's volumes, best first. A host that can't start the services ranks
    /// last, unless it already has a copy and automatic failover is off. Beyond that, hosts with a copy come first, then hosts
    /// with the fewest instances.
    package func copyCandidateHosts(in hosts: [HostStatusAndLiveness]) -> [String] {
        let volumes = volumes
        func storesCopyOfGroup(_ hostStatus: HostStatus) -> Bool {
            !hostStatus.details.volumeCopies(containingAnyOf: volumes).isEmpty
        }
        func copyHostRankingKey(_ hostStatus: HostStatus) -> (Int, Int, Int, String) {
            let isBarred: Bool =
                reasonMembersCannotStart(on: hostStatus) != nil
                && (takesOver || !storesCopyOfGroup(hostStatus))
            return storesCopyOfGroup(hostStatus)
                ? (isBarred ? 1 : 0, 0, 0, hostStatus.host)
                : (isBarred ? 1 : 0, 1, hostStatus.assignments.count, hostStatus.host)
        }
        return hosts.filter { $0.isAlive && members.map(\.spec.workload).allSatisfy($0.mayRun) }.map(
            \.hostStatus
        ).filter { hostStatus in
            hostStatus.host != home && isSupportedByRelease(of: hostStatus)
                && placementConditionsAreMet(by: hostStatus)
                && (hostStatus.duty == .open || hostStatus.duty == .cordoned && storesCopyOfGroup(hostStatus))
        }.sorted { copyHostRankingKey($0) < copyHostRankingKey($1) }.map(\.host)
    }

    /// Returns the hosts with the newest copies, which receive PostgreSQL's log.
    package func postgresLogRecipientHosts(in hosts: [HostStatusAndLiveness]) -> [String] {
        let holders = hosts.filter { $0.isAlive && $0.hostStatus.host != home }.compactMap { host in
            host.hostStatus.details.volumeCopies(containingAnyOf: volumes).first {
                $0.source == home && $0.epoch >= epoch
            }
            .map { (host: host.hostStatus.host, time: $0.time) }
        }
        return holders.sorted { $0.time > $1.time }.prefix(copies - 1).map(\.host)
    }

    /// Returns the host whose data is newer than the deployment says, or nil. That host must be alive, and be the only one that
    /// has used all the volumes in the latest epoch (a counter of moves between hosts). This happens if the services' former host
    /// changed the deployment during a partition, before learning of the move. If a restore on the deployment's own host, `home`,
    /// has since superseded that data, returns `home` instead, provided that it is alive.
    package func hostWithDataNewerThanOrder(in hosts: [HostStatusAndLiveness]) -> String? {
        let epochs = hosts.map { host in
            (
                host: host,
                epoch: volumes.map { host.hostStatus.details.volumeRecord(of: $0)?.epoch ?? 0 }.min() ?? 0
            )
        }
        guard let latest = epochs.max(by: { $0.epoch < $1.epoch }), latest.epoch > epoch, latest.host.isAlive,
            epochs.count(where: { $0.epoch == latest.epoch }) == 1
        else { return nil }
        guard let own = hosts.first(where: { $0.hostStatus.host == home }),
            hasDataNewer(thanEpoch: latest.epoch, on: own.hostStatus)
        else { return latest.host.hostStatus.host }
        return own.isAlive ? home : nil
    }

    /// Returns whether the data on `host` is newer than the data of `epoch` (a counter of moves between hosts). The check uses
    /// each volume's own history, because restoring a volume in place doesn't change the epoch in the deployment.
    private func hasDataNewer(thanEpoch epoch: UInt64, on host: HostStatus) -> Bool {
        !dataVolumes.isEmpty && !host.hasBlockedVolume(among: dataVolumes)
            && dataVolumes.allSatisfy { host.nextWriteEpoch(of: $0) ?? 0 > epoch }
    }

    package static func highestVolumeEpoch(of volumes: [String], among hosts: [HostStatus]) -> UInt64 {
        let records: [VolumeRecord] = hosts.flatMap(\.details.volumeRecords).filter {
            $0.volumes.contains(where: volumes.contains)
        }
        let lineages: [VolumeLineage] =
            records.flatMap(\.lineages.values)
            + hosts.flatMap { host in volumes.compactMap { host.details.lineages?[$0]?.lineage } }
        return (records.map(\.epoch) + lineages.map(\.point.epoch)).max() ?? 0
    }
}
