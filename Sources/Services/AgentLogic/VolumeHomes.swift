// The homes of volumes during one command: those of the current orders, and those that the command has chosen.

import Identity
import Orders
import Placement
import Workloads

package struct VolumeHomes {
    /// A volume has several homes only in a `VolumeSplit`.
    private var homes: [String: Set<String>] = [:]
    private var ordered: [WorkloadName: PlacedList.Work] = [:]
    private var applied: [WorkloadName: WorkloadSpec] = [:]
    /// For each volume, the applied workloads that mount it.
    private var users: [String: Set<WorkloadName>] = [:]

    /// For each workload that can share its project's snapshots, all those that it would share them with.
    private var projects: [WorkloadName: HomeGroup] = [:]
    /// The home of each workload whose group has been placed.
    var decided: [WorkloadName: String] = [:]
    /// How many new workloads each host has got.
    var chosen: [String: Int] = [:]

    /// - Parameter applied: the specs that are about to be ordered, without the volumes that mesh generates.
    package init(standing works: [PlacedList.Work], applied: [WorkloadSpec]) {
        for work in works where !work.home.isEmpty {
            ordered[work.workload] = work
            note(work.volumes, on: work.home)
        }
        update(applied)
    }

    /// Takes later forms of the applied specs, which have the same volumes.
    package mutating func update(_ specs: [WorkloadSpec]) {
        for spec in specs where spec.needsHome {
            applied[spec.workload] = spec
            for volume in spec.volumes { users[volume, default: []].insert(spec.workload) }
        }
    }

    /// Finds the services that are to share a home, among the applied ones and those that have an order.
    package mutating func findProjects(besides current: [WorkloadSpec], among hosts: [ViewedHost]) {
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
            // A backup without a password gets the key of its destination, but only later in the plan.
            guard let backup = specs[index].placement.data.backup, backup.usedKeyID.isEmpty else { continue }
            let key: String = keys[[specs[index].workload.namespace, backup.repository]] ?? ""
            specs[index].placement.data.backup?.keyID = key
        }
        for (_, members) in ProjectGroups(among: hosts).joinable(specs) {
            let project = HomeGroup(members)
            for spec in members { projects[spec.workload] = project }
        }
    }

    package func project(of name: WorkloadName) -> HomeGroup? { projects[name] }

    /// The host that has most of the volumes of the workload's project; nil if none has a home, or the project may not run there.
    package func projectHome(of name: WorkloadName, _ view: VolumeView) -> String? {
        guard let project = projects[name] else { return nil }
        var known: [String] = project.volumes.compactMap { homes[$0]?.min() }
        // Data may have outlived its orders.
        if known.isEmpty {
            known = project.volumes.compactMap { view.copies(of: [$0], home: "").all.first?.host }
        }
        let counts: [String: Int] = Dictionary(known.map { ($0, 1) }, uniquingKeysWith: +)
        return view.hosts.filter { counts[$0.hostStatus.host] != nil && project.mayStart(on: $0) }.map(
            \.hostStatus.host
        )
        .max { (counts[$0] ?? 0, $1) < (counts[$1] ?? 0, $0) }
    }

    package mutating func note(_ volumes: [String], on home: String) {
        for volume in volumes where !home.isEmpty { homes[volume, default: []].insert(home) }
    }

    /// The hosts that have all of these volumes that have a home; nil if none has one.
    package func hosts(of volumes: [String]) -> Set<String>? {
        let known: [Set<String>] = volumes.compactMap { homes[$0] }
        return known.first.map { known.reduce($0) { $0.intersection($1) } }
    }

    /// The workload, and all applied ones that volumes tie to it. The halves of an existing split are separate groups.
    package func group(of spec: WorkloadSpec) -> HomeGroup {
        var found: [WorkloadName: WorkloadSpec] = [spec.workload: spec]
        var rest: [WorkloadSpec] = [spec]
        while let member = rest.popLast() {
            for volume in member.volumes {
                for name in users[volume] ?? [] where found[name] == nil {
                    guard let other = applied[name], !areApart(member.workload, name, at: volume) else {
                        continue
                    }
                    found[name] = other
                    rest.append(other)
                }
            }
        }
        var group = HomeGroup(Array(found.values))
        let volumes: Set<String> = Set(group.volumes)
        for work in ordered.values where !volumes.isDisjoint(with: work.volumes) {
            if found[work.workload] != nil { group.currentHomes.insert(work.home) }
            if applied[work.workload] == nil { group.others[work.workload] = work.home }
        }
        group.others[spec.workload] = nil
        return group
    }

    private func home(of name: WorkloadName, with volume: String) -> String? {
        ordered[name].flatMap { $0.volumes.contains(volume) ? $0.home : nil }
    }

    private func areApart(_ first: WorkloadName, _ second: WorkloadName, at volume: String) -> Bool {
        Set([first, second].compactMap { home(of: $0, with: volume) }).count == 2
    }

    /// A volume of the group that the current orders place on several hosts.
    func split(in group: HomeGroup) -> VolumeSplit? {
        VolumeSplit.all(in: Array(ordered.values)).first { group.volumes.contains($0.volume) }
    }

    /// A home of each of these volumes that has one.
    func each(of volumes: [String]) -> [(volume: String, host: String)] {
        Set(volumes).sorted().compactMap { volume in homes[volume]?.min().map { (volume, $0) } }
    }
}
