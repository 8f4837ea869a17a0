// Changes deployment orders without the planner. Each new order is derived from the current order. The new order is refused if
// another command has replaced the current order meanwhile.

import AgentLogic
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import Workloads

extension DomainHosts {
    /// Changes the orders of these workloads in one batch.
    ///
    /// - Parameter derive: returns a workload's next order, or nil to leave it as it is.
    package func changeDeploymentOrders(
        _ names: [WorkloadName], at time: WallTime? = nil,
        _ derive: (PlacementOrder) throws -> PlacementOrder.DeploymentAction?
    ) throws {
        var entries: [OrderBatchEntry] = []
        for name in names {
            guard let last = try fetchDeploymentOrderFromRunner(.order(name)), last.spec != nil,
                let next = try derive(last)
            else { continue }
            var entry = OrderBatchEntry(
                next.inheritingTakeoverLease(from: last.spec, at: VolumeRecordStore.currentMilliseconds),
                expecting: last.subject)
            if next.isStopped { (entry.isPause, entry.isUnstarted) = (last.isPause, last.isUnstarted) }
            entries.append(entry)
        }
        guard try entries.isEmpty || submitBatch(entries, at: time) else {
            throw CommandError.concurrentChange(of: names.map(\.description).joined(separator: ", "))
        }
    }

    /// Changes a host's labels or its scheduling status, such as cordoned (takes no new workloads) or drained.
    ///
    /// - Parameter keyID: identifies the machine if the host is being removed. See `PlacementOrder.hostKeyID`.
    /// - Returns: the new settings.
    @discardableResult
    package func changeHostSettings(
        _ name: String, keyID: [UInt8]? = nil, _ derive: (inout DesiredHostSettings) throws -> Void
    ) throws -> DesiredHostSettings {
        // Settings that apply only locally (`.host`) are stored without the host's name, so that they survive a rename of the host.
        let subjectName: String = scope == .host ? "" : name
        let last: PlacementOrder? = DeploymentOrderDiskReader.readDeploymentOrder(
            forKey: PlacementOrder.storeKey(ofHost: subjectName), scope: scope, in: runner.paths)
        let view: VolumePlacementView = try fetchDomainVolumeView()
        guard keyID != nil || last?.hostKeyID == nil || view.status(of: name) != nil else {
            throw CommandError("\(name) was removed from the domain", fix: "see mesh hosts")
        }
        var settings = DesiredHostSettings(of: name, after: last, view)
        try derive(&settings)
        var entry = OrderBatchEntry(
            .host(subjectName, duty: settings.duty, labels: settings.labels), expecting: last?.subject)
        entry.hostKeyID = keyID
        if settings.duty == PlacementOrder.removedDuty {
            entry.hostRun = view.lastRunnerStartTime(onHost: name)
        }
        guard try submitBatch([entry]) else { throw CommandError.concurrentChange(of: "the host \(name)") }
        return settings
    }
}

extension CommandError {
    package static func concurrentChange(of subject: String) -> CommandError {
        CommandError("another command has just changed \(subject)", fix: "see mesh ps, and try again")
    }
}
