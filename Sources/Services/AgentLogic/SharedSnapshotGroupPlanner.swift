// Decides which services of a project share their snapshots, so that their data is restored to one point in time.
//
// Theory of operation
//
//   Services that share a volume form one inseparable part. Parts with the same group key in their deployment orders form a
//   group. The key is needed because all hosts must agree on the groups, including hosts that can't decrypt those deployment
//   orders. The planner writes the keys, and a manager's agent corrects them after a move, an upgrade or a change of hosts.

import Identity
import Placement
import Primitives
import Workloads

package struct SharedSnapshotGroupPlanner {
    private let hosts: [HostStatusAndLiveness]

    /// - Parameter hosts: the domain's hosts; empty on a standalone host.
    package init(among hosts: [HostStatusAndLiveness]) { self.hosts = hosts }

    /// Returns the group key that each workload should have; workloads with the same nonempty key are snapshotted together. Omits
    /// any namespace that has an encrypted deployment that this host can't read.
    package func groupKeys(for specs: [WorkloadSpec]) -> [WorkloadName: String] {
        let sealed = Set(specs.filter(\.isOutline).map(\.workload.namespace))
        let readable: [WorkloadSpec] = specs.filter { !sealed.contains($0.workload.namespace) }
        var keys: [WorkloadName: String] = [:]
        for spec in readable { keys[spec.workload] = "" }
        for (key, members) in largestPossibleSnapshotGroups(among: readable) {
            for spec in members { keys[spec.workload] = key }
        }
        return keys
    }

    /// Returns the workloads of each snapshot group whose members disagree about which host stores their volumes. Each service is
    /// deployed separately, so a move to another host may have reached only some members. An agent process then completes the
    /// move, or removes the key that forms the group.
    package static func specsInGroupsWithSeveralHomes(in specs: [WorkloadSpec]) -> [WorkloadSpec] {
        let keyed: [WorkloadSpec] = specs.filter { !$0.placement.data.group.isEmpty }
        return Dictionary(grouping: keyed) { [$0.workload.namespace, $0.placement.data.group] }.values
            .filter { Set($0.map(\.placement.home)).count > 1 }.joined().sorted { $0.workload < $1.workload }
    }

    /// Returns the largest sets of services that can be snapshotted together. The services of a set store their volumes on the
    /// same host, and grouping them must not leave any service with fewer hosts for copies of its volumes.
    package func largestPossibleSnapshotGroups(among specs: [WorkloadSpec]) -> [(
        key: String, members: [WorkloadSpec]
    )] {
        guard specs.contains(where: \.placement.data.isProtected),
            hosts.allSatisfy({ $0.hostStatus.details.generation >= HostStatus.Details.projectsGeneration })
        else { return [] }
        let members: [VolumeGroup.Member] = specs.sorted { $0.workload < $1.workload }.map {
            VolumeGroup.Member(spec: $0, isStopped: false, turn: 0)
        }
        let parts: [VolumeGroup] = VolumeGroup.volumeSharingSubgroups(of: members).filter {
            $0.sharesProjectSnapshots && $0.fixedMount == nil
        }
        var found: [(key: String, members: [WorkloadSpec])] = []
        for (_, project) in Dictionary(grouping: parts, by: \.project).sorted(by: { $0.key < $1.key }) {
            var destinations: [[String]] = []
            for case let found? in project.map(SharedSnapshotGroupPlanner.backupDestination)
            where !destinations.contains(found) {
                destinations.append(found)
            }
            // The key includes `takesOver` (automatic failover). A program that was started without a failover lease would be
            // restarted if it joined a group that has one. The backup destination is represented by its index, not by its
            // password, because the resulting key isn't encrypted.
            func snapshotGroupKey(of part: VolumeGroup) -> String {
                let number: Int? = SharedSnapshotGroupPlanner.backupDestination(of: part).flatMap(
                    destinations.firstIndex)
                let destination: String = destinations.count < 2 ? "" : number.map { "\($0)" } ?? ""
                return VolumeRecord.shortHash(
                    of: [part.project, "\(part.takesOver)", destination]
                        + (part.sync.isEnabled ? ["sync"] : []))
            }
            let alike = Dictionary(grouping: project) { [$0.home, snapshotGroupKey(of: $0)] }
            for (_, same) in alike.sorted(by: { $0.key.lexicographicallyPrecedes($1.key) }) {
                let joined: [VolumeGroup] = largestSubsetSharingEnoughHosts(of: same)
                if joined.count > 1 {
                    found.append((snapshotGroupKey(of: same[0]), joined.flatMap(\.members).map(\.spec)))
                }
            }
        }
        return found
    }

    /// Returns the backup repository and backup key ID of a set of services that share volumes. Two sets that both have backups
    /// are snapshotted together only if both values match, so that each service's backups still open with the key that the user
    /// chose for that service.
    private static func backupDestination(of part: VolumeGroup) -> [String]? {
        part.backups.first.map { [$0.repository, $0.usedKeyID] }
    }

    private func largestSubsetSharingEnoughHosts(of parts: [VolumeGroup]) -> [VolumeGroup] {
        let allowed: [Set<String>] = parts.map { part in
            let able: [HostStatusAndLiveness] = hosts.filter {
                part.placementConditionsAreMet(by: $0.hostStatus)
                    && part.members.map(\.spec.workload).allSatisfy($0.mayRun)
            }
            return Set(able.map(\.hostStatus.host))
        }
        let needed: [Int] = zip(parts, allowed).map { min($0.copies, $1.count) }
        var best: [Int] = []
        for first in parts.indices where parts.count - first > best.count {
            var (chosen, common, count): ([Int], Set<String>, Int) = ([first], allowed[first], needed[first])
            for next in parts.indices.dropFirst(first + 1) {
                let rest: Set<String> = common.intersection(allowed[next])
                guard rest.count >= max(count, needed[next]) else { continue }
                (chosen, common, count) = (chosen + [next], rest, max(count, needed[next]))
            }
            if chosen.count > best.count { best = chosen }
        }
        return best.map { parts[$0] }
    }
}

extension VolumeGroup {
    /// The project that these services belong to, which is their namespace. In the default namespace, each source file counts as
    /// a separate project.
    var project: String {
        let file: Substring = members[0].spec.source.split(separator: "/").last ?? ""
        return namespace == "default" ? "\(namespace)/\(file)" : namespace
    }

    /// Whether these services should be snapshotted together with the rest of their project, so that all are restored to the same
    /// point in time. This applies only to services whose data has copies or backups.
    var sharesProjectSnapshots: Bool {
        members.contains { $0.spec.placement.data.isProtected } && !dataVolumes.isEmpty
            && !members.contains { $0.spec.placement.data.isIndependent || $0.spec.isStatefulSetMember }
    }

    /// Returns whether these services get `sync` from other services, because the two are to be snapshotted together.
    package func inheritsSync(from other: VolumeGroup) -> Bool {
        sync != .off && project == other.project && takesOver == other.takesOver && sharesProjectSnapshots
            && other.sharesProjectSnapshots
    }

    /// Returns the project's other services that should be snapshotted together with this group, but aren't. Their data may be
    /// restored to a different point in time.
    package func servicesNotSharingSnapshots(among groups: [VolumeGroup]) -> [String] {
        guard sharesProjectSnapshots else { return [] }
        return groups.filter {
            $0.project == project && $0.workloads != workloads && $0.sharesProjectSnapshots
        }
        .flatMap(\.workloads).sorted()
    }
}

extension WorkloadSpec {
    /// Whether the workload looks like a member of a StatefulSet. Such members replicate their data themselves, and belong on
    /// different hosts.
    fileprivate var isStatefulSetMember: Bool {
        let words: [Substring] = workload.name.split(separator: "-")
        return networks.isEmpty && words.count > 1 && words[words.count - 1].allSatisfy(\.isNumber)
    }
}

extension VolumePlacementView {
    /// Returns the sets of services that fail over separately when the host that stores the group's volumes, or its data, is
    /// lost. The group splits only if copies exist, but no copy holds all of the group's data. Services that share volumes stay
    /// together.
    package func subgroupsFailingOverSeparately(of group: VolumeGroup) -> [VolumeGroup] {
        guard group.hasSeveralParts, !group.home.isEmpty else { return [group] }
        let atHome: [String: VolumeIdentityRecord] = status(of: group.home)?.details.lineages ?? [:]
        guard !isAlive(group.home) || group.volumes.contains(where: { atHome[$0]?.hold != nil }) else {
            return [group]
        }
        let statuses: [HostStatus] = hosts.map(\.hostStatus) + list.formerStatuses
        // Also count a volume that has a copy, if programs are blocked from starting on the original. The host with the original
        // may no longer list the volume, because that host's volume records are lost with its disk.
        let needed: [String] = group.volumes.filter { volume in
            statuses.contains { $0.details.volumeRecord(of: volume) != nil }
                || atHome[volume]?.hold != nil
                    && statuses.contains { !$0.details.volumeCopies(containingAnyOf: [volume]).isEmpty }
        }
        func hostHasCopyOrNewerEpoch(_ volumes: [String], _ status: HostStatus) -> Bool {
            status.details.volumeCopies(containingAnyOf: volumes).contains {
                volumes.allSatisfy($0.volumes.contains)
            }
                || volumes.allSatisfy { volume in
                    status.details.lineages?[volume]?.chosenOver != nil
                        || status.details.volumeRecord(of: volume).map { $0.epoch > group.epoch } == true
                }
        }
        let others: [HostStatus] = hosts.map(\.hostStatus).filter { $0.host != group.home }
        guard !others.contains(where: { hostHasCopyOrNewerEpoch(needed, $0) }) else { return [group] }
        // Include the host that stores the volumes, if it is alive. If that host was restored from an older disk, it can have
        // copies from before the volumes moved there.
        let holders: [HostStatus] = hosts.filter { $0.isAlive || $0.hostStatus.host != group.home }
            .map(\.hostStatus)
        let hasPartialCopy: Bool = holders.contains {
            !$0.details.volumeCopies(containingAnyOf: needed).isEmpty && !hostHasCopyOrNewerEpoch(needed, $0)
        }
        return hasPartialCopy ? group.parts : [group]
    }
}
