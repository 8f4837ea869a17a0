// Chooses the home of a workload that must never run twice. Its order names one host, so that no other takes over by itself.
//
// A workload with volumes runs where their newest data is, whether that host answers or not. Without that data it starts only by
// `mesh hosts drain HOST --off`, typed by a person who has read how old the other copy is (`LostHome`).

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Placement
import Workloads

package enum ExclusiveHome {
    /// A workload needs a home if it has data, or is marked exclusive.
    package static func isNeeded(by spec: WorkloadSpec) -> Bool {
        spec.placement.count != .eachHost && (spec.placement.isExclusive || !spec.volumes.isEmpty)
    }

    /// Names the host of a spec that needs one: that of its data, the former one, or the one with the fewest workloads.
    package static func settle(
        _ spec: inout WorkloadSpec, former: WorkloadSpec?, _ homes: inout VolumeHomes, _ hosts: DomainHosts
    ) throws {
        guard isNeeded(by: spec) else { return }
        spec.placement.isExclusive = true
        let all = try hosts.all()
        let highest = VolumeGroup.highestEpoch(of: spec.volumes, all.map(\.hostStatus))
        let epoch = former?.placement.data.epoch ?? 0
        spec.placement.data.epoch = former?.volumes.isEmpty == false ? epoch : max(epoch, highest)
        spec.placement.data.leaseOrigin = former?.placement.data.leaseOrigin
        let other = former == nil ? all.first { $0.hostStatus.details.own.contains(spec.workload) } : nil
        if let other {
            throw CommandError(
                "\(spec.workload) must never run twice, and \(other.hostStatus.host) keeps one for itself alone",
                fix: "end that first, there: mesh rm \(spec.workload)")
        }
        let holder = all.first { host in
            host.isAlive && host.hostStatus.assignments.keys.contains { $0.workload == spec.workload }
        }
        let known = [former?.placement.home, holder?.hostStatus.host].compactMap { $0 }
        if former == nil { try refuseMinority(for: spec, all) }
        let fixed: String? = spec.mounts.filter(\.isFixed).compactMap(\.origin?.host).first { !$0.isEmpty }
        let home: String =
            try homeOfNewVolumes(of: spec, former: former, homes, hosts) ?? fixed ?? firstFit(
                known, for: spec, all)
            ?? choose(for: spec, after: former?.placement.home ?? "", hosts, chosen: homes.chosen)
        if let fixed, home != fixed || homes.hosts(of: spec.volumes)?.contains(fixed) == false {
            throw CommandError(
                "\(spec.workload) has a mount that stays on \(fixed), and volumes on another host",
                fix: "bring them together first, by mesh volume move \(spec.volumes.first ?? "") \(fixed)")
        }
        spec.placement.home = home
        spec.placement.data.homeMachine = former?.placement.data.homeMachine ?? 0
        if former?.placement.home != home { setHome(of: &spec, to: home, all) }
        homes.note(spec.volumes, on: home)
        if former == nil { homes.chosen[home, default: 0] += 1 }
    }

    /// Names a home, with the machine that has that name now.
    package static func setHome(of spec: inout WorkloadSpec, to home: String, _ all: [DomainHosts.Host]) {
        spec.placement.home = home
        guard !spec.volumes.isEmpty else { return }
        spec.placement.data.homeMachine =
            all.first { $0.hostStatus.host == home }?.hostStatus.details.machine ?? 0
    }

    /// After `mesh rm` no order tells whether a host that is cut off has gone on with a copy.
    private static func refuseMinority(for spec: WorkloadSpec, _ all: [DomainHosts.Host]) throws(CommandError)
    {
        guard !all.isMajorityAlive,
            let holder = all.first(where: {
                !$0.isAlive && !$0.hostStatus.details.copies(of: spec.volumes).isEmpty
            })
        else { return }
        throw CommandError(
            "only \(all.count(where: \.isAlive)) of \(all.count) hosts answer, and \(holder.hostStatus.host) may have gone on with its copy of \(spec.workload)'s data",
            fix:
                "apply it again once more of them do, or say which are off: mesh hosts drain \(holder.hostStatus.host) --off"
        )
    }

    private static func firstFit(_ names: [String], for spec: WorkloadSpec, _ all: [DomainHosts.Host])
        -> String?
    {
        names.first { name in
            all.contains {
                $0.hostStatus.host == name && spec.placement.conditions.allSatisfy($0.hostStatus.meets)
            }
        }
    }

    /// A workload goes to the data of the volumes that it gains. On another host it would begin a second volume of that name.
    ///
    /// - Returns: nil where those volumes leave the choice open.
    private static func homeOfNewVolumes(
        of spec: WorkloadSpec, former: WorkloadSpec?, _ homes: VolumeHomes, _ hosts: DomainHosts
    ) throws -> String? {
        let added = spec.volumes.filter { former?.volumes.contains($0) != true }
        guard !added.isEmpty else { return nil }
        let all = try hosts.all()
        if homes.hosts(of: added) != nil {
            guard let common = homes.hosts(of: spec.volumes), !common.isEmpty else {
                throw homes.refusal(of: spec)
            }
            let own = common.filter { $0 == former?.placement.home }
            return try firstFit(own.sorted() + common.sorted(), for: spec, all)
                ?? choose(for: spec, after: common.min() ?? "", hosts)
        }
        guard added.count == spec.volumes.count else { return nil }
        if let there = try dataHome(of: spec, after: "", all, hosts) { return there }
        // A later workload of this apply needs these volumes beside others.
        var whole = spec
        whole.volumes = homes.group(of: spec.volumes)
        guard whole.volumes.count > Set(spec.volumes).count else { return nil }
        return homes.hosts(of: whole.volumes).flatMap { firstFit($0.sorted(), for: spec, all) }
            ?? (try? dataHome(of: whole, after: "", all, hosts))
    }

    /// - Parameters:
    ///   - former: where it was to run until now.
    ///   - refused: hosts that can't have it.
    ///   - chosen: how many workloads each host is about to get.
    package static func choose(
        for spec: WorkloadSpec, after former: String = "", _ hosts: DomainHosts,
        but refused: Set<String> = [], chosen: [String: Int] = [:]
    ) throws(CommandError) -> String {
        let all = try hosts.all()
        if let there = try dataHome(of: spec, after: former, all, hosts) { return there }
        return try free(for: spec, all, but: refused, chosen: chosen)
    }

    /// Where the newest data of its volumes lies; nil where there is none yet.
    private static func dataHome(
        of spec: WorkloadSpec, after former: String, _ all: [DomainHosts.Host], _ hosts: DomainHosts
    ) throws(CommandError) -> String? {
        guard !spec.volumes.isEmpty else { return nil }
        let barred = all.filter { !spec.placement.conditions.allSatisfy($0.hostStatus.meets) }.map(
            \.hostStatus.host)
        let deadline = monotonicMilliseconds() + 3_000
        var home: String?
        try hosts.runner.wait(deadline: nil, recheck: RunnerClient.clockRecheck) { () throws(CommandError) in
            let copies = try hosts.volumeView().copies(of: spec.volumes, home: former).all
            // A former home that is no longer known still has the data.
            let isKnown = (all.map(\.hostStatus.host) + copies.map(\.host)).contains(former)
            guard former.isEmpty || isKnown else {
                home = former
                return true
            }
            guard let newest = copies.first else { return true }
            if let held = newest.held {
                throw CommandError(
                    "the newest data of \(spec.workload) is a copy on \(newest.host), which is \(held.age) old",
                    fix:
                        "use it there by mesh volume restore \(held.volumes[0]), or discard it by mesh volume remove"
                )
            }
            let equal = copies.filter { $0.held == nil && $0.usedAt == newest.usedAt }
            home = equal.first { !barred.contains($0.host) }?.host
            // A copy that was just restored is reported within a second.
            guard home != nil || monotonicMilliseconds() < deadline else {
                throw CommandError(
                    "the data of \(spec.workload) is on \(newest.host), where its file doesn't let it run",
                    fix:
                        "let it, take the data along by mesh volume move \(spec.volumes[0]) HOST, and change the file then"
                )
            }
            return home != nil
        }
        return home
    }

    /// The host with the fewest workloads that may have it.
    static func free(
        for spec: WorkloadSpec, _ hosts: [DomainHosts.Host], but refused: Set<String> = [],
        chosen: [String: Int] = [:]
    ) throws(CommandError) -> String {
        let living = hosts.filter(\.isAlive)
        guard hosts.isMajorityAlive else {
            throw CommandError(
                "\(spec.workload) must never run twice, and only \(living.count) of \(hosts.count) hosts answer",
                fix: "apply it again once more of them do, or remove those that are gone by mesh hosts remove"
            )
        }
        let free = living.filter { host in
            host.hostStatus.duty == .open && !refused.contains(host.hostStatus.host)
                && spec.placement.conditions.allSatisfy(host.hostStatus.meets)
                && (host.hostStatus.details.lineages != nil || spec.mounts.allSatisfy { !$0.isRedirected })
        }
        func load(_ host: DomainHosts.Host) -> (Int, String) {
            (
                host.hostStatus.assignments.count + chosen[host.hostStatus.host, default: 0],
                host.hostStatus.host
            )
        }
        guard let best = free.min(by: { load($0) < load($1) }) else {
            throw CommandError(
                "no host may have \(spec.workload)", fix: "see mesh ps --wide, and the file's hosts")
        }
        return best.hostStatus.host
    }

    /// Moves the workloads whose home is `host` to other hosts. Workloads that no other host can take stay.
    ///
    /// - Returns: a line for each move that has failed.
    package static func empty(_ host: String, _ hosts: DomainHosts) throws -> [String] {
        let failures = try GroupMove.empty(host, hosts)
        for name in try HostDuty.claims(of: host, hosts) {
            guard let order = try hosts.order(of: name),
                case .run(var spec, let isStopped, let turn) = order.subject, spec.placement.home == host,
                spec.volumes.isEmpty, !spec.mounts.contains(where: \.isFixed),
                let home = try? choose(for: spec, after: host, hosts, but: [host]), home != host
            else { continue }
            spec.placement.home = home
            try hosts.send(.run(spec, isStopped: isStopped, turn: turn))
        }
        return failures
    }
}
