// Where work runs that must never run twice: on one host, which its order names, so that no other takes it over by itself.
//
// What has volumes runs where their newest data lies, whether that host answers or not. Without that data it begins only by
// `mesh hosts drain HOST --off`, typed by a person who has read how old the other copy is (`LostHome`).

import Glibc
import Placement
import SidecarProtocol

enum ExclusiveHome {
    /// What has a volume to write to, or says so itself.
    static func isNeeded(by wish: Wish) -> Bool {
        wish.place.count != .eachHost && (wish.place.isExclusive || !wish.volumes.isEmpty)
    }

    /// Names the host of a wish that needs one: as it was, or the one with the fewest workloads.
    static func settle(_ wish: inout Wish, former: Wish?, _ hosts: DomainHosts) throws {
        guard isNeeded(by: wish) else { return }
        wish.place.isExclusive = true
        let all = try hosts.all()
        wish.place.data.epoch =
            former?.place.data.epoch ?? VolumeGroup.highestEpoch(of: wish.volumes, all.map(\.sheet))
        wish.place.data.leaseOrigin = former?.place.data.leaseOrigin
        let other = former == nil ? all.first { $0.sheet.details.own.contains(wish.workload) } : nil
        if let other {
            throw Complaint(
                "\(wish.workload) must never run twice, and \(other.sheet.host) keeps one for itself alone",
                fix: "end that first, there: mesh rm \(wish.workload)")
        }
        let holder = all.first { host in
            host.isAlive && host.sheet.claims.keys.contains { $0.workload == wish.workload }
        }
        let known = [former?.place.home, holder?.sheet.host].compactMap { $0 }
        let kept = known.first { name in
            all.contains { $0.sheet.host == name && wish.place.conditions.allSatisfy($0.sheet.meets) }
        }
        wish.place.home = try kept ?? choose(for: wish, after: former?.place.home ?? "", hosts)
    }

    /// - Parameters:
    ///   - former: where it was to run until now.
    ///   - refused: hosts that can't have it.
    static func choose(
        for wish: Wish, after former: String = "", _ hosts: DomainHosts, but refused: Set<String> = []
    ) throws(Complaint) -> String {
        let all = try hosts.all()
        if let there = try dataHome(of: wish, after: former, all, hosts) { return there }
        return try free(for: wish, all, but: refused)
    }

    /// Where the newest data of its volumes lies; nil where there is none yet.
    private static func dataHome(
        of wish: Wish, after former: String, _ all: [DomainHosts.Host], _ hosts: DomainHosts
    ) throws(Complaint) -> String? {
        guard !wish.volumes.isEmpty else { return nil }
        let barred = all.filter { !wish.place.conditions.allSatisfy($0.sheet.meets) }.map(\.sheet.host)
        let begin = monotonicMilliseconds()
        while true {
            let copies = try hosts.copies(of: wish.volumes, home: former, try hosts.placed()).all
            // What a host had that nobody remembers is still its data.
            let isKnown = (all.map(\.sheet.host) + copies.map(\.host)).contains(former)
            guard former.isEmpty || isKnown else { return former }
            guard let newest = copies.first else { return nil }
            if let held = newest.held {
                throw Complaint(
                    "the newest data of \(wish.workload) is a copy on \(newest.host), which is \(held.age) old",
                    fix:
                        "use it there by mesh volume restore \(held.volumes[0]), or discard it by mesh volume remove"
                )
            }
            let equal = copies.filter { $0.held == nil && $0.usedAt == newest.usedAt }
            if let fit = equal.first(where: { !barred.contains($0.host) }) { return fit.host }
            // A copy that was just restored is told within a second.
            guard monotonicMilliseconds() - begin < 3_000 else {
                throw Complaint(
                    "the data of \(wish.workload) is on \(newest.host), where its file doesn't let it run",
                    fix:
                        "let it, take the data along by mesh volume move \(wish.volumes[0]) HOST, and change the file then"
                )
            }
            usleep(100_000)
        }
    }

    /// Whether enough hosts answer. Two halves of a domain that don't hear each other must not both begin one.
    static func isMajority(of hosts: [DomainHosts.Host]) -> Bool {
        let living = hosts.filter(\.isAlive)
        let first = hosts.map(\.sheet.host).min()
        return living.count * 2 > hosts.count
            || living.count * 2 == hosts.count && living.contains { $0.sheet.host == first }
    }

    /// The host with the fewest workloads that may have it.
    static func free(
        for wish: Wish, _ hosts: [DomainHosts.Host], but refused: Set<String> = []
    ) throws(Complaint) -> String {
        let living = hosts.filter(\.isAlive)
        guard isMajority(of: hosts) else {
            throw Complaint(
                "\(wish.workload) must never run twice, and only \(living.count) of \(hosts.count) hosts answer",
                fix: "apply it again once more of them do, or remove those that are gone by mesh hosts remove"
            )
        }
        let free = living.filter { host in
            host.sheet.duty == .open && !refused.contains(host.sheet.host)
                && wish.place.conditions.allSatisfy(host.sheet.meets)
        }
        guard
            let best = free.min(by: {
                ($0.sheet.claims.count, $0.sheet.host) < ($1.sheet.claims.count, $1.sheet.host)
            })
        else {
            throw Complaint(
                "no host may have \(wish.workload)", fix: "see mesh ps --wide, and the file's hosts")
        }
        return best.sheet.host
    }

    /// Gives what runs only there another host; what no other can have stays.
    static func empty(_ host: String, _ hosts: DomainHosts) throws {
        try GroupMove.empty(host, hosts)
        for name in try HostDuty.claims(of: host, hosts) {
            guard let order = try hosts.order(of: name),
                case .run(var wish, let isStopped, let turn) = order.subject, wish.place.home == host,
                wish.volumes.isEmpty,
                let home = try? choose(for: wish, after: host, hosts, but: [host]), home != host
            else { continue }
            wish.place.home = home
            try hosts.send(.run(wish, isStopped: isStopped, turn: turn))
        }
    }
}
