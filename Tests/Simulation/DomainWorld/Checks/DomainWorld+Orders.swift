// The invariants about the orders that commands write outside the planner.

import AgentLogic
import Identity
import Orders
import Workloads

extension DomainWorld {
    /// Is called when a runner accepts an order.
    func checkHostOrder(
        _ order: PlacementOrder, after former: PlacementOrder?, on host: DomainMachine,
        by origin: DomainLedger.Origin
    ) {
        guard case .host(let name, let duty, let labels) = order.subject,
            case .host(_, let formerDuty, let formerLabels)? = former?.subject,
            formerDuty != PlacementOrder.removedDuty
        else { return }
        if origin.kind == .label && duty != formerDuty
            || formerLabels.contains(where: { labels[$0.key] == nil })
        {
            fail(.keepsOrders, "\(host.name) undoes the last change of \(name)")
        }
    }

    /// The paused services that share their snapshots with a volume, but don't mount it.
    func pauses(on host: DomainMachine, besides volume: String) -> [WorkloadName: PlacementOrder] {
        guard
            let group = host.groups.flatMap(host.view.subgroupsFailingOverSeparately).first(where: {
                $0.volumes.contains(volume)
            })
        else { return [:] }
        var found: [WorkloadName: PlacementOrder] = [:]
        for name in group.members.map(\.spec.workload)
        where !group.subgroup(containingVolume: volume).workloads.contains("\(name)") {
            if let order = host.order(of: name), order.isPause { found[name] = order }
        }
        return found
    }

    func checkResumed(_ paused: [WorkloadName: PlacementOrder], on host: DomainMachine) {
        // Another command may have paused them again.
        guard processes.count(where: { $0.title.hasPrefix("mesh ") }) == 1 else { return }
        for name in paused.keys where host.order(of: name)?.isPause == true {
            fail(.restoresAll, "\(name) stays paused after a restore on \(host.name)")
        }
    }

    func checkRestored(_ backup: StoredBackup, on host: DomainMachine) {
        for (name, file) in backup.files {
            let found: [UInt8] = host.directory(of: "shop/" + name)?[WriteLog.fileName]?.current.content ?? []
            if !found.starts(with: file ?? []) {
                fail(.restoresAll, "\(host.name) lacks \(name) of \(backup.id)")
            }
        }
    }
}
