// Chooses the home of a workload that must never run twice. Its order names one host, so that no other takes over by itself.
//
// A workload with volumes runs where their newest data is, whether that host answers or not. Without that data it starts only by
// `mesh hosts drain HOST --off`, typed by a person who has read how old the other copy is (`Succession`).

import Identity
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
    }

    private let view: VolumeView

    package init(_ view: VolumeView) { self.view = view }

    /// Names the host of a spec: that of its data, the former one, or the one with the fewest workloads.
    package func settle(_ spec: inout WorkloadSpec, former: WorkloadSpec?, _ homes: inout VolumeHomes)
        throws(Refusal)
    {
        let name: WorkloadName = spec.workload
        if former == nil { try refuseSecond(of: spec) }
        let running: ViewedHost? = view.hosts.first {
            $0.isAlive && $0.hostStatus.assignments.keys.contains { $0.workload == name }
        }
        let known: [String] = [former?.placement.home, running?.hostStatus.host].compactMap { $0 }
        let fixed: String? = spec.mounts.filter(\.isFixed).compactMap(\.origin?.host).first { !$0.isEmpty }
        let gained: String? = try homeOfNewVolumes(of: spec, former: former, homes)
        let home: String =
            if let found = gained ?? fixed ?? firstFit(known, for: spec) { found } else {
                try choose(for: spec, after: former?.placement.home ?? "", chosen: homes.chosen)
            }
        if let fixed, home != fixed || homes.hosts(of: spec.volumes)?.contains(fixed) == false {
            throw .fixedMount(on: fixed)
        }

        let highest: UInt64 = VolumeGroup.highestEpoch(of: spec.volumes, view.hosts.map(\.hostStatus))
        let epoch: UInt64 = former?.placement.data.epoch ?? 0
        spec.placement.isExclusive = true
        spec.placement.data.epoch = former?.volumes.isEmpty == false ? epoch : max(epoch, highest)
        spec.placement.data.leaseOrigin = former?.placement.data.leaseOrigin
        spec.placement.home = home
        spec.placement.data.homeMachine = former?.placement.data.homeMachine ?? 0
        if former?.placement.home != home { spec.setHome(to: home, among: view.hosts) }
        homes.note(spec.volumes, on: home)
        if former == nil { homes.chosen[home, default: 0] += 1 }
    }

    /// After `mesh rm` no order tells whether a host that is cut off has gone on with a copy.
    private func refuseSecond(of spec: WorkloadSpec) throws(Refusal) {
        let all: [ViewedHost] = view.hosts
        if let other = all.first(where: { $0.hostStatus.details.own.contains(spec.workload) }) {
            throw .runsAlone(on: other.hostStatus.host)
        }
        guard !all.isMajorityAlive,
            let holder = all.first(where: {
                !$0.isAlive && !$0.hostStatus.details.copies(of: spec.volumes).isEmpty
            })
        else { return }
        throw .minority(living: all.count(where: \.isAlive), of: all.count, holder: holder.hostStatus.host)
    }

    private func firstFit(_ names: [String], for spec: WorkloadSpec) -> String? {
        names.first { view.status(of: $0).map { spec.placement.conditions.allSatisfy($0.meets) } == true }
    }

    /// A workload goes to the data of the volumes that it gains. On another host it would begin a second volume of that name.
    ///
    /// - Returns: nil where those volumes leave the choice open.
    private func homeOfNewVolumes(of spec: WorkloadSpec, former: WorkloadSpec?, _ homes: VolumeHomes)
        throws(Refusal) -> String?
    {
        let added: [String] = spec.volumes.filter { former?.volumes.contains($0) != true }
        guard !added.isEmpty else { return nil }
        if homes.hosts(of: added) != nil {
            guard let common = homes.hosts(of: spec.volumes), !common.isEmpty else {
                throw .severalHomes(homes.each(of: spec.volumes))
            }
            let own: Set<String> = common.filter { $0 == former?.placement.home }
            if let fit = firstFit(own.sorted() + common.sorted(), for: spec) { return fit }
            return try choose(for: spec, after: common.min() ?? "")
        }
        guard added.count == spec.volumes.count else { return nil }
        if let there = try dataHome(of: spec, after: "") { return there }
        // A later workload of this apply needs these volumes beside others.
        var whole: WorkloadSpec = spec
        whole.volumes = homes.group(of: spec.volumes)
        guard whole.volumes.count > Set(spec.volumes).count else { return nil }
        return homes.hosts(of: whole.volumes).flatMap { firstFit($0.sorted(), for: spec) }
            ?? (try? dataHome(of: whole, after: ""))
    }

    /// - Parameters:
    ///   - former: where it was to run until now.
    ///   - refused: hosts that can't have it.
    ///   - chosen: how many workloads each host is about to get.
    package func choose(
        for spec: WorkloadSpec, after former: String = "", but refused: Set<String> = [],
        chosen: [String: Int] = [:]
    ) throws(Refusal) -> String {
        if let there = try dataHome(of: spec, after: former) { return there }
        return try HomeChoice.free(for: spec, view.hosts, but: refused, chosen: chosen)
    }

    /// Where the newest data of its volumes lies; nil where there is none yet.
    private func dataHome(of spec: WorkloadSpec, after former: String) throws(Refusal) -> String? {
        guard !spec.volumes.isEmpty else { return nil }
        let copies: [VolumeCopies.Copy] = view.copies(of: spec.volumes, home: former).all
        // A former home that is no longer known still has the data.
        guard
            former.isEmpty || view.status(of: former) != nil || copies.contains(where: { $0.host == former })
        else { return former }
        guard let newest = copies.first else { return nil }
        if let held = newest.held { throw .newestIsCopy(held, on: newest.host) }
        let equal: [String] = copies.filter { $0.held == nil && $0.usedAt == newest.usedAt }.map(\.host)
        guard
            let home = equal.first(where: { view.status(of: $0) == nil || firstFit([$0], for: spec) != nil })
        else {
            throw .barredData(on: newest.host)
        }
        return home
    }

    /// The host with the fewest workloads that may have it.
    static func free(
        for spec: WorkloadSpec, _ hosts: [ViewedHost], but refused: Set<String> = [],
        chosen: [String: Int] = [:]
    ) throws(Refusal) -> String {
        let living: [HostStatus] = hosts.filter(\.isAlive).map(\.hostStatus)
        guard hosts.isMajorityAlive else {
            throw .minority(living: living.count, of: hosts.count, holder: nil)
        }
        let free: [HostStatus] = living.filter { host in
            host.duty == .open && !refused.contains(host.host)
                && spec.placement.conditions.allSatisfy(host.meets)
                && (host.details.lineages != nil || spec.mounts.allSatisfy { !$0.isRedirected })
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
