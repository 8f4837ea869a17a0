// Ensures that a workload name has one owner: a host without operator rights can't start a workload that the host's domain
// already runs.
//
// If the domain owns a workload name in a command's files, and this host has no operator key for that name, nothing is started or
// changed. While the domain is unreachable, the check uses the domain's last known state, and rejects new workloads that must
// never run twice.

import AgentLogic
import Identity
import Orders
import Placement
import Workloads

struct NameOwnershipCheck {
    private let draft: ChangePlanBuilder
    private var facts: PlannerInputFacts { draft.facts }

    init(_ draft: ChangePlanBuilder) { self.draft = draft }

    func validate(_ applied: [WorkloadSpec]) throws(PlanRefusal) {
        guard let invited = facts.invitedNames else { return }
        let specs: [WorkloadSpec] = applied.filter { spec in
            facts.operatorNames?.contains { $0.matches(spec.workload) } != true
        }
        if let domain = facts.domain { try rejectNamesInUse(specs, by: domain) }
        let barred: [WorkloadName] = specs.map(\.workload).filter { name in
            !invited.contains { $0.matches(name) }
        }
        guard barred.isEmpty else {
            throw .invalid(
                "this host isn't permitted to run \(barred.map(\.description).joined(separator: ", ")); "
                    + "nothing was changed",
                fix:
                    "apply it on the host that invited this one, or join again with a join token that "
                    + "permits it: mesh invite"
                    + " --may-run, and mesh join --leave")
        }
    }

    private func rejectNamesInUse(_ specs: [WorkloadSpec], by domain: DeploymentScopeFacts)
        throws(PlanRefusal)
    {
        let names = Set(specs.map(\.workload))
        let taken: [DeployedWorkloadList.PlacedWorkload] = domain.view.list.works.filter {
            names.contains($0.workload)
        }
        guard taken.isEmpty else { throw nameInUseRefusal(for: taken, domain.view.hosts) }
        // Look for a workload that must never run twice. Ignore workloads that are already deployed on this host, because this
        // command doesn't add a second deployment of them.
        guard let first = specs.first(where: { $0.needsHome && facts.own.orders[$0.workload] == nil }),
            !draft.queryBool(.knowsDomain)
        else { return }
        throw .invalid(
            "too few hosts are reachable to rule out that \(first.workload) runs elsewhere; it must never"
                + " run twice, so nothing was changed",
            fix: "apply it again once more hosts are reachable (mesh ps --wide), or apply it on one of them")
    }

    private func nameInUseRefusal(
        for works: [DeployedWorkloadList.PlacedWorkload], _ hosts: [HostStatusAndLiveness]
    )
        -> PlanRefusal
    {
        let own: [String] = works.map(\.workload).filter { facts.own.orders[$0] != nil }.map(\.description)
        let rest: String =
            own.isEmpty
            ? ""
            : "; this host also has a local duplicate, which you can remove with mesh rm "
                + "\(own.joined(separator: " "))"
        return .invalid(
            "the domain \(works.map { describeWhereDomainRuns($0, hosts: hosts) }.joined(separator: ", and ")); nothing was changed",
            fix: adviceOnWhereToApply(works, hosts: hosts) + rest)
    }

    private func describeWhereDomainRuns(
        _ work: DeployedWorkloadList.PlacedWorkload, hosts: [HostStatusAndLiveness]
    )
        -> String
    {
        let places: [String] = hosts.filter { host in
            host.isAlive && host.hostStatus.assignments.keys.contains { $0.workload == work.workload }
        }.map(\.hostStatus.host)
        if !places.isEmpty { return "runs \(work.workload) on \(places.sorted().joined(separator: ", "))" }
        if !work.shouldRun { return "has \(work.workload), which is stopped" }
        return work.homeHost.isEmpty
            ? "has \(work.workload), which no host runs now"
            : "has \(work.workload), which waits for \(work.homeHost)"
    }

    /// Returns advice that names a host from which these workloads can be changed.
    private func adviceOnWhereToApply(
        _ works: [DeployedWorkloadList.PlacedWorkload], hosts: [HostStatusAndLiveness]
    )
        -> String
    {
        let able: [HostStatusAndLiveness] = hosts.filter { host in
            works.allSatisfy { host.hostStatus.details.hasOperatorKey(for: $0.workload) }
        }
        let key: String = "give this host an operator key: mesh trust operator-key"
        if let host = able.first(where: \.isAlive) { return "apply it on \(host.hostStatus.host), or \(key)" }
        if let advice = draft.queryText(.managerAdvice) { return advice }
        guard let host = able.first else { return "apply it on the host that invited this one, or \(key)" }
        return "apply it on \(host.hostStatus.host) once that host is reachable, or \(key)"
    }
}
