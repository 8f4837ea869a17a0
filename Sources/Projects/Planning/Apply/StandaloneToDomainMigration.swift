// Turns the workloads that were deployed to this host alone into workloads of the whole domain, without restarting them. Users
// typically run `mesh apply` first, and invite other hosts later.
//
// Each deployment order is written as `mesh apply` would write it for the domain, but keeps its `launchVersion`. The unchanged
// version tells the runner that the running instances belong to the new order. Workloads with volumes keep their data on this
// host, and so stay tied to it.

import AgentLogic
import Applications
import Identity
import Orders
import Placement
import Workloads

struct StandaloneToDomainMigration {
    private let draft: ChangePlanBuilder
    /// The deployment orders to transfer from this host to the domain. Each workload comes after the workloads that it depends on.
    private var orders: [PlacementOrder] = []
    /// The workloads that stay local to this host, because the domain already has workloads with the same names.
    private(set) var duplicates: [WorkloadName] = []

    /// - Parameter names: the workloads to transfer, along with their dependencies; nil for all workloads.
    init(_ names: Set<WorkloadName>?, _ draft: ChangePlanBuilder) {
        self.draft = draft
        let own: [WorkloadName: PlacementOrder] = draft.facts.own.orders
        var chosen: Set<WorkloadName> = names ?? Set(own.keys)
        var rest = Array(chosen)
        while let name = rest.popLast() {
            rest += (own[name]?.spec?.needs ?? []).map(\.workload).filter { chosen.insert($0).inserted }
        }
        var specs: [WorkloadSpec] = []
        for name in chosen.sorted()
        where own[name] != nil && !IdentityPattern.meshOwn.matches(name)
            && draft.facts.mayDeployDomainWide(name)
        {
            if draft.facts.domain?.orders[name] != nil {
                duplicates.append(name)
            } else {
                specs += [name, name.portRelay].compactMap { own[$0]?.spec }
            }
        }
        orders = StartDependency.sorted(specs) { $0 }.compactMap { own[$0.workload] }
    }

    /// Adds the operations that transfer the workloads, and returns whether there were any to transfer.
    @discardableResult
    func addTransferOperationsToPlan() throws(PlanRefusal) -> Bool {
        guard !orders.isEmpty else { return false }
        transferLabelsAndSchedulingStatus()
        var planned: [PlannedDeploymentOrder] = []
        for order in orders {
            for var part in try convertToDomainDeploymentOrders(order.subject) {
                // Also transfer the workload's previous deployment, so that `mesh rollback` keeps working.
                if draft.facts.own.orders[part.name] != nil,
                    let former = draft.queryPreviousDeploymentOrder(of: part.name, in: .host),
                    let subject = try convertToDomainDeploymentOrders(former.subject).first?.subject
                {
                    part.former = .earlier(subject, issuedAt: former.issuedAt)
                }
                // Drop any earlier entry for the same workload. A port relay, which opens another workload's published ports,
                // could otherwise be planned twice: as an existing workload, and along with the workload that it serves.
                planned.removeAll { $0.name == part.name }
                planned.append(part)
            }
        }
        let keys: [WorkloadName: String] = draft.volumeGroupKeys(
            afterApplying: planned.compactMap(\.subject.spec))
        for (index, order) in planned.enumerated() {
            guard case .run(var spec, let isStopped, let turn) = order.subject else { continue }
            spec.placement.data.group = keys[order.name] ?? ""
            planned[index].subject = .run(spec, isStopped: isStopped, turn: turn)
        }
        draft.addDeploymentOrders(planned, in: .domain)
        return true
    }

    /// Transfers to the domain the settings that this host had while it was standalone: its labels, and whether it is cordoned or
    /// drained. Does nothing unless this host's operator key covers all workloads.
    private func transferLabelsAndSchedulingStatus() {
        guard let domain = draft.facts.domain, let status = draft.facts.own.view.hosts.first?.hostStatus,
            status.duty != .open || !status.labels.isEmpty,
            draft.facts.operatorNames?.contains(.everything) == true
        else { return }
        let labels: [String: String] = (domain.view.status(of: domain.localHostName)?.labels ?? [:])
            .merging(status.labels) { old, _ in old }
        draft.add(.placeHost(domain.localHostName, duty: status.duty.rawValue, labels: labels, .domain))
        draft.add(
            .placeHost(
                domain.localHostName, duty: HostStatus.SchedulingStatus.open.rawValue, labels: [:], .host))
    }

    private func convertToDomainDeploymentOrders(_ subject: PlacementOrder.DeploymentAction)
        throws(PlanRefusal)
        -> [PlannedDeploymentOrder]
    {
        guard case .run(let spec, let isStopped, let turn) = subject, let domain = draft.facts.domain else {
            return []
        }
        guard let configuration = draft.configuration(of: spec) else {
            throw .invalid(
                "cannot read the config of \(spec.workload)",
                fix: "remove the workload with mesh rm, and apply it again")
        }
        let workload = WorkloadToApply(spec: spec, configuration: configuration)
        // A user's workload may get a second workload, a port relay, that opens its published ports. Don't create one for mesh's
        // own workloads, because an existing port relay opens its ports itself.
        let parts: [WorkloadToApply] =
            IdentityPattern.meshOwn.matches(spec.workload)
            ? [workload]
            : PortPublishingPlanner(scope: .domain, draft: draft).workloadAndPortRelayToDeploy(
                for: FileEmbedder(draft).embeddingFilesAndPinningImages(of: workload, in: .domain),
                replacing: nil)
        return parts.map { part in
            var adopted: WorkloadSpec = draft.addingSaltIfMissing(
                to: part.specWithEmbeddedConfig(runningSpec: part.spec.workload == spec.workload ? spec : nil)
            )
            if adopted.needsHome {
                adopted.placement.isExclusive = true
                adopted.setHome(to: domain.localHostName, knownHosts: domain.view.hosts)
                BindMountOriginResolver.setOriginHostsToHomeHost(in: &adopted)
            }
            return PlannedDeploymentOrder(
                adopted.workload, .run(adopted, isStopped: isStopped, turn: turn),
                because: "share with the domain")
        }
    }
}
