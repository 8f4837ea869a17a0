// Chooses the home of a workload that must never run twice. Its order names one host, so that no other takes over by itself.
//
// Workloads that share volumes get one home together. They run where their newest data is, whether that host answers or
// not. Without that data they start only by `mesh hosts drain HOST --off`, typed by a person who has read how old the other copy
// is (`Succession`).

import Identity
import Orders
import Placement
import Workloads

package struct HomeChoice {
    package enum Refusal: Error {
        /// That host runs a workload of the name for itself alone.
        case runsAlone(on: String)
        /// A mount stays on that host, and the volumes are on another.
        case fixedMount(on: String)
        case severalHomes([(volume: String, host: String)])
        /// Too few hosts answer. The holder is a silent host that may have gone on with its copy.
        case minority(living: Int, of: Int, holder: String?)
        case newestIsCopy(VolumeRecord, on: String)
        /// The data is on a host where the file doesn't let the workload run.
        case barredData(on: String)
        case noHost
        /// No host suits all services that share the volumes. The host is the one that the volumes are tied to, if there is one.
        case noCommonHost([WorkloadName], volumes: [String], host: String?)
        case split(VolumeSplit)
    }

    private let view: VolumeView

    package init(_ view: VolumeView) { self.view = view }

    /// Names the host of a spec and of its group: that of their data, the former one, or the one with the fewest workloads.
    package func settle(_ spec: inout WorkloadSpec, former: WorkloadSpec?, _ homes: inout VolumeHomes)
        throws(Refusal)
    {
        if former == nil { try refuseSecond(of: spec) }
        if homes.decided[spec.workload] == nil {
            // In a dry run, an order that this host is about to share with the domain isn't among the current ones.
            if let former { homes.note(former.volumes, on: former.placement.home) }
            let group: HomeGroup = homes.group(of: spec)
            let home: String = try home(of: group, former: former, homes)
            for name in group.members { homes.decided[name] = home }
        }
        let home: String = homes.decided[spec.workload] ?? ""
        let highest: UInt64 = VolumeGroup.highestEpoch(of: spec.volumes, view.hosts.map(\.hostStatus))
        let epoch: UInt64 = former?.placement.data.epoch ?? 0
        let keepsData: Bool = former?.volumes.contains(where: spec.volumes.contains) == true
        spec.placement.isExclusive = true
        spec.placement.data.epoch = keepsData ? epoch : max(epoch, highest)
        spec.placement.data.leaseOrigin = former?.placement.data.leaseOrigin
        spec.placement.data.group = former?.placement.data.group ?? ""
        spec.placement.home = home
        spec.placement.data.homeMachine = former?.placement.data.homeMachine ?? 0
        if former?.placement.home != home { spec.setHome(to: home, among: view.hosts) }
        homes.note(spec.volumes, on: home)
        if former == nil { homes.chosen[home, default: 0] += 1 }
    }

    /// Gives earlier versions, which are to replace the later ones, the homes of their own data.
    package func settle(returning versions: [(earlier: WorkloadSpec, later: WorkloadSpec)]) throws(Refusal)
        -> [WorkloadSpec]
    {
        var specs: [WorkloadSpec] = versions.map(\.earlier)
        var works: [PlacedList.Work] = view.list.works
        for (index, later) in versions.map(\.later).enumerated() {
            specs[index].inheritRoles(of: later)
            var work = PlacedList.Work(later.workload)
            (work.placement, work.volumes) = (later.placement, later.volumes)
            works = works.filter { $0.workload != later.workload } + [work]
        }
        var homes = VolumeHomes(standing: works, applied: specs)
        for index in specs.indices where specs[index].needsHome {
            try settle(&specs[index], former: versions[index].later, &homes)
        }
        return specs
    }

    /// After `mesh rm` no order tells whether a host that is cut off has gone on with a copy.
    private func refuseSecond(of spec: WorkloadSpec) throws(Refusal) {
        let all: [ViewedHost] = view.hosts
        if let other = all.first(where: { $0.hostStatus.details.own.contains(spec.workload) }) {
            throw .runsAlone(on: other.hostStatus.host)
        }
        guard case let voters = all.deciding(on: [spec.workload]), !voters.isMajorityAlive,
            let holder = all.first(where: {
                !$0.isAlive && !$0.hostStatus.details.copies(of: spec.volumes).isEmpty
            })
        else { return }
        throw .minority(
            living: voters.count(where: \.isAlive), of: voters.count, holder: holder.hostStatus.host)
    }

    private func firstFit(_ names: [String], for group: HomeGroup) -> String? {
        names.first { view.status(of: $0).map(group.fits) == true }
    }

    private func home(of group: HomeGroup, former: WorkloadSpec?, _ homes: VolumeHomes) throws(Refusal)
        -> String
    {
        let all: [WorkloadName] = (group.members + group.others.keys).sorted()
        func conflict(at host: String?) -> Refusal { .noCommonHost(all, volumes: group.volumes, host: host) }
        let home: String
        do throws(Refusal) { home = try preferredHome(of: group, former: former, homes) } catch {
            if all.count > 1, case .barredData(let host) = error { throw conflict(at: host) }
            if all.count > 1, case .noHost = error { throw conflict(at: nil) }
            throw error
        }
        if let fixed = group.fixedHosts.subtracting([home]).min() {
            throw all.count > 1 ? conflict(at: fixed) : .fixedMount(on: fixed)
        }
        // Other services that have the volumes aren't part of this command, so they can't follow.
        if !group.others.isEmpty, !group.others.values.contains(home) {
            throw conflict(at: group.others.values.min())
        }
        return home
    }

    private func preferredHome(of group: HomeGroup, former: WorkloadSpec?, _ homes: VolumeHomes)
        throws(Refusal) -> String
    {
        let fixed: String? = group.fixedHosts.min()
        if let common = homes.hosts(of: group.volumes) {
            let tied: Set<String> =
                group.currentHomes.isEmpty ? common : common.intersection(group.currentHomes)
            let split: VolumeSplit? = homes.split(in: group)
            guard tied.count == 1, let host = tied.first else {
                throw split.map(Refusal.split) ?? .severalHomes(homes.each(of: group.volumes))
            }
            if host == fixed || firstFit([host], for: group) != nil { return host }
            if let split { throw .split(split) }
            // The directory of a new bind ties its volume to a host before that host reports any data.
            if group.currentHomes.isEmpty, view.status(of: host) != nil { throw .barredData(on: host) }
            return try choose(for: group, after: host)
        }
        if let there = try dataHome(of: group, after: "") ?? fixed { return there }
        let running: [String] = view.hosts.filter { host in
            host.isAlive && host.hostStatus.assignments.keys.contains { group.members.contains($0.workload) }
        }.map(\.hostStatus.host)
        let before: String = former?.placement.home ?? ""
        // Without volumes, the only data is what the first instance has changed in the image's files, even if it is stopped.
        let first: [String] = view.hosts.filter { host in
            host.isAlive && group.volumes.isEmpty
                && host.hostStatus.details.instances?.contains {
                    group.members.map { Slot($0) }.contains($0.slot)
                } == true
        }.map(\.hostStatus.host)
        if let known = firstFit([before] + first + running, for: group) { return known }
        if let shared = projectHome(of: group, homes) { return shared }
        return try choose(for: group, after: before, chosen: homes.chosen)
    }

    /// A host for new volumes on which the rest of their project has its data, or could have it.
    private func projectHome(of group: HomeGroup, _ homes: VolumeHomes) -> String? {
        guard let project = homes.project(of: group.members[0]),
            view.hosts.deciding(on: group.members).isMajorityAlive
        else { return nil }
        return homes.projectHome(of: group.members[0], view)
            ?? (try? HomeChoice.free(for: project, view.hosts, chosen: homes.chosen))
    }

    /// - Parameters:
    ///   - former: the group's home until now.
    ///   - refused: hosts that can't have the group.
    ///   - chosen: how many workloads each host is about to get.
    package func choose(
        for group: HomeGroup, after former: String = "", but refused: Set<String> = [],
        chosen: [String: Int] = [:]
    ) throws(Refusal) -> String {
        if let there = try dataHome(of: group, after: former) { return there }
        return try HomeChoice.free(for: group, view.hosts, but: refused, chosen: chosen)
    }

    /// The host with the newest data of the volumes; nil if there is none yet.
    private func dataHome(of group: HomeGroup, after former: String) throws(Refusal) -> String? {
        guard !group.volumes.isEmpty else { return nil }
        let copies: [VolumeCopies.Copy] = view.copies(of: group.volumes, home: former).all
        // A former home that is no longer known still has the data.
        guard
            former.isEmpty || view.status(of: former) != nil || copies.contains(where: { $0.host == former })
        else { return former }
        guard let newest = copies.first else { return nil }
        if let held = newest.held { throw .newestIsCopy(held, on: newest.host) }
        let equal: [String] = copies.filter { $0.held == nil && $0.usedAt == newest.usedAt }.map(\.host)
        guard
            let home = equal.first(where: { view.status(of: $0) == nil || firstFit([$0], for: group) != nil })
        else {
            throw .barredData(on: newest.host)
        }
        return home
    }

    /// The host with the fewest workloads that may have the group.
    static func free(
        for group: HomeGroup, _ hosts: [ViewedHost], but refused: Set<String> = [],
        chosen: [String: Int] = [:]
    ) throws(Refusal) -> String {
        let voters: [ViewedHost] = hosts.deciding(on: group.members)
        guard voters.isMajorityAlive else {
            throw .minority(living: voters.count(where: \.isAlive), of: voters.count, holder: nil)
        }
        let free: [HostStatus] = hosts.filter(group.mayStart).map(\.hostStatus).filter {
            !refused.contains($0.host)
        }
        func load(_ host: HostStatus) -> (Int, String) {
            (host.assignments.count + chosen[host.host, default: 0], host.host)
        }
        guard let best = free.min(by: { load($0) < load($1) }) else { throw .noHost }
        return best.host
    }
}

extension WorkloadSpec {
    /// A workload needs a home if it has data, or is marked exclusive.
    package var needsHome: Bool {
        placement.count != .eachHost && (placement.isExclusive || !volumes.isEmpty)
    }

    /// Names a home, with the machine that has that name now.
    package mutating func setHome(to home: String, among hosts: [ViewedHost]) {
        placement.home = home
        guard !volumes.isEmpty else { return }
        placement.data.homeMachine =
            hosts.first { $0.hostStatus.host == home }?.hostStatus.details.machine ?? 0
    }
}
