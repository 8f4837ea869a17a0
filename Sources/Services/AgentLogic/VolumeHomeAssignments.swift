// Tracks which host stores each volume (its home host) during one command. Covers both the deployed volumes and those that the
// command has placed.

import Identity
import Orders
import Placement
import Workloads

package struct VolumeHomeAssignments {
    /// The hosts that store each volume. A volume has several only if its services disagree about the host; see `SplitHomeVolume`.
    private var homes: [String: Set<String>] = [:]
    private var ordered: [WorkloadName: DeployedWorkloadList.PlacedWorkload] = [:]
    private var applied: [WorkloadName: WorkloadSpec] = [:]
    /// For each volume, the applied workloads that mount it.
    private var users: [String: Set<WorkloadName>] = [:]

    /// For each workload that can share a snapshot with others of its project, all workloads that the snapshot would cover.
    private var projects: [WorkloadName: SharedHomeHostGroup] = [:]
    /// For each workload that has been placed so far, the host chosen to store its volumes.
    var decided: [WorkloadName: String] = [:]
    /// The number of new workloads assigned to each host.
    var chosen: [String: Int] = [:]

    /// - Parameter applied: the workloads that are about to be deployed. Their specs may omit the volumes whose files mesh generates.
    package init(standing works: [DeployedWorkloadList.PlacedWorkload], applied: [WorkloadSpec]) {
        for work in works where !work.homeHost.isEmpty {
            ordered[work.workload] = work
            recordHome(work.volumes, on: work.homeHost)
        }
        updateAppliedSpecs(applied)
    }

    /// Replaces the specs that are about to be deployed with updated versions. Each updated spec has the same volumes as before.
    package mutating func updateAppliedSpecs(_ specs: [WorkloadSpec]) {
        for spec in specs where spec.needsHome {
            applied[spec.workload] = spec
            for volume in spec.volumes { users[volume, default: []].insert(spec.workload) }
        }
    }

    /// Finds the services that should share a home host, among the applied ones and those that are already deployed.
    package mutating func findProjectGroups(
        deployedSpecs current: [WorkloadSpec], hosts: [HostStatusAndLiveness]
    ) {
        let namespaces = Set(applied.keys.map(\.namespace))
        var specs: [WorkloadSpec] =
            applied.values
            + current.filter { applied[$0.workload] == nil && namespaces.contains($0.workload.namespace) }
        var keys: [[String]: String] = [:]
        for spec in specs + current {
            guard let backup = spec.placement.data.backup, !backup.usedKeyID.isEmpty else { continue }
            keys[[spec.workload.namespace, backup.repository]] = backup.usedKeyID
        }
        for index in specs.indices {
            specs[index].placement.home = ""
            // Grouping the services needs their backups' key IDs. A backup without a password gets its ID only later, from the
            // deployment plan. So use the ID that the project already has for the same repository.
            guard let backup = specs[index].placement.data.backup, backup.usedKeyID.isEmpty else { continue }
            let key: String = keys[[specs[index].workload.namespace, backup.repository]] ?? ""
            specs[index].placement.data.backup?.keyID = key
        }
        for (_, members) in SharedSnapshotGroupPlanner(among: hosts).largestPossibleSnapshotGroups(
            among: specs)
        {
            let project = SharedHomeHostGroup(members)
            for spec in members { projects[spec.workload] = project }
        }
    }

    package func projectSnapshotGroup(of name: WorkloadName) -> SharedHomeHostGroup? { projects[name] }

    /// Returns the eligible host that has the most volumes of the workload's project, or nil if no eligible host has any.
    package func hostWithMostProjectVolumes(of name: WorkloadName, in view: VolumePlacementView) -> String? {
        guard let project = projects[name] else { return nil }
        var known: [String] = project.volumes.compactMap { homes[$0]?.min() }
        // No volume of the project is assigned to a host, so look for hosts that still have the data. Data may remain after its
        // services are no longer deployed.
        if known.isEmpty {
            known = project.volumes.compactMap { view.rankedCopies(of: [$0], homeHost: "").all.first?.host }
        }
        let counts: [String: Int] = Dictionary(known.map { ($0, 1) }, uniquingKeysWith: +)
        return view.hosts.filter {
            counts[$0.hostStatus.host] != nil && project.isEligibleAsInitialHomeHost($0)
        }.map(
            \.hostStatus.host
        )
        .max { (counts[$0] ?? 0, $1) < (counts[$1] ?? 0, $0) }
    }

    package mutating func recordHome(_ volumes: [String], on home: String) {
        for volume in volumes where !home.isEmpty { homes[volume, default: []].insert(home) }
    }

    /// Returns the hosts to which all of these volumes are assigned. Unassigned volumes are ignored. Returns nil if no volume is
    /// assigned.
    package func commonHomeHosts(of volumes: [String]) -> Set<String>? {
        let known: [Set<String>] = volumes.compactMap { homes[$0] }
        return known.first.map { known.reduce($0) { $0.intersection($1) } }
    }

    /// Returns the workload together with all workloads being deployed that share volumes with it. Two workloads stay in separate
    /// groups if they already store a shared volume on different hosts; see `SplitHomeVolume`.
    package func homeGroup(of spec: WorkloadSpec) -> SharedHomeHostGroup {
        var found: [WorkloadName: WorkloadSpec] = [spec.workload: spec]
        var rest: [WorkloadSpec] = [spec]
        while let member = rest.popLast() {
            for volume in member.volumes {
                for name in users[volume] ?? [] where found[name] == nil {
                    guard let other = applied[name],
                        !haveDifferentHomeHosts(member.workload, name, forVolume: volume)
                    else {
                        continue
                    }
                    found[name] = other
                    rest.append(other)
                }
            }
        }
        var group = SharedHomeHostGroup(Array(found.values))
        let volumes: Set<String> = Set(group.volumes)
        for work in ordered.values where !volumes.isDisjoint(with: work.volumes) {
            if found[work.workload] != nil { group.currentHomes.insert(work.homeHost) }
            if applied[work.workload] == nil { group.others[work.workload] = work.homeHost }
        }
        group.others[spec.workload] = nil
        return group
    }

    private func homeHost(of name: WorkloadName, usingVolume volume: String) -> String? {
        ordered[name].flatMap { $0.volumes.contains(volume) ? $0.homeHost : nil }
    }

    private func haveDifferentHomeHosts(
        _ first: WorkloadName, _ second: WorkloadName, forVolume volume: String
    ) -> Bool {
        Set([first, second].compactMap { homeHost(of: $0, usingVolume: volume) }).count == 2
    }

    /// Returns a volume of the group that the deployed services store on several different hosts, or nil if there is none.
    func homeConflict(in group: SharedHomeHostGroup) -> SplitHomeVolume? {
        SplitHomeVolume.conflicts(in: Array(ordered.values)).first { group.volumes.contains($0.volume) }
    }

    /// Returns one home host for each of these volumes that has any.
    func homeHosts(of volumes: [String]) -> [(volume: String, host: String)] {
        Set(volumes).sorted().compactMap { volume in homes[volume]?.min().map { (volume, $0) } }
    }
}
