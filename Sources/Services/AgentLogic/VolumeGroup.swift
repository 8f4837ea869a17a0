// Services that share data or their snapshots, with all their volumes. They are paused, copied, moved and started together.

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
    /// As `NAMESPACE/NAME`.
    package var volumes: [String] { Set(members.flatMap(\.spec.volumes)).sorted() }
    /// Those of its volumes that have a lineage.
    package var dataVolumes: [String] { Set(members.flatMap(\.spec.dataVolumes)).sorted() }
    package var mounts: [Mount] { members.flatMap(\.spec.mounts) }
    /// A mount that keeps the group on its home.
    package var fixedMount: Mount? { mounts.first(where: \.isFixed) }
    package var namespace: String { members[0].spec.workload.namespace }
    package var workloads: [String] { members.map(\.spec.workload.description) }
    package var title: String { workloads.joined(separator: ", ") }
    package var copies: Int {
        max(takesOver ? 2 : 1, Int(clamping: members.map(\.spec.placement.data.copies).max() ?? 1))
    }
    package var takesOver: Bool {
        !volumes.isEmpty && members.contains(where: \.spec.placement.data.takesOver)
    }
    package var epoch: UInt64 { members.map(\.spec.placement.data.epoch).max() ?? 0 }

    /// The sets of members that share volumes.
    package var parts: [VolumeGroup] { VolumeGroup.parts(of: members) }
    package var hasSeveralParts: Bool { members.count > 1 && key != nil && parts.count > 1 }
    /// See `ProjectGroups`.
    var key: String? { members.map(\.spec.placement.data.group).first { !$0.isEmpty } }

    /// The volumes and keys that join its members.
    var ties: Set<String> { Set(members.flatMap { VolumeGroup.ties(of: $0.spec) }) }

    package static func all(of members: [Member]) -> [VolumeGroup] { joining(members, by: ties(of:)) }

    private static func ties(of spec: WorkloadSpec) -> [String] {
        let key: String = spec.placement.data.group
        return spec.volumes + (key.isEmpty ? [] : ["\(spec.workload.namespace) \(key)"])
    }

    package static func parts(of members: [Member]) -> [VolumeGroup] { joining(members, by: \.volumes) }

    private static func joining(_ members: [Member], by ties: (WorkloadSpec) -> [String]) -> [VolumeGroup] {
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

    package func part(with volume: String) -> VolumeGroup {
        parts.first { $0.volumes.contains(volume) } ?? self
    }

    /// Whether the files of all members let them run there.
    package func fits(_ host: HostStatus) -> Bool {
        members.allSatisfy { $0.spec.placement.conditions.allSatisfy(host.meets) }
    }

    /// Whether the host's release can have the group's data.
    package func isUnderstood(by host: HostStatus) -> Bool {
        host.details.copiesVolumes
            && (host.details.lineages != nil || !mounts.contains(where: \.isRedirected))
            && (host.details.generation >= HostStatus.Details.projectsGeneration || !hasSeveralParts)
    }

    /// Why that host couldn't start a member, in its own words; nil where it knows of no reason.
    package func obstacle(on host: HostStatus) -> String? {
        members.compactMap { host.refusals[$0.spec.workload] }.first { $0.kind == .obstacle }?.reason
            ?? host.details.copies(of: volumes).map(\.trouble).first { !$0.isEmpty }
    }

    package func claims(on host: HostStatus) -> [HostStatus.Assignment] {
        host.assignments.filter { slot, _ in members.contains { $0.spec.workload == slot.workload } }.map(
            \.value)
    }

    /// The hosts that could have a copy, the best first: those that have one, then those with the least work. A takeover needs a
    /// host that can start the group, so those go first for it.
    package func candidates(among hosts: [ViewedHost]) -> [String] {
        let volumes = volumes
        func hasCopy(_ hostStatus: HostStatus) -> Bool { !hostStatus.details.copies(of: volumes).isEmpty }
        func rank(_ hostStatus: HostStatus) -> (Int, Int, Int, String) {
            let isBarred: Bool = obstacle(on: hostStatus) != nil && (takesOver || !hasCopy(hostStatus))
            return hasCopy(hostStatus)
                ? (isBarred ? 1 : 0, 0, 0, hostStatus.host)
                : (isBarred ? 1 : 0, 1, hostStatus.assignments.count, hostStatus.host)
        }
        return hosts.filter { $0.isAlive && members.map(\.spec.workload).allSatisfy($0.mayRun) }.map(
            \.hostStatus
        ).filter { hostStatus in
            hostStatus.host != home && isUnderstood(by: hostStatus) && fits(hostStatus)
                && (hostStatus.duty == .open || hostStatus.duty == .cordoned && hasCopy(hostStatus))
        }.sorted { rank($0) < rank($1) }.map(\.host)
    }

    /// The hosts with the newest copies, which get PostgreSQL's log.
    package func logHolders(among hosts: [ViewedHost]) -> [String] {
        let holders = hosts.filter { $0.isAlive && $0.hostStatus.host != home }.compactMap { host in
            host.hostStatus.details.copies(of: volumes).first { $0.source == home && $0.epoch >= epoch }
                .map { (host: host.hostStatus.host, time: $0.time) }
        }
        return holders.sorted { $0.time > $1.time }.prefix(copies - 1).map(\.host)
    }

    /// A host that has had all the volumes in a later epoch than the order names: a former home that was cut off has changed
    /// the order before it heard of its successor. It is the home itself if a restore there has replaced that host's data.
    package func hostWithLaterData(among hosts: [ViewedHost]) -> String? {
        let epochs = hosts.map { host in
            (host: host, epoch: volumes.map { host.hostStatus.details.record(of: $0)?.epoch ?? 0 }.min() ?? 0)
        }
        guard let latest = epochs.max(by: { $0.epoch < $1.epoch }), latest.epoch > epoch, latest.host.isAlive,
            epochs.count(where: { $0.epoch == latest.epoch }) == 1
        else { return nil }
        guard let own = hosts.first(where: { $0.hostStatus.host == home }),
            hasReplaced(epoch: latest.epoch, on: own.hostStatus)
        else { return latest.host.hostStatus.host }
        return own.isAlive ? home : nil
    }

    /// A restore on the home leaves the order's epoch as it is, so only the lineages show the later one.
    private func hasReplaced(epoch: UInt64, on host: HostStatus) -> Bool {
        !dataVolumes.isEmpty && !host.waits(for: dataVolumes)
            && dataVolumes.allSatisfy { host.nextEpoch(of: $0) ?? 0 > epoch }
    }

    package static func highestEpoch(of volumes: [String], _ hosts: [HostStatus]) -> UInt64 {
        let records: [VolumeRecord] = hosts.flatMap(\.details.volumeRecords).filter {
            $0.volumes.contains(where: volumes.contains)
        }
        let lineages: [Lineage] =
            records.flatMap(\.lineages.values)
            + hosts.flatMap { host in volumes.compactMap { host.details.lineages?[$0]?.lineage } }
        return (records.map(\.epoch) + lineages.map(\.point.epoch)).max() ?? 0
    }
}
