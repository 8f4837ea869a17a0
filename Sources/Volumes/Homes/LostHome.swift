// `mesh hosts drain HOST --off` and `mesh hosts remove HOST`: starts that host's exclusive workloads elsewhere, if their data is
// there or the operator accepts its loss.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Workloads

package struct LostHome {
    private struct Move {
        let group: VolumeGroup
        let home: String
        let says: String
        /// The copy that becomes the volumes there.
        var held: VolumeRecord?
        /// Set where the operator has chosen older data, or none.
        var acceptance: HostMessage.Acceptance?
    }

    private var moves: [Move] = []

    /// - Parameters:
    ///   - empty: workloads that begin with new volumes.
    ///   - accepted: those that begin with an older copy, and how old that may be at most.
    package init(
        _ host: String, empty: [String], accepted: [(age: String, workload: String)], _ hosts: DomainHosts
    ) throws {
        let view: VolumeView = try hosts.volumeView()
        let list: PlacedList = view.list
        let all = try hosts.all().filter { $0.hostStatus.host != host }
        let works = list.works.filter { $0.home == host && !IdentityPattern.meshOwn.matches($0.workload) }
        let typed = try (empty + accepted.map(\.workload)).map { text in
            let name = works.first {
                $0.workload.description == text || "default/\(text)" == $0.workload.description
            }
            guard let name else {
                throw CommandError(
                    "\(text) isn't one that waits for \(host)",
                    fix: works.isEmpty
                        ? "nothing does"
                        : "there are \(works.map(\.workload.description).joined(separator: ", "))")
            }
            return name.workload
        }
        for group in try hosts.groups(where: works.contains) where group.fixedMount == nil {
            let spec = group.members[0].spec
            guard !group.volumes.isEmpty else {
                guard let free = try? ExclusiveHome.free(for: spec, all) else { continue }
                moves.append(Move(group: group, home: free, says: "begins"))
                continue
            }
            let copies = view.copies(of: group.volumes, home: host)
            if let copy = copies.successor(of: host, isCopied: group.copies > 1) {
                let says =
                    "begins with the newest \(copy.held == nil ? "data" : "copy"), which \(copies.wording(of: copy)),"
                moves.append(Move(group: group, home: copy.host, says: says, held: copy.held))
            } else if let index = typed.firstIndex(where: { group.workloads.contains($0.description) }) {
                let age = index < empty.count ? nil : accepted[index - empty.count].age
                let copy = copies.living(but: host)
                let (home, says) = try LostHome.decided(spec, age, copies, copy, host, all)
                var move = Move(group: group, home: home, says: says, held: age == nil ? nil : copy?.held)
                if move.held == nil, view.status(of: home)?.details.lineages != nil {
                    move.acceptance = age == nil ? .empty : .all
                }
                moves.append(move)
            }
        }
    }

    /// Applies the decision of an operator who was shown the copy.
    ///
    /// - Parameter age: the copy's greatest accepted age; nil where the workload is to begin without data.
    private static func decided(
        _ spec: WorkloadSpec, _ age: String?, _ copies: VolumeCopies, _ copy: VolumeCopies.Copy?,
        _ host: String,
        _ all: [DomainHosts.Host]
    ) throws -> (home: String, says: String) {
        let name = spec.workload
        guard let age else {
            guard let other = copies.all.first(where: { $0.standing != .off && $0.host != host }) else {
                return (try ExclusiveHome.free(for: spec, all), "begins with an empty volume")
            }
            throw CommandError(
                "\(name) can't begin with an empty volume: \(other.host) has an older copy, which"
                    + " \(copies.wording(of: other))",
                fix:
                    "use that by --accept-age \(copies.typedAge(of: other)) \(name), or remove it there: mesh volume"
                    + " remove \(spec.volumes.joined(separator: " "))")
        }
        guard let copy else {
            throw CommandError(
                "no host that answers has a copy of \(name)'s data",
                fix: "restore a backup by mesh volume restore, or begin without data: --empty \(name)")
        }
        guard try copies.isAccepted(copy, by: age) else {
            throw CommandError(
                "the copy of \(name)'s data on \(copy.host) is older than \(age): it \(copies.wording(of: copy))",
                fix: "if that will do: --accept-age \(copies.typedAge(of: copy)) \(name)")
        }
        return (copy.host, "begins with older data, which \(copies.wording(of: copy)),")
    }

    /// A host that hears few others is likely to be cut off itself, while the service still runs at its home.
    package func refuseMinority(of hosts: [DomainHosts.Host], _ host: String) throws(CommandError) {
        guard hosts.isMinorityAlive, let move = moves.first(where: { $0.held != nil }) else { return }
        let living = hosts.count(where: \.isAlive)
        throw CommandError(
            "only \(living) of \(hosts.count) hosts answer, and \(move.group.title) may still run on \(host); nothing was changed",
            fix: "make sure that \(host) is off, and add --yes")
    }

    /// A failed move doesn't block the others.
    ///
    /// - Returns: a line for each workload that begins, and the errors of all others.
    package func carryOut(_ hosts: DomainHosts) -> (begun: [String], failures: String) {
        var begun = [String]()
        var failures = ""
        for move in moves {
            do {
                if let held = move.held {
                    let notice =
                        "\(move.group.title): the copy on \(move.home) is \(held.age) old, and later writes are missing"
                    Notices.send(Table.visible("mesh: \(notice)") + "\n")
                    try LostHome.adopt(held, of: move.group, on: move.home, hosts.runner.paths, tries: 4)
                }
                if let acceptance = move.acceptance {
                    try VolumeRecovery.accept(move.group, acceptance, on: move.home, hosts.runner.paths)
                }
                try move.group.rehome(on: move.home, hosts)
                begun += move.group.workloads.map { "\($0) \(move.says) on \(move.home)" }
            } catch {
                failures +=
                    Table.visible("mesh: \(move.group.title) doesn't begin: \(CommandError(error))") + "\n"
            }
        }
        return (begun, failures)
    }

    /// After a manager's removal the other host may take a moment to hear of the new roots and orders.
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
        guard let hosts = DomainHosts.ofVolumes(paths), hosts.key != nil else { return "" }
        do {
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
