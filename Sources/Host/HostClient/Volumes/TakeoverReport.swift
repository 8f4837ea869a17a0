// Describes whether a service with `takeover` (automatic failover) would survive the loss of the host that stores its volumes.

import AgentLogic
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

package struct TakeoverReport {
    static let witnessAdvice =
        "add a third host as a witness, which needs no space for data: mesh invite --may-run 'witness/*'"

    /// Whether another host would start the service automatically if the host that stores its volumes were lost.
    package private(set) var isReady = false
    package private(set) var text = ""
    /// The suggested remedy; empty if no action is needed.
    package private(set) var fix = ""

    package var line: String { text + (fix.isEmpty ? "" : "; \(fix)") }

    package var json: JSON {
        .object(["ready": .bool(isReady), "says": .text(text), "advice": fix.isEmpty ? .null : .text(fix)])
    }

    /// Evaluates the group's readiness for a takeover. Returns nil for a group without `takeover`.
    ///
    /// - Parameter hosts: nil if this host isn't in a domain.
    package init?(_ group: VolumeGroup, _ hosts: DomainHosts?) throws(CommandError) {
        guard group.takesOver else { return nil }
        let all = try hosts?.allHosts() ?? []
        guard let hosts, !group.home.isEmpty, case let list = try hosts.placedWorkloads(),
            let lease = group.members.lazy.compactMap({
                list.takeoverLeaseState(of: $0.spec.workload, hosts: all)
            }).first,
            lease.voters.hosts.count >= 3 || TakeoverReport.problemIfTooFewVoters(in: all) == nil
        else {
            (text, fix) =
                TakeoverReport.problemIfTooFewVoters(in: all)
                ?? (
                    "no takeover: the service is managed only by this host",
                    "apply it on a host with an operator key"
                )
            return
        }
        let others = all.filter { $0.isAlive && $0.hostStatus.host != group.home }
        let voters = lease.voters.hosts.joined(separator: ", ")
        if lease.voters.hosts.count < 3 {
            text = "no takeover yet: the voters are \(voters)"
            fix = "three hosts must be reachable at least once"
        } else if lease.answering.count(where: { $0 != group.home }) * 2 <= lease.voters.hosts.count {
            text = "no takeover now: of the voters \(voters), too few are reachable besides \(group.home)"
            fix = "bring the others back, or add a host"
        } else if !others.contains(where: {
            group.members.map(\.spec.workload).allSatisfy($0.hostStatus.details.hasOperatorKey)
        }) {
            text = "no takeover: no host besides \(group.home) has an operator key for it"
            fix = "give another host a key: mesh trust operator-key"
        } else if let copy = try hosts.fetchDomainVolumeView().copyForAutomaticFailover(of: group),
            let held = copy.held
        {
            isReady = true
            text =
                "\(copy.host) takes over if \(group.home) is lost, "
                + (group.sync.isEnabled
                    ? "with every synced write" : "from a copy that is \(held.ageText) old now")
        } else if let host = others.map(\.hostStatus).first(where: {
            !$0.details.volumeCopies(containingAnyOf: group.volumes).isEmpty
        }),
            let obstacle = group.reasonMembersCannotStart(on: host)
        {
            text = "no takeover now: \(host.host) has the copy, but can't start the service: \(obstacle)"
            fix = "fix the problem on that host"
        } else {
            text =
                "no takeover now: no reachable, schedulable host has "
                + (group.sync.isEnabled ? "a copy in sync" : "the newest copy")
            fix = group.sync.isEnabled ? "wait until it is in sync" : "see mesh volume list"
        }
    }

    /// Returns the problem and its remedy if too few hosts can vote on a lease, otherwise nil.
    private static func problemIfTooFewVoters(in hosts: [DomainHosts.Host]) -> (what: String, fix: String)? {
        let earlier = hosts.map(\.hostStatus).filter { !$0.details.copiesVolumes }.map(\.host)
        guard hosts.count - earlier.count < 3 else { return nil }
        if hosts.count >= 3 {
            return (
                "no takeover: it needs three hosts, and hosts of an earlier release don't count",
                "upgrade \(earlier.joined(separator: ", "))"
            )
        }
        guard hosts.count == 2 else {
            return ("no takeover: it needs three hosts", "add hosts with mesh invite")
        }
        return (
            "no takeover: two hosts cannot distinguish a host failure from a network partition, "
                + "so after a loss the service waits for mesh hosts drain HOST --off", witnessAdvice
        )
    }

    /// Returns the notes about `takeover` that `mesh plan` and `mesh apply` print.
    package static func takeoverNotesForPlan(for specs: [WorkloadSpec], _ paths: MeshPaths) -> [String] {
        let wanted = specs.filter { $0.placement.data.takesOver && !$0.volumes.isEmpty }
        guard !wanted.isEmpty else { return [] }
        let shortage = problemIfTooFewVoters(
            in: (try? DomainHosts.connectIfDomainStateReceived(paths)?.allHosts()) ?? [])
        return wanted.map { spec in
            guard let shortage else {
                let restart: String =
                    spec.placement.data.sync.isEnabled
                    ? "a copy in sync if its host is lost"
                    : "its newest copy if its host is lost, without later writes"
                return
                    "note: \(spec.workload) restarts from \(restart); it is stopped while its host cannot reach a majority"
            }
            return "note: \(spec.workload): \(shortage.what); \(shortage.fix)"
        }
    }
}

extension VolumeRecord.TakeoverRecord {
    /// Describes the takeover for users.
    ///
    /// - Parameter host: the host that has the volume now.
    package func takeoverDescription(on host: String, in group: VolumeGroup?) -> String {
        let ago = max(0, WallTime.currentSeconds() - Int(time / 1_000))
        if group?.takeoverSession ?? 0 != 0 {
            return
                "\(host) took over from \(source) \(HumanReadable.duration(seconds: ago)) ago, with every synced write"
        }
        let age = Int((copyAge + 999) / 1_000)
        return
            "\(host) took over from \(source) \(HumanReadable.duration(seconds: ago)) ago, with a copy that was"
            + " \(HumanReadable.duration(seconds: age)) old; later writes stay on \(source)"
    }

    package var json: JSON {
        .object([
            "from": .text(source), "time": .text(WallTime.rfc3339(seconds: Int(time / 1_000))),
            "time_ms": .number(Int(time)), "copy_age_ms": .number(Int(copyAge)),
        ])
    }
}
