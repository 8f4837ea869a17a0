// Connects the leases of services with `sync` to their volume servers: tells each server which volumes have synchronous copies,
// and tells the leases which copies are in sync. `VolumeSyncPolicy` describes the exchange.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class SyncPolicyWriter {
    /// Services with this home host that share volumes or snapshots.
    private struct ServiceGroup {
        let works: [DeployedWorkloadList.PlacedWorkload]
        let volumes: Set<String>
        let mode: VolumeSyncMode
    }

    private let paths: MeshPaths
    private var groups: [ServiceGroup] = []
    /// The policies that are on disk, by project.
    private var stored: [String: VolumeSyncPolicy] = [:]
    /// The projects whose policy couldn't be written. Their services with `sync` must not start.
    private(set) var unwrittenProjects: Set<String> = []
    /// The copies that each workload's lease should list. A workload without an entry keeps its list.
    private(set) var wantedCopies: [WorkloadName: Set<SyncedCopy>] = [:]

    init(paths: MeshPaths) {
        self.paths = paths
        let suffix: String = VolumeServerPaths.policySuffix
        for name in FileBytes.entryNames(inDirectory: server(of: "").serversDirectory)
        where name.hasSuffix(suffix) {
            let project = String(name.dropLast(suffix.count))
            stored[project] =
                FileBytes.read(server(of: project).policy).flatMap { try? VolumeSyncPolicy(canonical: $0) }
                ?? VolumeSyncPolicy()
        }
    }

    /// Whether no service on this host has `sync`, or has had it.
    var isUnused: Bool { stored.isEmpty && !groups.contains(where: \.mode.isEnabled) }

    /// Whether the policies need an update only when the deployments or the leases change.
    var isSettled: Bool {
        unwrittenProjects.isEmpty
            && stored.allSatisfy { project, policy in
                policy.volumes.keys.allSatisfy { name in
                    groups.contains { $0.volumes.contains("\(project)/\(name)") }
                }
            }
    }

    /// Returns whether the workload must reach its volumes through the volume server.
    func isSynchronous(_ name: WorkloadName) -> Bool { group(of: name)?.mode.isEnabled == true }

    /// Finds the groups that have `sync`, or whose volumes are still in a policy.
    func updateGroups(_ works: [DeployedWorkloadList.PlacedWorkload], host: String) {
        let projects = Set(works.filter(\.placement.data.sync.isEnabled).map(\.workload.namespace)).union(
            stored.keys)
        var rest = works.filter {
            $0.homeHost == host && projects.contains($0.workload.namespace) && !$0.volumes.isEmpty
        }
        groups = []
        while let first = rest.popLast() {
            var members: [DeployedWorkloadList.PlacedWorkload] = [first]
            while let index = rest.firstIndex(where: { members.contains(where: $0.sharesSnapshots) }) {
                members.append(rest.remove(at: index))
            }
            let modes: [VolumeSyncMode] = members.map(\.placement.data.sync)
            groups.append(
                ServiceGroup(
                    works: members, volumes: Set(members.flatMap(\.volumes)),
                    mode: [.strict, .on, .off].first(where: modes.contains) ?? .unset))
        }
    }

    /// Writes the policies, and determines `wantedCopies`. Must be called before and after the leases change.
    ///
    /// - Parameter isRetained: whether a volume that no longer has its home here must stay in its policy.
    func update(
        _ leases: [WorkloadName: FailoverLease], isRetained: (String) -> Bool, _ log: (String) -> Void
    ) {
        var policies: [String: VolumeSyncPolicy] = [:]
        for (project, policy) in stored {
            policies[project, default: VolumeSyncPolicy()].volumes = policy.volumes.filter {
                isRetained("\(project)/\($0.key)")
            }
        }
        let claims: [Set<SyncedCopy>?] = groups.map(copiesInSync)
        for (group, claimed) in zip(groups, claims) {
            for volume in group.volumes {
                policies[group.works[0].workload.namespace, default: VolumeSyncPolicy()].volumes[
                    VolumeServerPaths.shortName(of: volume)] = entry(
                        of: volume, in: group, claimed: claimed ?? [], leases)
            }
        }
        for (project, policy) in policies { store(policy, of: project, log) }

        wantedCopies = [:]
        for (group, claimed) in zip(groups, claims) {
            // The second reading comes after the policy was written, so the server can't have stopped waiting unnoticed.
            guard let claimed, let again = claimed.isEmpty ? [] : copiesInSync(of: group) else { continue }
            let wanted: Set<SyncedCopy> = group.volumes.reduce(claimed.intersection(again)) {
                $0.intersection(storedEntry(of: $1)?.vouched ?? [])
            }
            for work in group.works { wantedCopies[work.workload] = wanted }
        }
    }

    /// The status of each volume in a policy, for the other hosts.
    var statuses: [String: VolumeSyncStatus] {
        var found: [String: VolumeSyncStatus] = [:]
        for (project, policy) in stored {
            let isRunning: Bool = FileBytes.isLocked(server(of: project).lock)
            for (name, entry) in policy.volumes {
                var status: VolumeSyncStatus =
                    readStatus(of: "\(project)/\(name)") ?? VolumeSyncStatus(.catchingUp, since: 0)
                if !isRunning, status.phase != .failed { status.phase = .idle }
                found["\(project)/\(name)"] =
                    entry.mode.isEnabled ? status : VolumeSyncStatus(.dropped, since: 0)
            }
        }
        return found
    }

    private func server(of name: String) -> VolumeServerPaths { VolumeServerPaths(of: name, paths) }

    private func group(of name: WorkloadName) -> ServiceGroup? {
        groups.first { $0.works.contains { $0.workload == name } }
    }

    private func storedEntry(of volume: String) -> VolumeSyncPolicy.Entry? {
        stored[server(of: volume).project]?.volumes[VolumeServerPaths.shortName(of: volume)]
    }

    private func readStatus(of volume: String) -> VolumeSyncStatus? {
        VolumeSyncStatus(file: FileBytes.read(server(of: volume).status(of: volume)))
    }

    /// Returns the copies that the server reports as in sync for the whole group, or nil if no server is running. Without a
    /// server nothing is written, and the status files may come from a disk that was set back.
    private func copiesInSync(of group: ServiceGroup) -> Set<SyncedCopy>? {
        guard group.mode.isEnabled else { return [] }
        guard FileBytes.isLocked(server(of: group.works[0].workload.namespace).lock) else { return nil }
        // A volume has no status until its first launch.
        let lists: [Set<SyncedCopy>] = group.volumes.compactMap { readStatus(of: $0)?.copies }
        return lists.first.map { lists.reduce($0) { $0.intersection($1) } }
    }

    private func entry(
        of volume: String, in group: ServiceGroup, claimed: Set<SyncedCopy>,
        _ leases: [WorkloadName: FailoverLease]
    ) -> VolumeSyncPolicy.Entry? {
        let former: VolumeSyncPolicy.Entry? = storedEntry(of: volume)
        guard group.mode.isEnabled else {
            return group.mode == .unset && former != nil ? VolumeSyncPolicy.Entry(.unset) : nil
        }
        var vouched: Set<SyncedCopy> = []
        for work in group.works where work.placement.data.lease != nil {
            let lease: FailoverLease? = leases[work.workload]
            vouched.formUnion(claimed.union(lease?.record.voters.syncedCopies ?? []))
            if lease?.areVotersConfirmed != true { vouched.formUnion(former?.vouched ?? []) }
        }
        return VolumeSyncPolicy.Entry(group.mode, vouched: vouched)
    }

    private func store(_ policy: VolumeSyncPolicy, of project: String, _ log: (String) -> Void) {
        let (files, former) = (server(of: project), stored[project] ?? VolumeSyncPolicy())
        guard policy != former || policy.volumes.isEmpty && stored[project] != nil else {
            unwrittenProjects.remove(project)
            return
        }
        // A status is void once the volume may have been written without the server.
        for name in Set(policy.volumes.keys).union(former.volumes.keys)
        where policy.isEnabled(for: name) != former.isEnabled(for: name) {
            unlink(files.status(of: name))
        }
        do throws(RunnerFailure) {
            if policy.volumes.isEmpty {
                try performWriteOrThrowRunnerFailure(FileBytes.remove(files.policy))
            } else {
                try makePrivateDirectory(paths.volumesDirectory)
                try makePrivateDirectory(files.serversDirectory)
                try performWriteOrThrowRunnerFailure(FileBytes.replace(files.policy, with: policy.encoded()))
            }
            stored[project] = policy.volumes.isEmpty ? nil : policy
            unwrittenProjects.remove(project)
        } catch {
            if unwrittenProjects.insert(project).inserted {
                log("cannot update the sync settings of \(project): \(error)")
            }
        }
    }
}

extension DeployedWorkloadList.PlacedWorkload {
    /// Returns whether the two workloads share a volume, or have the same snapshot group.
    func sharesSnapshots(with other: Self) -> Bool {
        volumes.contains(where: other.volumes.contains)
            || !placement.data.group.isEmpty && placement.data.group == other.placement.data.group
                && workload.namespace == other.workload.namespace
    }
}
