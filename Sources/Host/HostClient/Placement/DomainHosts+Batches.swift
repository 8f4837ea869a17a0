// Sends batches of deployment orders. The runner applies a batch atomically, and only if each workload's current order is still
// the one that the batch expects to replace.

import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

extension DomainHosts {
    package struct OrderBatchEntry {
        package let subject: PlacementOrder.DeploymentAction
        /// The deployment order that this entry expects to replace; nil if the workload is expected to have none.
        package let expected: PlacementOrder.DeploymentAction?
        /// The deployment order to fall back to if the new version fails during its trial period.
        package var fallback: PlacementOrder.DeploymentAction?
        /// The signed deployment order that `mesh rollback` should return to.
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

    /// Fetches an order from the runner without verifying it, because the runner already has.
    package func fetchDeploymentOrderFromRunner(_ request: RunnerRequest) throws(CommandError)
        -> PlacementOrder?
    {
        guard case .order(let bytes?) = try sendToRunner(request) else { return nil }
        return PlacementOrder(accepted: bytes)
    }

    /// Returns the timestamp that a batch of these deployment orders would get. If two concurrent batches name the same
    /// workloads, the batch with the later timestamp wins for all of them.
    package func timestampForNextBatch(of subjects: [PlacementOrder.DeploymentAction]) -> WallTime {
        subjects.map { makeDeploymentOrder(for: $0).issuedAt }.max() ?? WallTime.current()
    }

    /// Submits a batch of orders.
    ///
    /// - Parameter given: a timestamp that was chosen in advance; nil for `timestampForNextBatch`.
    /// - Returns: false, with nothing changed, if a current order differs from the one that its entry expects.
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
