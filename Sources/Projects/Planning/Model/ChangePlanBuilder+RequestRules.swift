// Rejects HTTP request rules that a host on an earlier release wouldn't enforce.

import AgentLogic
import Identity
import Orders
import Placement
import Workloads

extension ChangePlanBuilder {
    /// Throws if a config names a pool, and its workload runs on a host whose release can't read that. The host would keep the
    /// instance running with its former rules.
    private func requireHostsToKnowPools(for spec: WorkloadSpec, in scope: DeploymentOrderScope)
        throws(PlanRefusal)
    {
        guard spec.namesPools else { return }
        for status in facts[scope]?.view.hosts.map(\.hostStatus) ?? []
        where status.details.generation < HostStatus.Details.poolsGeneration
            && status.assignments.keys.contains(where: { $0.workload == spec.workload })
        {
            throw .invalid(
                "\(spec.workload) runs on \(scope == .host ? "this host" : status.host), whose earlier release can't read the names of pools; nothing was changed",
                fix: "run mesh upgrade, or first stop the workload or move it to another host")
        }
    }

    /// Throws if a host that runs an earlier mesh release wouldn't enforce the HTTP request rules of the workload `spec`.
    ///
    /// - Parameter earlier: the specs of the other workloads that this plan has prepared so far.
    func requireEnforceableHTTPRules(
        of spec: WorkloadSpec, plannedSpecs earlier: [WorkloadSpec], in scope: DeploymentOrderScope
    )
        throws(PlanRefusal)
    {
        try requireHostsToKnowPools(for: spec, in: scope)
        let older: [HostStatus] = (facts[scope]?.view.hosts.map(\.hostStatus) ?? []).filter {
            $0.details.generation < HostStatus.Details.originsGeneration
        }
        guard let oldest = older.first else { return }
        func hostDisplayName(of status: HostStatus) -> String { scope == .host ? "this host" : status.host }
        // Reject the change if the workload runs on a host whose mesh release is too old to parse the new config. That host would
        // keep the instance running without the new HTTP rules.
        for status in older
        where spec.hasHTTPPorts && status.assignments.keys.contains(where: { $0.workload == spec.workload }) {
            let knowsHTTP: Bool = status.details.generation >= HostStatus.Details.httpGeneration
            guard !knowsHTTP || spec.needsWideSyntax else { continue }
            let lack: String =
                knowsHTTP
                ? "read balance, wildcard segments or extension methods" : "enforce the rules of http ports"
            throw .invalid(
                "\(spec.workload) runs on \(hostDisplayName(of: status)), whose earlier release can't \(lack); nothing was changed",
                fix: "run mesh upgrade, or first stop the workload or move it to another host")
        }
        guard let own = spec.decodedConfiguration, spec.hasHTTPPorts || !own.forwardedPorts.isEmpty else {
            return
        }
        let replaced = Set(earlier.map(\.workload) + [spec.workload])
        let others: [WorkloadSpec] =
            earlier
            + namesOfWorkloadsWithOrders(in: scope).filter { !replaced.contains($0) }.compactMap {
                self.spec(of: $0, in: scope)
            }
        for other in [own] + others.compactMap(\.decodedConfiguration) {
            for (forwarder, callee) in [(own, other), (other, own)]
            where forwarder.forwardedPorts.contains(where: {
                $0.callee == callee.workload && callee.restrictsOutsideClients(at: $0.port)
            }) {
                throw .invalid(
                    "\(forwarder.workload) forwards outside clients to \(callee.workload), which restricts their requests, but the "
                        + "earlier release on \(hostDisplayName(of: oldest)) would skip those rules; nothing was changed",
                    fix: "run mesh upgrade, or publish the port in the config of \(callee.workload)")
            }
        }
    }
}
