// Accepts all deployment orders of one `mesh` command atomically.

import Identity
import Orders
import Primitives
import SystemIO
import Workloads

extension Runner {
    /// Validates, saves and applies a batch of deployment orders.
    ///
    /// - Parameter staged: the requests that added orders to the batch (`stage` and `stageFormer`) since the client's last commit.
    func commitDeploymentOrders(_ staged: [RunnerRequest], to placing: PlacementContext?) -> RunnerResponse {
        guard let placing else {
            return .refused(
                "this host is not part of a multi-host domain", fix: "add a host with mesh invite first")
        }
        do throws(RunnerFailure) {
            var admitted: [(order: PlacementOrder, bytes: [UInt8])] = []
            for case .stage(let bytes, let expected) in staged {
                guard let order = PlacementOrder(accepted: bytes) else {
                    throw RunnerFailure(
                        "mesh-runner cannot decode the deployment request",
                        fix: "install the same version of mesh and mesh-runner")
                }
                guard
                    order.isReplacingExpectedOrder(placing.orders[order.key]?.order, expectedDigest: expected)
                else {
                    return .outdated(order.key)
                }
                admitted.append(try validateDeploymentOrder(bytes, to: placing, after: admitted.map(\.order)))
            }
            for case .stageFormer(let bytes) in staged { _ = try placing.decodeOrderRequiringFullSpec(bytes) }
            try placing.saveRunOrdersOrRollBack(admitted, at: MonotonicTime.current())
            for request in staged {
                if case .stage(let bytes, _) = request { try applyDeploymentOrder(bytes, placing) }
                if case .stageFormer(let bytes) = request {
                    try placing.acceptSubmittedPreviousOrder(bytes, at: MonotonicTime.current())
                }
            }
            if !admitted.isEmpty { reconcileAfterDeployment(admitted.map(\.order), placing) }
            return .done
        } catch { return .refused(error.what, fix: error.fix) }
    }

    /// Validates and applies a single deployment order.
    func acceptDeploymentOrder(_ bytes: [UInt8], _ placing: PlacementContext) throws(RunnerFailure) {
        let order: PlacementOrder = try validateDeploymentOrder(bytes, to: placing, after: []).order
        try applyDeploymentOrder(bytes, placing)
        reconcileAfterDeployment([order], placing)
    }

    /// Validates a deployment order without applying it.
    ///
    /// - Parameter earlier: the preceding deployment orders of the same batch.
    private func validateDeploymentOrder(
        _ bytes: [UInt8], to placing: PlacementContext, after earlier: [PlacementOrder]
    )
        throws(RunnerFailure) -> (order: PlacementOrder, bytes: [UInt8])
    {
        if placing.scope == .host,
            case .run(let spec, let isStopped, _)? = PlacementOrder(accepted: bytes)?.subject
        {
            try enforceWorkloadLimit(earlier.compactMap(\.spec) + [spec])
            if !isStopped { try requireHostNotExcluded() }
        }
        do throws(RunnerFailure) { return try placing.validateAndNormalizeOrder(bytes) } catch {
            history.recordRejectedDeployment(bytes, failure: error)
            throw error
        }
    }

    private func applyDeploymentOrder(_ bytes: [UInt8], _ placing: PlacementContext) throws(RunnerFailure) {
        let isFirst: Bool =
            PlacementOrder(accepted: bytes)?.spec.map { placing.works[$0.workload] == nil } == true
        let order: PlacementOrder = try history.acceptAndRecordDeployment(
            bytes, in: placing, localContext: own)
        if placing.scope == .domain, isFirst, let spec = order.spec { transferLocalWorkloadToDomain(spec) }
    }

    private func reconcileAfterDeployment(_ orders: [PlacementOrder], _ placing: PlacementContext) {
        reconcileInstances()
        guard placing.scope == .host else { return }
        // If a workload deployed on this host alone is applied again, restart its exited programs immediately.
        for case .run(let spec, false, _) in orders.map(\.subject) where !spec.schedule.isSet {
            for entry in supervisor.instances(of: spec.workload)
            where entry.isWanted && entry.phase.process == nil && entry.placement.scope == .host
                && entry.placement.version == own.works[spec.workload]?.version
            {
                performSupervisorActions(supervisor.restart(entry.slot, at: MonotonicTime.current()))
            }
        }
    }

    private func enforceWorkloadLimit(_ specs: [WorkloadSpec]) throws(RunnerFailure) {
        let names = Set(specs.map(\.workload))
        var count: Int = supervisor.kept.keys.count { !names.contains($0.workload) }
        for spec in specs {
            if case .number(let number) = spec.placement.count {
                count += Int(min(number, 1 << 20))
            } else {
                count += 1
            }
        }
        guard count > Limits.managedWorkloadsMaximum else { return }
        throw RunnerFailure(
            "too many managed workloads: the limit is \(Limits.managedWorkloadsMaximum)",
            fix: "remove some with mesh rm")
    }

    /// Turns a workload deployed on this host alone into a workload of the multi-host domain, without stopping its instances.
    /// Does nothing if `spec` would need a restart.
    private func transferLocalWorkloadToDomain(_ spec: WorkloadSpec) {
        guard own.currentDeploymentOrder(of: spec.workload)?.spec?.launchVersion == spec.launchVersion else {
            return
        }
        for entry in supervisor.instances(of: spec.workload) where entry.placement.scope == .host {
            var placement: InstanceSupervisor.PlacementDecision = entry.placement
            placement.scope = .domain
            try? files.forInstance(entry.slot.number).saveSpecAndConfig(
                entry.spec, shouldRun: entry.isWanted, placement: placement)
            performSupervisorActions(
                supervisor.updateSpecWithoutRestart(
                    entry.slot, to: entry.spec, by: placement, at: MonotonicTime.current()))
        }
        own.handOverLocalWorkloadToDomain(spec.workload)
    }
}
