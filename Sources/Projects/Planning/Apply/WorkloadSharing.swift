// A host's own workloads become the domain's, and keep running: people apply first, and invite later.
//
// Each order is written as `mesh apply` would write it for the domain, with the launch version that it has. By that the runner
// recognizes its running instances as those of the new order. Workloads with volumes have their home here.

import AgentLogic
import Applications
import Identity
import Orders
import Placement
import Workloads

struct WorkloadSharing {
    private let draft: PlanDraft
    /// This host's own orders that become the domain's, each after those that it needs.
    private var orders: [PlacementOrder] = []
    /// Workloads that stay this host's, since the domain has others of their names.
    private(set) var duplicates: [WorkloadName] = []

    /// - Parameter names: shared with all that they need; nil for all workloads.
    init(_ names: Set<WorkloadName>?, _ draft: PlanDraft) {
        self.draft = draft
        let own: [WorkloadName: PlacementOrder] = draft.facts.own.orders
        var chosen: Set<WorkloadName> = names ?? Set(own.keys)
        var rest = Array(chosen)
        while let name = rest.popLast() {
            rest += (own[name]?.spec?.needs ?? []).map(\.workload).filter { chosen.insert($0).inserted }
        }
        var specs: [WorkloadSpec] = []
        for name in chosen.sorted()
        where own[name] != nil && !IdentityPattern.meshOwn.matches(name) && draft.facts.mayOperate(name) {
            if draft.facts.domain?.orders[name] != nil {
                duplicates.append(name)
            } else {
                specs += [name, name.portRelay].compactMap { own[$0]?.spec }
            }
        }
        orders = Need.sorted(specs) { $0 }.compactMap { own[$0.workload] }
    }

    /// - Returns: whether there is anything to share.
    @discardableResult
    func addOperations() throws(PlanRefusal) -> Bool {
        guard !orders.isEmpty else { return false }
        shareDuty()
        var planned: [PlannedOrder] = []
        for order in orders {
            for var part in try shared(order.subject) {
                // The former order comes along for `mesh rollback`.
                if draft.facts.own.orders[part.name] != nil,
                    let former = draft.formerOrder(of: part.name, in: .host),
                    let subject = try shared(former.subject).first?.subject
                {
                    part.former = .earlier(subject, issuedAt: former.issuedAt)
                }
                // A workload that has a port relay already would bring a second order for it.
                planned.removeAll { $0.name == part.name }
                planned.append(part)
            }
        }
        let keys: [WorkloadName: String] = draft.groupKeys(with: planned.compactMap(\.subject.spec))
        for (index, order) in planned.enumerated() {
            guard case .run(var spec, let isStopped, let turn) = order.subject else { continue }
            spec.placement.data.group = keys[order.name] ?? ""
            planned[index].subject = .run(spec, isStopped: isStopped, turn: turn)
        }
        draft.place(planned, in: .domain)
        return true
    }

    /// The labels and the duty that this host was given while it was alone.
    private func shareDuty() {
        guard let domain = draft.facts.domain, let status = draft.facts.own.view.hosts.first?.hostStatus,
            status.duty != .open || !status.labels.isEmpty,
            draft.facts.operatorNames?.contains(.everything) == true
        else { return }
        let labels: [String: String] = (domain.view.status(of: domain.here)?.labels ?? [:])
            .merging(status.labels) { old, _ in old }
        draft.add(.placeHost(domain.here, duty: status.duty.rawValue, labels: labels, .domain))
        draft.add(.placeHost(domain.here, duty: HostStatus.Duty.open.rawValue, labels: [:], .host))
    }

    private func shared(_ subject: PlacementOrder.Subject) throws(PlanRefusal) -> [PlannedOrder] {
        guard case .run(let spec, let isStopped, let turn) = subject, let domain = draft.facts.domain else {
            return []
        }
        guard let configuration = draft.configuration(of: spec) else {
            throw .invalid(
                "cannot read the config of \(spec.workload)",
                fix: "remove the workload with mesh rm, and apply it again")
        }
        let workload = AppliedWorkload(spec: spec, configuration: configuration)
        // A port relay publishes its ports itself.
        let parts: [AppliedWorkload] =
            IdentityPattern.meshOwn.matches(spec.workload)
            ? [workload]
            : PortPublishing(scope: .domain, draft: draft).split(
                TravellingFiles(draft).added(to: workload, in: .domain), after: nil)
        return parts.map { part in
            var adopted: WorkloadSpec = draft.salted(
                part.spec(continuing: part.spec.workload == spec.workload ? spec : nil))
            if adopted.needsHome {
                adopted.placement.isExclusive = true
                adopted.setHome(to: domain.here, among: domain.view.hosts)
                BindOrigins.complete(&adopted)
            }
            return PlannedOrder(
                adopted.workload, .run(adopted, isStopped: isStopped, turn: turn),
                because: "share with the domain")
        }
    }
}
