// Automatically rolls back a new version that fails during its trial, before it has proved stable.
//
// `mesh apply` signs the fallback in advance. The fallback is the previous deployment order, numbered directly after the new
// order. The host on which an instance fails activates the fallback, and the other hosts apply it like any order. Once an
// instance has passed the trial, `mesh apply` resends the new order with a later number, which cancels the fallback. So across a
// partition, success wins over failure.

import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

extension PlacementContext {
    /// Recomputes the deployment to roll back to if a workload's new version fails. Call this after the workload's current or
    /// previous deployment order has changed.
    func recomputeFallbackOrder(forKey key: String) {
        guard let order = orders[key]?.order, let name = order.spec?.workload else { return }
        fallbacks[name] = nil
        guard hasPresignedFallback(for: order), let bytes = formerOrders[key],
            let fallback = try? decodeAndVerifyDeploymentOrder(bytes),
            fallback.key == key
        else { return }
        fallbacks[name] = fallback
    }

    func hasPresignedFallback(for order: PlacementOrder) -> Bool {
        formerOrders[order.key].flatMap { PlacementOrder(accepted: $0) }?.issuedAt == order.fallbackTime
    }

    func rollBackFailedVersions(
        supervisor: InstanceSupervisor, at now: MonotonicTime, log: (String) -> Void
    ) {
        for (name, fallback) in fallbacks {
            guard let failed = orders[fallback.key], let bytes = formerOrders[fallback.key],
                !placer.hasStableInstanceOfNewestVersion(of: name),
                WallTime.current() < fallback.issuedAt + Limits.trialDuration
            else {
                fallbacks[name] = nil
                continue
            }
            guard let version = works[name]?.version,
                let cause = supervisor.instanceFailureCause(of: name, in: scope, version: version)
            else {
                continue
            }
            log("rolling back \(name) to its previous version")
            files.saveOrScheduleRetry(bytes, as: fallback.key, at: now)
            store?.enqueueWrite(fallback.key, bytes)
            activateDeploymentOrder(fallback, bytes)
            savePreviousDeploymentOrder(failed.bytes, forKey: fallback.key, at: now)
            facts.setbacks.append(DeploymentProblemReport(name, version: version, cause))
        }
    }
}

extension InstanceSupervisor {
    /// Returns the cause if an instance of this version has failed or is unhealthy, otherwise nil.
    fileprivate func instanceFailureCause(
        of name: WorkloadName, in scope: DeploymentOrderScope, version: UInt64
    )
        -> DeploymentProblemReport.Cause?
    {
        for entry in instances(of: name)
        where entry.placement.scope == scope && entry.placement.version == version {
            if let health = entry.overallHealth, health.state == .unhealthy,
                entry.isRunning || entry.endsUnhealthy != nil
            {
                return .unhealthy(health.reason)
            }
            guard entry.failures > 0, case .idle(let due) = entry.phase, let end = entry.lastEnd,
                due != nil || !end.isClean
            else { continue }
            return .ended(end.text)
        }
        return nil
    }
}
