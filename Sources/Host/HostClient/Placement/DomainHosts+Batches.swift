// Sends batches of deployment orders. The runner accepts or refuses a batch as a whole, and accepts it only if each workload's
// current order is still the one that the batch expects to replace. A runner of an earlier release gets the orders one at a time
// instead.

import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

extension DomainHosts {
    package struct OrderBatchEntry {
        package let subject: PlacementOrder.DeploymentAction
        /// The workload's current deployment, which this entry expects to replace. Nil if the workload is expected to have none.
        package let expected: PlacementOrder.DeploymentAction?
        /// The deployment to restore automatically if the new version fails before it has proved stable.
        package var fallback: PlacementOrder.DeploymentAction?
        /// The previous deployment order in signed, encoded form. `mesh rollback` returns to this deployment.
        package var former: [UInt8]?
        /// This and the following fields are copied into the `PlacementOrder`, which documents them.
        package var stopTimeout: MonotonicTime.Duration?
        package var isUnstarted: Bool = false
        package var restartsInPlace: Bool = false
        package var isPause: Bool = false
        var hostKeyID: [UInt8]?
        var hostRun: UInt64?

        package init(
            _ subject: PlacementOrder.DeploymentAction, expecting expected: PlacementOrder.DeploymentAction?
        ) {
            self.subject = subject
            self.expected = expected
        }
    }

    /// Fetches an order that the runner has accepted, without verifying the order here.
    package func fetchDeploymentOrderFromRunner(_ request: RunnerRequest) throws(CommandError)
        -> PlacementOrder?
    {
        guard case .order(let bytes?) = try sendToRunner(request) else { return nil }
        return PlacementOrder(accepted: bytes)
    }

    /// Returns the timestamp that these deployments would get if they were submitted as one batch. If two concurrent batches name
    /// the same workloads, the batch with the later timestamp wins for all of those workloads.
    package func timestampForNextBatch(of subjects: [PlacementOrder.DeploymentAction]) -> WallTime {
        subjects.map { makeDeploymentOrder(for: $0).issuedAt }.max() ?? WallTime.current()
    }

    /// Submits several deployment orders as one atomic batch, or one at a time if the runner doesn't support batches.
    ///
    /// - Parameter given: a timestamp that was chosen in advance; nil to use `timestampForNextBatch`.
    /// - Returns: false, with nothing changed, if a workload's current order isn't the one that its entry expects to replace.
    package func submitBatch(_ entries: [OrderBatchEntry], at given: WallTime? = nil) throws(CommandError)
        -> Bool
    {
        var orders: [PlacementOrder] = entries.map { makeDeploymentOrder(for: $0.subject) }
        let time: WallTime = given ?? orders.map(\.issuedAt).max() ?? WallTime.current()
        var requests: [RunnerRequest] = []
        for (index, entry) in entries.enumerated() {
            orders[index].issuedAt = time
            (orders[index].stopTimeout, orders[index].isUnstarted) = (entry.stopTimeout, entry.isUnstarted)
            orders[index].restartsInPlace = entry.restartsInPlace
            orders[index].isPause = entry.isPause
            (orders[index].hostKeyID, orders[index].hostRun) = (entry.hostKeyID, entry.hostRun)
            requests.append(
                .stage(
                    try encodeOrderSigningIfInDomain(orders[index]), expecting: entry.expected?.digest ?? 0))
            if let fallback = entry.fallback {
                var next = PlacementOrder(
                    domain: orders[index].domain, issuedAt: orders[index].fallbackTime, subject: fallback)
                next.origin = orders[index].origin.map {
                    PlacementOrder.IssueHistory(host: $0.host, after: orders[index])
                }
                requests.append(.stageFormer(try encodeOrderSigningIfInDomain(next)))
            } else if let former = entry.former {
                requests.append(.stageFormer(former))
            }
        }
        guard try runner.supportsDeploymentBatches() else {
            return try submitOrdersIndividually(entries, requests: requests)
        }
        for request in requests { _ = try runner.sendRequest(request) }
        return try sendToRunner(.commit) == .done
    }

    /// Submits the orders one at a time, for a `mesh-runner` of an earlier release that doesn't support batches.
    private func submitOrdersIndividually(_ entries: [OrderBatchEntry], requests: [RunnerRequest])
        throws(CommandError)
        -> Bool
    {
        for entry in entries {
            guard let name = (entry.subject.spec ?? entry.expected?.spec)?.workload else { continue }
            let current: PlacementOrder.DeploymentAction? = try fetchDeploymentOrderFromRunner(.order(name))?
                .subject
            guard current?.digest ?? 0 == entry.expected?.digest ?? 0 else { return false }
        }
        for request in requests {
            if case .stage(let order, _) = request { _ = try sendToRunner(.place(order)) }
            if case .stageFormer(let order) = request { _ = try sendToRunner(.placeFormer(order)) }
        }
        return true
    }
}
