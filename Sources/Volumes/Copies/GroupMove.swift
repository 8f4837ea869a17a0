// `mesh volume move` and `mesh volume copy`.
//
// Theory of operation
//
//   A move copies while the service runs, stops it, sends the rest, and has the other host turn its copy into the volume.
//   Only then does an order name the new home. Whatever fails before that, the service goes on where it was.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import Workloads

package struct GroupMove {
    private let group: VolumeGroup
    private let host: String
    private let hosts: DomainHosts

    package init(_ group: VolumeGroup, to host: String, _ hosts: DomainHosts) throws {
        self.group = group
        self.host = host
        self.hosts = hosts
        guard group.members.allSatisfy({ hosts.mayOperate($0.spec.workload) }) else {
            throw CommandError(
                "this host has no operator's key for \(group.title)",
                fix: OperatingHosts.advice(hosts.runner.paths, or: "mesh trust operator-key"))
        }
        guard
            let home = try hosts.all().first(where: { $0.hostStatus.host == group.home && $0.isAlive })?
                .hostStatus
        else {
            throw CommandError(
                "the data of \(group.title) is on \(group.home), which doesn't answer",
                fix: "mesh ps says how it can start without that host")
        }
        guard home.details.copiesVolumes else {
            throw CommandError("the release of mesh on \(group.home) doesn't move volumes", fix: "upgrade it")
        }
        if host != group.home, let reason = GroupMove.tie(of: group, to: home, hosts.runner.paths) {
            throw reason
        }
    }

    /// A mount that keeps the group on its home: one of its own, or another project's that shows its data there.
    private static func tie(of group: VolumeGroup, to home: HostStatus, _ paths: MeshPaths) -> CommandError? {
        if let mount = group.fixedMount {
            return CommandError(
                "\(group.title) stays on \(group.home) with \(mount.wording)",
                fix: mount.role == .local
                    ? "mesh plan says why that mount is local" : "upgrade all hosts, and apply its file again"
            )
        }
        let locations: [String] = group.volumes.compactMap { home.details.lineages?[$0]?.location }.filter {
            !$0.isEmpty
        }
        for (name, spec) in StoredOrders.specs(in: paths).sorted(by: { $0.key < $1.key })
        where name.namespace != group.namespace
            && home.assignments.keys.contains(where: { $0.workload == name })
        {
            guard
                let path = spec.paths.first(where: { path in
                    path != "/" && locations.contains(where: path.overlaps(path:))
                })
            else { continue }
            return CommandError(
                "\(group.title) stays on \(group.home), where \(name) mounts \(path)",
                fix: "stop that one first")
        }
        return nil
    }

    /// Whether the host is the origin of a bind whose data doesn't lie at its path.
    package static func isReturn(of group: VolumeGroup, to host: HostStatus) -> Bool {
        group.mounts.contains { mount in
            mount.role == .data && mount.origin?.host == host.host && mount.origin?.isOptional == false
                && (group.home != host.host
                    || host.details.lineages?["\(group.namespace)/\(mount.volume)"]?.location.isEmpty == true)
        }
    }

    /// For a group that is on the origin of its binds already: stops it while their data goes back to their paths.
    package func returnInPlace() throws -> String {
        let link = try CommandError.at(host) { try HostLink(to: host, hosts.runner.paths) }
        let stop: MoveStop = try whileStopped(link) { try returnToOrigin(link) }
        MoveStop.resume(by: stop.resumptions, hosts)
        try awaitStart()
        return "is on \(host)"
    }

    private func returnToOrigin(_ link: HostLink) throws {
        try link.send(.returnToOrigin(volume: group.volumes[0]))
        for line in String(decoding: try link.answerBytes(within: HostLink.workSeconds), as: UTF8.self).split(
            separator: "\n")
        {
            Notices.send(Table.visible("mesh: \(host): \(line)") + "\n")
        }
    }

    /// - Parameter returns: whether binds that began on that host take the place of their directories there.
    /// - Returns: what has become of the service.
    package func carryOut(returns: Bool = false) throws -> String {
        let volume = group.volumes[0]
        let paths = hosts.runner.paths
        let target = try CommandError.at(host) { try HostLink(to: host, paths) }
        try CommandError.at(host) { try target.ask(.prepare(volume: volume)) }
        let source = try CommandError.at(group.home) { try HostLink(to: group.home, paths) }
        Notices.send(
            Table.visible("mesh: the data of \(group.title) is being copied to \(host)") + "\n")
        // Each pass leaves less for the time in which the service is away.
        for _ in 0..<4 {
            let begin = monotonicMilliseconds()
            _ = try send(by: source, isLast: false)
            if monotonicMilliseconds() - begin < 1_000 { break }
        }
        let begin = monotonicMilliseconds()
        try handOver(source, target, returns: returns)
        try awaitStart()
        let away = Amount.duration(milliseconds: monotonicMilliseconds() - begin)
        return "has moved to \(host) with its data"
            + (group.members.allSatisfy(\.isStopped) ? "" : ", and was away for \(away)")
    }

    private func awaitStart() throws {
        for member in group.members where !member.isStopped {
            if case .failed(let why, _) = try hosts.waitUntilPlaced(member.spec.workload) {
                throw CommandError(
                    "\(member.spec.workload) has its data on \(host), and doesn't run there: \(why)",
                    fix:
                        "see mesh why \(member.spec.workload), or go back: mesh volume move \(group.volumes[0]) \(group.home)"
                )
            }
        }
    }

    private func send(by source: HostLink, isLast: Bool) throws -> UInt64 {
        do {
            let answer = try source.renew(group.volumes[0], to: host, isLast: isLast)
            guard case .renewed(_, let time, _) = answer else { throw HostMessage.unexpected }
            return time
        } catch {
            throw CommandError(
                "\(group.title) stays on \(group.home): \(CommandError(error).what)",
                fix: CommandError(error).fix)
        }
    }

    /// The orders as they are now, unless somebody has given the service another home or other volumes meanwhile.
    private func current() throws -> VolumeGroup {
        let now = try hosts.group(withVolume: group.volumes[0])
        guard now.home == group.home, now.volumes == group.volumes else {
            throw CommandError(
                "\(group.title) was changed during its move", fix: "see mesh ps --wide, and try again")
        }
        return now
    }

    private func handOver(_ source: HostLink, _ target: HostLink, returns: Bool) throws {
        let group = try current()
        // Ctrl-C could leave the service stopped.
        let handlers = [SIGINT, SIGHUP, SIGTERM].map { ($0, signal($0, SIG_IGN)) }
        defer { for (number, handler) in handlers { signal(number, handler) } }
        _ = try whileStopped(source) {
            let time = try send(by: source, isLast: true)
            try CommandError.at(host) { try target.ask(.adopt(volume: group.volumes[0], time: time)) }
            if returns { try returnToOrigin(target) }
        }
        guard try current().members.allSatisfy(\.isStopped) else {
            throw CommandError(
                "\(group.title) was started on \(group.home) during its move", fix: "try again")
        }
        try group.rehome(on: host, hosts)
    }

    /// Stops the group and runs `body`. If that fails, the group goes on where it was.
    private func whileStopped(_ source: HostLink, _ body: () throws -> Void) throws -> MoveStop {
        let group = try current()
        let stop = try MoveStop(group, hosts)
        try CommandError.at(group.home) {
            try source.ask(.hold(volume: group.volumes[0], orders: stop.resumptions))
        }
        do {
            try stop.stop(hosts)
            let timeout = group.members.map { Int($0.spec.stopTimeout.milliseconds) }.max() ?? 0
            let deadline = monotonicMilliseconds() + timeout + 30_000
            let hasEnded = try hosts.runner.wait(deadline: deadline) {
                if group.claims(on: try HostDuty.hostStatus(of: group.home, hosts)).isEmpty { return true }
                guard try HostDuty.isAlive(group.home, hosts) else {
                    throw CommandError(
                        "\(group.title) stays on \(group.home): it doesn't answer", fix: "see mesh hosts")
                }
                return false
            }
            guard hasEnded else {
                throw CommandError("\(group.title) doesn't end on \(group.home)", fix: "see mesh ps --wide")
            }
            try body()
        } catch {
            MoveStop.resume(by: stop.resumptions, hosts)
            throw error
        }
        return stop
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
            // A disruption budget that allows no missing instance forbids this move too.
            guard
                !group.members.contains(where: {
                    !$0.isStopped && $0.spec.placement.budget?.spared(of: 1) == 0
                })
            else { continue }
            var reasons = open.isEmpty ? ["mesh: no other host that answers may have \(group.title)"] : []
            for target in open
            where try hosts.groups().contains(where: { $0.home == host && $0.volumes == group.volumes }) {
                do {
                    let outcome = try GroupMove(group, to: target, hosts).carryOut()
                    Notices.send(Table.visible("mesh: \(group.title) \(outcome)") + "\n")
                    reasons = []
                } catch { reasons.append("mesh: \(CommandError(error))") }
            }
            failures += reasons
        }
        return failures
    }
}
