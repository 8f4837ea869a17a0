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

    /// Returns the snapshot group key that each workload should have. Omits namespaces with encrypted deployment orders that this
    /// host can't read.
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

    /// Returns the workloads that share a group key with a workload that has a different home host. Each service has its own
    /// deployment order, so a change of the home host may have reached only some services. An agent then completes the change, or
    /// removes the key.
    package static func specsInGroupsWithSeveralHomes(in specs: [WorkloadSpec]) -> [WorkloadSpec] {
        let keyed: [WorkloadSpec] = specs.filter { !$0.placement.data.group.isEmpty }
        return Dictionary(grouping: keyed) { [$0.workload.namespace, $0.placement.data.group] }.values
            .filter { Set($0.map(\.placement.home)).count > 1 }.joined().sorted { $0.workload < $1.workload }
    }

    /// Returns the largest sets of services that have the same home host and can form a snapshot group without any service having
    /// fewer hosts for its volume copies.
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
            // The key includes `takesOver`, because joining a group with automatic failover would restart a program that was
            // started without a lease. Group keys aren't encrypted, so a backup destination is represented by its index, not by
            // its password.
            func snapshotGroupKey(of part: VolumeGroup) -> String {
                let number: Int? = SharedSnapshotGroupPlanner.backupDestination(of: part).flatMap(
                    destinations.firstIndex)
                let destination: String = destinations.count < 2 ? "" : number.map { "\($0)" } ?? ""
                return VolumeRecord.shortHash(of: [part.project, "\(part.takesOver)", destination])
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

    /// Returns the backup repository and key ID of a part (services that share volumes). Parts are grouped only if they have the
    /// same repository and key, so that each service's backups can still be opened with the key that the user chose for that
    /// service.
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
    /// The project that the group belongs to: its namespace. In the default namespace, each file is a separate project.
    var project: String {
        let file: Substring = members[0].spec.source.split(separator: "/").last ?? ""
        return namespace == "default" ? "\(namespace)/\(file)" : namespace
    }

    /// Whether the group's data has copies or backups, and should be restored to the same point in time as the rest of its project.
    var sharesProjectSnapshots: Bool {
        members.contains { $0.spec.placement.data.isProtected } && !dataVolumes.isEmpty
            && !members.contains { $0.spec.placement.data.isIndependent || $0.spec.isStatefulSetMember }
    }

    /// Returns the other services of the project whose data may be restored to a different point in time.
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
    /// Returns the subgroups that fail over separately when the group's home host, or that host's data, is lost. The group splits
    /// into parts (services that share volumes) only if copies exist, but no copy holds all of the group's data.
    package func subgroupsFailingOverSeparately(of group: VolumeGroup) -> [VolumeGroup] {
        guard group.hasSeveralParts, !group.home.isEmpty else { return [group] }
        let atHome: [String: VolumeIdentityRecord] = status(of: group.home)?.details.lineages ?? [:]
        guard !isAlive(group.home) || group.volumes.contains(where: { atHome[$0]?.hold != nil }) else {
            return [group]
        }
        let statuses: [HostStatus] = hosts.map(\.hostStatus) + list.formerStatuses
        // Also count a volume that has a copy and is blocked from starting on its home host. The home host's volume records are
        // lost if its disk is lost.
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
        // Include the home host if it is alive. A home host that was restored from an older disk can hold copies from before it
        // became the home.
        let holders: [HostStatus] = hosts.filter { $0.isAlive || $0.hostStatus.host != group.home }
            .map(\.hostStatus)
        let hasPartialCopy: Bool = holders.contains {
            !$0.details.volumeCopies(containingAnyOf: needed).isEmpty && !hostHasCopyOrNewerEpoch(needed, $0)
        }
        return hasPartialCopy ? group.parts : [group]
    }
}
