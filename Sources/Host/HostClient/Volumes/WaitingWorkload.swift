// A workload that should run but doesn't, with the reason and the user's options. For example, its data is on a lost host, its
// volume is blocked, or no host is eligible.

import AgentLogic
import HostSupport
import Identity
import Orders
import Placement
import Workloads

package struct WaitingWorkload {
    package let workload: WorkloadName
    /// The only host that may run the workload; empty if the workload isn't tied to one host.
    package let home: String
    /// Why the workload waits, as a clause such as `its data is on d, which is unreachable`.
    package let reason: String
    /// The possible remedies, each with its command.
    package let advice: [String]
    /// Whether the workload waits because one of its volumes doesn't contain the expected data, on the host that stores the volume.
    package private(set) var isHeld = false

    package var text: String {
        Table.sanitized("\(workload) waits: \(reason)") + "\n"
            + advice.map { "  " + Table.sanitized($0) + "\n" }.joined()
    }

    package var json: JSON {
        .object([
            "workload": .text(workload.description), "host": home.isEmpty ? .null : .text(home),
            "reason": .text(reason), "advice": .list(advice.map { .text($0) }),
        ])
    }

    /// Returns the workloads that are waiting.
    ///
    /// - Parameter name: a single workload, or nil for all.
    package static func all(_ hosts: DomainHosts, of name: WorkloadName? = nil) throws(CommandError)
        -> [WaitingWorkload]
    {
        let list = try hosts.placedWorkloads()
        let known = try hosts.allHosts()
        // Report nothing until this host has heard from the rest of the domain. Before that, it can't know which workloads are running.
        guard list.isHeard, !known.isEmpty else { return [] }
        let claims = known.flatMap { host in
            host.hostStatus.assignments.filter { host.isAlive || $0.value.hasFinishedRun }.keys
        }
        let running = Set(claims.map(\.workload))
        var waiting: [WaitingWorkload] = []
        for work in list.works
        where work.shouldRun && !running.contains(work.workload)
            && !IdentityPattern.meshOwn.matches(work.workload)
            && (name == nil || work.workload == name)
        {
            waiting.append(try WaitingWorkload(work, known, list, hosts))
        }
        return try waiting
            + blockedOnTheirHomeHost(hosts).filter {
                running.contains($0.workload) && (name ?? $0.workload) == $0.workload
            }
    }

    /// Returns the services that are blocked on the host that stores their volumes. That host has accepted them, but doesn't
    /// start them.
    package static func blockedOnTheirHomeHost(_ hosts: DomainHosts) throws(CommandError) -> [WaitingWorkload]
    {
        var held: [WaitingWorkload] = []
        for work in try hosts.placedWorkloads().works where work.shouldRun {
            guard let volume = try BlockedVolumeDiagnosis(among: work.volumes, home: work.homeHost, hosts)
            else {
                continue
            }
            held.append(WaitingWorkload(work, reason: volume.reason, advice: volume.advice))
            held[held.count - 1].isHeld = true
        }
        return try held
            + (blockedByLostLeaseQuorum(hosts) + blockedByHomeConflict(hosts)).filter { other in
                !held.contains { $0.workload == other.workload }
            }
    }

    /// Returns the services that wait because two deployments disagree on which host stores one of their volumes. The service's
    /// own host then refuses to create the volume.
    private static func blockedByHomeConflict(_ hosts: DomainHosts) throws(CommandError) -> [WaitingWorkload]
    {
        let works: [DeployedWorkloadList.PlacedWorkload] = try hosts.placedWorkloads().works
        let splits: [SplitHomeVolume] = SplitHomeVolume.conflicts(in: works)
        let known: [DomainHosts.Host] = splits.isEmpty ? [] : try hosts.allHosts()
        return works.filter(\.shouldRun).compactMap { work in
            guard
                let lineages = known.first(where: { $0.hostStatus.host == work.homeHost })?.hostStatus.details
                    .lineages,
                let split = splits.first(where: {
                    work.volumes.contains($0.volume) && lineages[$0.volume] == nil
                })
            else { return nil }
            return WaitingWorkload(work, reason: split.error.what, advice: [split.error.fix])
        }
    }

    /// Returns the services with automatic failover that their host keeps stopped. The host needs permission from a majority of
    /// the voting hosts, and too few of those are reachable.
    private static func blockedByLostLeaseQuorum(_ hosts: DomainHosts) throws(CommandError)
        -> [WaitingWorkload]
    {
        let list = try hosts.placedWorkloads()
        let works = list.works.filter { $0.shouldRun && $0.placement.data.lease != nil }
        guard !works.isEmpty else { return [] }
        let known = try hosts.allHosts()
        return works.compactMap { work in
            guard known.contains(where: { $0.hostStatus.host == work.homeHost && $0.isAlive }),
                let lease = list.takeoverLeaseState(of: work.workload, hosts: known),
                lease.verdict == .noMajority,
                case let silent = lease.voters.hosts.filter({ voter in
                    known.contains { $0.hostStatus.host == voter && !$0.isAlive }
                }),
                let first = silent.first
            else { return nil }
            return WaitingWorkload(
                work,
                reason:
                    "\(work.homeHost) has no lease, because too many of its voters are unreachable: "
                    + silent.joined(separator: ", "),
                advice: [
                    "the service resumes once they are back, here or on the host that has taken over",
                    "if they are off, declare each one off to resume without them: "
                        + "mesh hosts drain \(first) --off",
                ])
        }
    }

    private init(_ work: DeployedWorkloadList.PlacedWorkload, reason: String, advice: [String]) {
        workload = work.workload
        home = work.homeHost
        self.reason = reason
        self.advice = advice
    }

    private init(
        _ work: DeployedWorkloadList.PlacedWorkload, _ known: [DomainHosts.Host],
        _ list: DeployedWorkloadList,
        _ hosts: DomainHosts
    ) throws(CommandError) {
        workload = work.workload
        home = work.homeHost
        let host = known.first { $0.hostStatus.host == work.homeHost }
        guard !work.homeHost.isEmpty, host?.isAlive != true else {
            let says = try hosts.hostExplanations(of: work.workload).filter {
                work.homeHost.isEmpty || $0.host == work.homeHost
            }
            reason =
                says.isEmpty
                ? "no host is eligible to run it"
                : says.map { "\($0.host) \($0.says)" }.joined(separator: "; ")
            advice = []
            return
        }
        let gone = host == nil ? "is off" : "is not responding"
        let isMinority = !work.volumes.isEmpty && known.isMinorityAlive
        let command = "mesh hosts drain \(work.homeHost) --off" + (isMinority ? " --yes" : "")
        let fixed: Mount? = try hosts.deploymentOrder(of: work.workload)?.spec?.mounts.first(
            where: \.pinsWorkloadToHost)
        if let fixed {
            reason = "\(fixed.displayName) stays on \(work.homeHost), which \(gone)"
            advice = ["once \(work.homeHost) is back, the service resumes there"]
            return
        }
        guard !work.volumes.isEmpty else {
            reason = "it must never run twice, and is assigned to \(work.homeHost), which \(gone)"
            advice = ["if \(work.homeHost) is permanently off, start the service elsewhere: \(command)"]
            return
        }
        let group = try hosts.volumeGroups().first { $0.workloads.contains(work.workload.description) }
        let view: VolumePlacementView = try hosts.fetchDomainVolumeView()
        let copies = view.rankedCopies(of: group?.volumes ?? work.volumes, homeHost: work.homeHost)
        let own = copies.all.first { $0.host == work.homeHost }
        reason =
            "its data is on \(work.homeHost), which \(gone)"
            + (own.map { ", and \(copies.ageDescription(of: $0))" } ?? "")
        let startAtBoot =
            host == nil
            ? "mesh hosts uncordon \(work.homeHost) resumes the service there" : "the service resumes there"
        var takeover: [String] = []
        if let group, let report = try TakeoverReport(group, hosts) {
            takeover = [report.isReady ? "another host takes over within seconds" : report.line]
        }
        advice =
            takeover
            + WaitingWorkload.recoveryOptions(
                work, copies, group, view, command, startAtBoot)
    }

    /// Returns advice on how to start the workload after the host that stores its volumes was lost.
    private static func recoveryOptions(
        _ work: DeployedWorkloadList.PlacedWorkload, _ copies: VolumeDataRanking, _ group: VolumeGroup?,
        _ view: VolumePlacementView,
        _ command: String,
        _ startAtBoot: String
    ) -> [String] {
        let newer = copies.all.first { $0.held != nil && $0.standing == .silent }.map {
            ["\($0.host), which is not responding, has a copy that \(copies.ageDescription(of: $0))"]
        }
        guard let copy = copies.newestOnLiveHost(excluding: work.homeHost), copy.lacking.isEmpty else {
            let partial: [String]? = copies.bestAcceptableCopy(excludingHost: work.homeHost).map {
                [
                    "\($0.host) has a copy without \($0.lacking.joined(separator: ", ")), which \(copies.ageDescription(of: $0)); "
                        + "to start the service there, with that volume empty: "
                        + "\(command) --accept-age \(copies.acceptAgeOptionValue(for: $0)) \(work.workload)"
                ]
            }
            return (newer ?? []) + (partial ?? []) + [
                "once \(work.homeHost) is back, \(startAtBoot)",
                "from a backup: mesh volume restore\(work.placement.data.backup == nil ? "" : " --backup \(work.volumes[0])") on another host,"
                    + " and then \(command)",
                "with an empty volume: \(command) --empty \(work.workload)",
            ]
        }
        let isCopied: Bool = (group?.copies ?? 1) > 1
        if copies.copyForUnconfirmedFailover(lostHome: work.homeHost, hasConfiguredCopies: isCopied) == copy {
            guard let held = copy.held else {
                return ["\(copy.host) has a newer copy; to start it there: \(command)"]
            }
            let synced: String? = group.flatMap { SyncReport.completeness(of: held, on: copy.host, $0, view) }
            return [
                "\(copy.host) has a copy, which \(synced ?? copies.ageDescription(of: copy)); if \(work.homeHost) is off, "
                    + "start the service from that copy\(synced == nil ? ", without later writes" : ""): \(command)",
                "if \(work.homeHost) is permanently lost, do the same and revoke its access: "
                    + "mesh hosts remove \(work.homeHost)",
            ]
        }
        return (newer ?? []) + [
            "\(copy.host) has an older copy, which \(copies.ageDescription(of: copy)); "
                + "to start the service there, without any"
                + " later writes: \(command) --accept-age \(copies.acceptAgeOptionValue(for: copy)) \(work.workload)"
        ]
    }
}
