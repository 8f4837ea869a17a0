// `mesh hosts drain HOST --off` and `mesh hosts remove HOST`: starts that host's exclusive workloads elsewhere, if their data is
// there or the operator accepts its loss.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package struct LostHome {
    private let host: String
    private var moves: [Succession] = []
    private let view: VolumeView

    /// - Parameters:
    ///   - empty: workloads that begin with new volumes.
    ///   - accepted: those that begin with an older copy, and how old that may be at most.
    package init(
        _ host: String, empty: [String], accepted: [(age: String, workload: String)], _ hosts: DomainHosts
    ) throws {
        self.host = host
        view = try hosts.volumeView()
        let works = view.list.works.filter {
            $0.home == host && !IdentityPattern.meshOwn.matches($0.workload)
        }
        let typed = try (empty + accepted.map(\.workload)).map { text in
            let name = works.first {
                $0.workload.description == text || "default/\(text)" == $0.workload.description
            }
            guard let name else {
                throw CommandError(
                    "no service named \(text) is waiting for host \(host)",
                    fix: works.isEmpty
                        ? "no services are waiting for that host"
                        : "use one of: \(works.map(\.workload.description).joined(separator: ", "))")
            }
            return name.workload
        }
        for group in try hosts.groups(where: works.contains) {
            let index: Int? = typed.firstIndex { group.workloads.contains($0.description) }
            let age: String? = index.flatMap { $0 < empty.count ? nil : accepted[$0 - empty.count].age }
            let consent: Succession.Consent? =
                index == nil ? nil : try age.map(VolumeCopies.consent) ?? .empty
            do throws(Succession.Refusal) {
                if let move = try Succession(of: group, consent: consent, view) { moves.append(move) }
            } catch { throw wording(of: error, group, age: age ?? "") }
        }
    }

    private func wording(of refusal: Succession.Refusal, _ group: VolumeGroup, age: String) -> CommandError {
        let spec: WorkloadSpec = group.members[0].spec
        let name: WorkloadName = spec.workload
        let copies: VolumeCopies = view.copies(of: group.volumes, home: group.home)
        switch refusal {
        case .hasData(let other):
            return CommandError(
                "\(name) can't start with an empty volume: \(other.host) has an older copy, which"
                    + " \(copies.wording(of: other))",
                fix:
                    "use that copy with --accept-age \(copies.typedAge(of: other)) \(name), "
                    + "or remove it there: mesh volume remove \(spec.volumes.joined(separator: " "))")
        case .noData:
            return CommandError(
                "no reachable host has a copy of \(name)'s data",
                fix: "restore a backup with mesh volume restore, or start without data: --empty \(name)")
        case .tooOld(let copy):
            return CommandError(
                "the copy of \(name)'s data on \(copy.host) is older than \(age): it \(copies.wording(of: copy))",
                fix: "to accept that copy: --accept-age \(copies.typedAge(of: copy)) \(name)")
        case .noHome(let reason): return reason.wording(for: spec)
        }
    }

    private func wording(of move: Succession) -> String {
        guard let data = move.data else {
            return move.consent == nil ? "starts" : "starts with an empty volume"
        }
        let kind: String =
            move.consent != nil ? "older data" : data.held == nil ? "the newest data" : "the newest copy"
        let empty: String = data.lacking.isEmpty ? "" : "an empty \(data.lacking.joined(separator: ", ")), and with "
        return
            "starts with \(empty)\(kind), which "
            + "\(view.copies(of: move.group.volumes, home: move.group.home).wording(of: data)),"
    }

    /// Starts the workloads elsewhere, and records that nothing runs on the host any more, whatever its last status said.
    ///
    /// - Parameter isConfirmed: whether the operator vouches for that although most hosts don't answer.
    /// - Returns: a line for each workload that starts, and the errors of all others.
    package func giveUp(isConfirmed: Bool, _ hosts: DomainHosts) throws -> (begun: [String], failures: String)
    {
        let all: [DomainHosts.Host] = try hosts.all()
        try LostHome.refuseAlive(host, hosts)
        if !isConfirmed { try refuseMinority(of: all) }
        let result: (begun: [String], failures: String) = carryOut(hosts)
        if all.contains(where: { $0.hostStatus.host == host }) {
            try hosts.changeHost(host) { $0.duty = PlacementOrder.removedDuty }
        }
        return result
    }

    package static func refuseAlive(_ host: String, _ hosts: DomainHosts) throws {
        guard try HostDuty.isAlive(host, hosts) else { return }
        throw CommandError("\(host) isn't off: it is still responding", fix: "omit --off")
    }

    private func refuseMinority(of hosts: [DomainHosts.Host]) throws(CommandError) {
        guard let move = moves.first(where: { $0.needsConfirmation(among: hosts) }) else { return }
        let living = hosts.count(where: \.isAlive)
        throw CommandError(
            "only \(living) of \(hosts.count) hosts are reachable, "
                + "and \(move.group.title) may still run on \(host); nothing was changed",
            fix: "make sure that \(host) is off, and add --yes")
    }

    /// A failed move doesn't block the others.
    private func carryOut(_ hosts: DomainHosts) -> (begun: [String], failures: String) {
        var begun = [String]()
        var failures = ""
        for move in moves {
            do {
                if let held = move.data?.held {
                    let notice =
                        "\(move.group.title): the copy on \(move.home) is \(held.age) old, and later writes are missing"
                    Notices.send(Table.visible("mesh: \(notice)") + "\n")
                    try LostHome.adopt(held, of: move.group, on: move.home, hosts.runner.paths, tries: 8)
                }
                if move.needsAcceptance {
                    try VolumeRecovery.accept(
                        move.group, move.consent == .empty ? .empty : .all, on: move.home, hosts.runner.paths)
                }
                try move.group.rehome(on: move.home, hosts)
                if move.data?.held?.hasSeveralParts == true { tellOfLaterWrites(of: move, hosts) }
                begun += move.group.workloads.map { "\($0) \(wording(of: move)) on \(move.home)" }
            } catch {
                failures +=
                    Table.visible("mesh: cannot start \(move.group.title): \(CommandError(error))") + "\n"
            }
        }
        return (begun, failures)
    }

    private func tellOfLaterWrites(of move: Succession, _ hosts: DomainHosts) {
        let known: Set<String> = view.status(of: move.home)?.volumes ?? []
        for title
            in (try? HostInventory.ask(move.home, hosts.runner.paths).volumes.subtracting(known).sorted())
            ?? []
        {
            guard move.group.volumes.contains(where: { title.hasPrefix($0 + "@") }),
                let advice = ManagedVolume.advice(onAside: title)
            else { continue }
            Notices.send(Table.visible("mesh: \(title) \(advice)") + "\n")
        }
    }

    /// After a manager's removal the other host may take a moment to hear of the new roots and orders, and a
    /// restart of its agent takes five seconds.
    static func adopt(
        _ held: VolumeRecord, of group: VolumeGroup, on host: String, _ paths: MeshPaths, tries: Int
    ) throws {
        do {
            try CommandError.at(host) {
                try HostLink(to: host, paths).ask(
                    .adopt(volume: group.volumes[0], time: held.time, isLoss: true))
            }
        } catch {
            guard tries > 1 else { throw error }
            sleep(1)
            try adopt(held, of: group, on: host, paths, tries: tries - 1)
        }
    }

    /// Starts the services of a host that has just been removed.
    ///
    /// - Returns: lines about those that begin, and those that wait.
    package static func afterRemoval(of host: String, _ paths: MeshPaths) -> String {
        guard let hosts = DomainHosts.running(paths), hosts.key != nil else { return "" }
        do {
            // Nothing repeats this step later, so it must not be skipped while the store reconnects.
            let deadline: Int = MonotonicTime.awakeMilliseconds() + 10_000
            guard
                try hosts.runner.wait(deadline: deadline, recheck: 500, until: { try hosts.placed().isHeard })
            else {
                throw CommandError(
                    "cannot start the services of \(host): this host has not synchronized with the domain",
                    fix: "")
            }
            let (begun, failures) = try LostHome(host, empty: [], accepted: [], hosts).carryOut(hosts)
            Notices.send(failures)
            let waiting = try PendingWorkload.all(hosts).filter { $0.home == host }
            return begun.map { Table.visible($0) + "\n" }.joined() + waiting.map(\.text).joined()
        } catch {
            Notices.send(
                Table.visible("mesh: \(CommandError(error).what); try mesh hosts drain \(host) --off") + "\n")
            return ""
        }
    }
}
