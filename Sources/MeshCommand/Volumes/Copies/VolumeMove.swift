// `mesh volume move` and `mesh volume copy`.
//
// Theory of operation
//
//   A move copies while the service runs, stops it, sends the rest, and has the other host turn its copy into the volume.
//   Only then does an order name the new home. Whatever fails before that, the service goes on where it was.

import ArgumentParser
import Glibc
import Placement
import Primitives
import SidecarProtocol

struct VolumeMove: Verb {
    static let configuration = CommandConfiguration(
        commandName: "move", abstract: "Move a volume to another host, with its service.",
        discussion: """
            The service runs while its data is copied, and stops for the last changes. Its other volumes go with it, and so \
            do services that share them. Exit codes: 0 it runs there; 1 failed.
            """)

    @Argument(help: "NAME or NAMESPACE/NAME, as mesh volume list shows it.") var volume: String
    @Argument(help: ArgumentHelp("As mesh hosts lists it.", valueName: "host")) var host: String
    @OptionGroup var options: ReportOptions

    func answer() throws -> Answer {
        let hosts = try DomainHosts.needed(options.place)
        let group = try hosts.group(withVolume: volume)
        let hostStatus = try HostDuty.hostStatus(of: host, hosts)
        var outcome = "is on \(host) already"
        if hosts.scope == .domain, group.home != host {
            guard group.candidates(among: try hosts.all()).contains(host), hostStatus.duty == .open else {
                throw Complaint(
                    "\(host) can't have \(group.title): \(try VolumeMove.objection(hostStatus, group, hosts))",
                    fix: "name another host")
            }
            outcome = try GroupMove(group, to: host, hosts).carryOut()
        }
        let facts = JSON.object([
            "volumes": .list(group.volumes.map { .text($0) }),
            "workloads": .list(group.workloads.map { .text($0) }),
            "host": .text(host), "done": .bool(true), "outcome": .text(outcome),
        ])
        return Answer(text: (options.json ? "\(facts)" : Table.visible("\(group.title): \(outcome)")) + "\n")
    }

    static func objection(_ hostStatus: HostStatus, _ group: VolumeGroup, _ hosts: DomainHosts) throws
        -> String
    {
        if try !HostDuty.isAlive(hostStatus.host, hosts) { return "it doesn't answer" }
        if !hostStatus.details.copiesVolumes { return "its release of mesh doesn't move volumes" }
        return group.fits(hostStatus)
            ? "it is \(hostStatus.duty.rawValue)" : "the service's hosts: leaves it out"
    }
}

struct GroupMove {
    private let group: VolumeGroup
    private let host: String
    private let hosts: DomainHosts

    init(_ group: VolumeGroup, to host: String, _ hosts: DomainHosts) throws {
        (self.group, self.host, self.hosts) = (group, host, hosts)
        guard group.members.allSatisfy({ hosts.mayOperate($0.spec.workload) }) else {
            throw Complaint(
                "this host has no operator's key for \(group.title)",
                fix: OperatingHosts.advice(hosts.runner.paths, or: "mesh trust operator-key"))
        }
        guard
            let home = try hosts.all().first(where: { $0.hostStatus.host == group.home && $0.isAlive })?
                .hostStatus
        else {
            throw Complaint(
                "the data of \(group.title) is on \(group.home), which doesn't answer",
                fix: "mesh ps says how it can start without that host")
        }
        guard home.details.copiesVolumes else {
            throw Complaint("the release of mesh on \(group.home) doesn't move volumes", fix: "upgrade it")
        }
    }

    /// - Returns: what has become of the service.
    func carryOut() throws -> String {
        let (volume, paths) = (group.volumes[0], hosts.runner.paths)
        let target = try Complaint.at(host) { try HostLink(to: host, paths) }
        try Complaint.at(host) { try target.ask(.prepare(volume: volume)) }
        let source = try Complaint.at(group.home) { try HostLink(to: group.home, paths) }
        StandardError.write(
            Table.visible("mesh: the data of \(group.title) is being copied to \(host)") + "\n")
        // Each pass leaves less for the time in which the service is away.
        for _ in 0..<4 {
            let begin = monotonicMilliseconds()
            _ = try send(by: source, isLast: false)
            if monotonicMilliseconds() - begin < 1_000 { break }
        }
        let begin = monotonicMilliseconds()
        try handOver(source, target)
        for member in group.members where !member.isStopped {
            if case .failed(let why, _) = try hosts.waitUntilPlaced(member.spec.workload) {
                throw Complaint(
                    "\(member.spec.workload) has its data on \(host), and doesn't run there: \(why)",
                    fix:
                        "see mesh why \(member.spec.workload), or go back: mesh volume move \(volume) \(group.home)"
                )
            }
        }
        let away = Amount.span(milliseconds: monotonicMilliseconds() - begin)
        return "has moved to \(host) with its data"
            + (group.members.allSatisfy(\.isStopped) ? "" : ", and was away for \(away)")
    }

    private func send(by source: HostLink, isLast: Bool) throws -> UInt64 {
        do {
            let answer = try source.ask(.renew(volume: group.volumes[0], to: host, isLast: isLast))
            guard case .renewed(_, let time, _) = answer else { throw HostMessage.unexpected }
            return time
        } catch {
            throw Complaint(
                "\(group.title) stays on \(group.home): \(Complaint(error).what)", fix: Complaint(error).fix)
        }
    }

    /// The orders as they are now, unless somebody has given the service another home or other volumes meanwhile.
    private func current() throws -> VolumeGroup {
        let now = try hosts.group(withVolume: group.volumes[0])
        guard now.home == group.home, now.volumes == group.volumes else {
            throw Complaint(
                "\(group.title) was changed during its move", fix: "see mesh ps --wide, and try again")
        }
        return now
    }

    private func handOver(_ source: HostLink, _ target: HostLink) throws {
        let group = try current()
        let stop = try MoveStop(group, hosts)
        try Complaint.at(group.home) {
            try source.ask(.hold(volume: group.volumes[0], orders: stop.resumptions))
        }
        // Ctrl-C could leave the service stopped.
        let handlers = [SIGINT, SIGHUP, SIGTERM].map { ($0, signal($0, SIG_IGN)) }
        defer { for (number, handler) in handlers { signal(number, handler) } }
        do {
            try stop.stop(hosts)
            let patience = group.members.map { Int($0.spec.patience.milliseconds) }.max() ?? 0
            let deadline = monotonicMilliseconds() + patience + 30_000
            while !group.claims(on: try HostDuty.hostStatus(of: group.home, hosts)).isEmpty {
                guard try HostDuty.isAlive(group.home, hosts) else {
                    throw Complaint(
                        "\(group.title) stays on \(group.home): it doesn't answer", fix: "see mesh hosts")
                }
                guard monotonicMilliseconds() < deadline else {
                    throw Complaint("\(group.title) doesn't end on \(group.home)", fix: "see mesh ps --wide")
                }
                usleep(10_000)
            }
            let time = try send(by: source, isLast: true)
            try Complaint.at(host) { try target.ask(.adopt(volume: group.volumes[0], time: time)) }
        } catch {
            MoveStop.resume(by: stop.resumptions, hosts)
            throw error
        }
        guard try current().members.allSatisfy(\.isStopped) else {
            throw Complaint("\(group.title) was started on \(group.home) during its move", fix: "try again")
        }
        try group.rehome(on: host, hosts)
    }

    /// For `mesh hosts drain`: moves each service with volumes to the best host that takes it.
    ///
    /// - Returns: why any has stayed, or doesn't run at its new home.
    static func empty(_ host: String, _ hosts: DomainHosts) throws -> [String] {
        var failures: [String] = []
        for group in try hosts.groups() where hosts.scope == .domain && group.home == host {
            let all = try hosts.all()
            let open = group.candidates(among: all).filter { name in
                all.contains { $0.hostStatus.host == name && $0.hostStatus.duty == .open }
            }
            // A budget that lets no instance be missing holds for this, too.
            guard
                !group.members.contains(where: { !$0.isStopped && $0.spec.place.budget?.spared(of: 1) == 0 })
            else { continue }
            var reasons = open.isEmpty ? ["mesh: no other host that answers may have \(group.title)"] : []
            for target in open
            where try hosts.groups().contains(where: { $0.home == host && $0.volumes == group.volumes }) {
                do {
                    let outcome = try GroupMove(group, to: target, hosts).carryOut()
                    StandardError.write(Table.visible("mesh: \(group.title) \(outcome)") + "\n")
                    reasons = []
                } catch { reasons.append("mesh: \(Complaint(error))") }
            }
            failures += reasons
        }
        return failures
    }
}

struct VolumeCopy: Verb {
    static let configuration = CommandConfiguration(
        commandName: "copy", abstract: "Renew the copies of a volume now.",
        discussion: """
            For a service with copies: in its file, whose copies are otherwise renewed each minute.

            Exit codes: 0 all copies are new; 1 failed.
            """)

    @Argument(help: "NAME or NAMESPACE/NAME, as mesh volume list shows it.") var volume: String
    @OptionGroup var options: ReportOptions

    func answer() throws -> Answer {
        let hosts = try DomainHosts.needed(options.place)
        let group = try hosts.group(withVolume: volume)
        guard group.copies > 1 else {
            throw Complaint(
                "\(group.title) has no copies", fix: "write copies: 2 into its file, in compose under x-mesh")
        }
        guard !group.home.isEmpty else {
            throw Complaint(
                "no other host can keep a copy of \(group.title)'s data", fix: "add one by mesh invite")
        }
        let link = try Complaint.at(group.home) { try HostLink(to: group.home, options.place.paths) }
        guard
            case .renewed(let holders, _, let pause) = try link.ask(
                .renew(volume: group.volumes[0], to: "", isLast: false))
        else { throw HostMessage.unexpected }
        let facts = JSON.object([
            "volumes": .list(group.volumes.map { .text($0) }), "hosts": .list(holders.map { .text($0) }),
            "pause_ms": .number(Int(clamping: pause)), "done": .bool(true),
        ])
        let text =
            "\(group.volumes.joined(separator: ", ")): copied to \(holders.joined(separator: ", ")), with "
            + (pause == 0 ? "no pause" : "a pause of \(pause) ms")
        return Answer(text: (options.json ? "\(facts)" : Table.visible(text)) + "\n")
    }
}
