// Implements `mesh hosts drain HOST --off` and `mesh hosts remove HOST`. Restarts those of the lost host's workloads that must
// never run twice (exclusive workloads). Such a workload normally starts on another host if that host has its data, or if the
// operator accepts losing the data.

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

package struct LostHostFailover {
    /// The time allowed for services to start on other hosts, which may have to pull their images.
    private static let startSeconds: Int = 300

    private let host: String
    private var moves: [ManualFailoverPlan] = []
    private let view: VolumePlacementView

    /// Plans where each of the lost host's services restarts.
    ///
    /// - Parameters:
    ///   - empty: the workloads that are to start with empty volumes.
    ///   - accepted: the workloads that may start from an older copy, each with the maximum age of that copy.
    package init(
        _ host: String, empty: [String], accepted: [(age: String, workload: String)], _ hosts: DomainHosts
    ) throws {
        self.host = host
        view = try hosts.fetchDomainVolumeView()
        let works = view.list.works.filter {
            $0.homeHost == host && !IdentityPattern.meshOwn.matches($0.workload)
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
        for group in try hosts.volumeGroups(ofWorkloadsWhere: works.contains) {
            let index: Int? = typed.firstIndex { group.workloads.contains($0.description) }
            let age: String? = index.flatMap { $0 < empty.count ? nil : accepted[$0 - empty.count].age }
            let consent: ManualFailoverPlan.AcceptedDataLoss? =
                index == nil ? nil : try age.map(VolumeDataRanking.parseAcceptAgeOption) ?? .empty
            do throws(ManualFailoverPlan.FailoverRefusal) {
                if let move = try ManualFailoverPlan(of: group, consent: consent, view) { moves.append(move) }
            } catch { throw commandError(for: error, group, age: age ?? "") }
        }
    }

    private func commandError(
        for refusal: ManualFailoverPlan.FailoverRefusal, _ group: VolumeGroup, age: String
    )
        -> CommandError
    {
        let spec: WorkloadSpec = group.members[0].spec
        let name: WorkloadName = spec.workload
        let copies: VolumeDataRanking = view.rankedCopies(of: group.volumes, homeHost: group.home)
        switch refusal {
        case .hasData(let other):
            return CommandError(
                "\(name) can't start with an empty volume: \(other.host) has an older copy, which"
                    + " \(copies.ageDescription(of: other))",
                fix:
                    "use that copy with --accept-age \(copies.acceptAgeOptionValue(for: other)) \(name), "
                    + "or remove it there: mesh volume remove \(spec.volumes.joined(separator: " "))")
        case .noData:
            return CommandError(
                "no reachable host has a copy of \(name)'s data",
                fix: "restore a backup with mesh volume restore, or start without data: --empty \(name)")
        case .tooOld(let copy):
            return CommandError(
                "the copy of \(name)'s data on \(copy.host) is older than \(age): it \(copies.ageDescription(of: copy))",
                fix: "to accept that copy: --accept-age \(copies.acceptAgeOptionValue(for: copy)) \(name)")
        case .noHome(let reason): return reason.commandError(for: spec)
        }
    }

    private func describeStartingData(of move: ManualFailoverPlan) -> String {
        guard let data = move.data else {
            return move.consent == nil ? "starts" : "starts with an empty volume"
        }
        let kind: String =
            move.consent != nil ? "older data" : data.held == nil ? "the newest data" : "the newest copy"
        let empty: String =
            data.lacking.isEmpty ? "" : "an empty \(data.lacking.joined(separator: ", ")), and with "
        return
            "starts with \(empty)\(kind), which "
            + "\(view.rankedCopies(of: move.group.volumes, homeHost: move.group.home).ageDescription(of: data)),"
    }

    /// Starts the lost host's workloads on other hosts. Also records that the lost host no longer runs anything, regardless of
    /// its last reported status.
    ///
    /// - Parameter isConfirmed: whether the operator has confirmed that the host is off, although most hosts are unreachable.
    /// - Returns: a line of output for each workload that starts, and the errors of the remaining workloads.
    package func declareHostLost(isConfirmed: Bool, _ hosts: DomainHosts) throws -> (
        begun: [String], failures: String
    ) {
        let all: [DomainHosts.Host] = try hosts.allHosts()
        try LostHostFailover.requireHostIsDown(host, hosts)
        if !isConfirmed { try requireMajority(of: all) }
        let result: (begun: [String], failures: String) = performFailovers(hosts)
        if all.contains(where: { $0.hostStatus.host == host }) {
            try hosts.changeHostSettings(host) { $0.duty = PlacementOrder.removedDuty }
        }
        return result
    }

    package static func requireHostIsDown(_ host: String, _ hosts: DomainHosts) throws {
        guard try HostStatusLookup.isAlive(host, hosts) else { return }
        throw CommandError("\(host) isn't off: it is still responding", fix: "omit --off")
    }

    private func requireMajority(of hosts: [DomainHosts.Host]) throws(CommandError) {
        guard let move = moves.first(where: { $0.needsUserConfirmation(knownHosts: hosts) }) else { return }
        let living = hosts.count(where: \.isAlive)
        throw CommandError(
            "only \(living) of \(hosts.count) hosts are reachable, "
                + "and \(move.group.title) may still run on \(host); nothing was changed",
            fix: "make sure that \(host) is off, and add --yes")
    }

    /// Performs the planned failovers, and continues after a failure. Returns a line for each started workload, and the errors.
    private func performFailovers(_ hosts: DomainHosts) -> (begun: [String], failures: String) {
        var begun = [String]()
        var failures = ""
        for move in moves {
            do {
                if let held = move.data?.held {
                    let notice =
                        "\(move.group.title): the copy on \(move.home) "
                        + (SyncReport.completeness(of: held, on: move.home, move.group, view)
                            ?? "is \(held.ageText) old, and later writes are missing")
                    UserNotices.send(Table.sanitized("mesh: \(notice)") + "\n")
                    try LostHostFailover.requestCopyPromotion(
                        held, of: move.group, on: move.home, hosts.runner.paths, tries: 8)
                }
                if move.needsAcceptance {
                    try VolumeRecovery.acceptCurrentDirectories(
                        of: move.group, scope: move.consent == .empty ? .empty : .all, on: move.home,
                        hosts.runner.paths)
                }
                try move.group.setHomeHost(move.home, hosts)
                if move.data?.held?.hasSeveralParts == true { warnOfSetAsideLaterWrites(of: move, hosts) }
                begun += move.group.workloads.map {
                    "\($0) \(describeStartingData(of: move)) on \(move.home)"
                }
            } catch {
                failures +=
                    Table.sanitized("mesh: cannot start \(move.group.title): \(CommandError(error))") + "\n"
            }
        }
        return (begun, failures)
    }

    private func warnOfSetAsideLaterWrites(of move: ManualFailoverPlan, _ hosts: DomainHosts) {
        let known: Set<String> = view.status(of: move.home)?.volumes ?? []
        for title
            in (try? HostVolumeInventory.fetchInventory(move.home, hosts.runner.paths).volumes.subtracting(
                known
            )
            .sorted())
            ?? []
        {
            guard move.group.volumes.contains(where: { title.hasPrefix($0 + "@") }),
                let advice = ManagedVolume.newerDatabaseWritesAdvice(forVersion: title)
            else { continue }
            UserNotices.send(Table.sanitized("mesh: \(title) \(advice)") + "\n")
        }
    }

    /// Asks `host` to turn its copy of the volumes into live volumes. The request is retried for two reasons. If a manager host
    /// was just removed, `host` may not have the new root certificates and deployments yet. Also, the process that serves the
    /// request on `host` (its agent) takes five seconds to restart.
    static func requestCopyPromotion(
        _ held: VolumeRecord, of group: VolumeGroup, on host: String, _ paths: MeshPaths, tries: Int
    ) throws {
        do {
            try CommandError.withHostPrefix(host) {
                try AuthenticatedHostConnection(to: host, paths).request(
                    .adopt(volume: group.volumes[0], time: held.time, isLoss: true))
            }
        } catch {
            guard tries > 1 else { throw error }
            sleep(1)
            try requestCopyPromotion(held, of: group, on: host, paths, tries: tries - 1)
        }
    }

    /// Returns the services that must run elsewhere once `host` is declared lost. Jobs are excluded, because they aren't rerun.
    /// Scheduled workloads and those that run on each host are excluded too.
    package static func servicesToRestart(fromHost host: String, _ hosts: DomainHosts) throws
        -> [WorkloadName]
    {
        let claimed = Set((try? HostStatusLookup.assignedWorkloads(of: host, hosts)) ?? [])
        return try hosts.placedWorkloads().works.filter { work in
            guard work.shouldRun, work.homeHost == host || claimed.contains(work.workload),
                !IdentityPattern.meshOwn.matches(work.workload),
                let spec = try hosts.deploymentOrder(of: work.workload)?.spec
            else { return false }
            return !spec.job.isDeclared && !spec.schedule.isSet && spec.placement.count != .eachHost
        }.map(\.workload)
    }

    /// Waits until the named services have started. Skips the services whose volumes are still assigned to `host`, the lost host.
    ///
    /// - Returns: a line of output for each service that failed to start in time.
    package static func waitUntilServicesStart(
        _ names: [WorkloadName], skippingHomeHost host: String, _ hosts: DomainHosts
    )
        throws
        -> String
    {
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + startSeconds * 1_000
        var lines: String = ""
        for name in names
        where try hosts.deploymentOrder(of: name)?.spec.map({ $0.placement.home != host }) == true {
            guard
                case .failed(let reason, _) = try hosts.waitUntilPlaced(
                    name, awaitsOnlyLaunch: true, deadline: deadline),
                try !hosts.allHosts().contains(where: { other in
                    other.isAlive
                        && other.hostStatus.assignments.contains {
                            $0.key.workload == name && $0.value.standing == .ready
                        }
                })
            else { continue }
            let isLate: Bool = MonotonicTime.millisecondsExcludingSuspend() >= deadline
            let text: String = isLate ? "has not started within \(startSeconds) s" : reason
            lines += Table.sanitized("mesh: \(name) \(text); see mesh why \(name)") + "\n"
        }
        return lines
    }

    /// Starts the services of a just-removed host on other hosts.
    ///
    /// - Parameter names: the services that the removed host was supposed to run, as determined before the removal.
    /// - Returns: a report on which services have started and which are waiting, and whether all services are running.
    package static func restartServicesOfRemovedHost(
        _ host: String, services names: [WorkloadName], _ paths: MeshPaths
    )
        -> (text: String, areRunning: Bool)
    {
        guard let hosts = DomainHosts.connectIfRunning(paths), hosts.key != nil else {
            return ("", names.isEmpty)
        }
        do {
            // Wait for the store to reconnect instead of skipping this step, because nothing retries it later.
            let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + 10_000
            guard
                try hosts.runner.wait(
                    deadline: deadline, recheckMilliseconds: 500,
                    until: { try hosts.placedWorkloads().isHeard })
            else {
                throw CommandError(
                    "cannot start the services of \(host): this host has not synchronized with the domain",
                    fix: "")
            }
            let (begun, failures) = try LostHostFailover(host, empty: [], accepted: [], hosts)
                .performFailovers(hosts)
            let problems: String =
                failures + (try waitUntilServicesStart(names, skippingHomeHost: host, hosts))
            UserNotices.send(problems)
            let waiting = try WaitingWorkload.all(hosts).filter { $0.home == host }
            return (
                begun.map { Table.sanitized($0) + "\n" }.joined() + waiting.map(\.text).joined(),
                problems.isEmpty && waiting.isEmpty
            )
        } catch {
            UserNotices.send(
                Table.sanitized("mesh: \(CommandError(error).what); try mesh hosts drain \(host) --off")
                    + "\n")
            return ("", names.isEmpty)
        }
    }
}
