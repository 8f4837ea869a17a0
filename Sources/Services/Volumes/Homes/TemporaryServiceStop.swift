// Stops services while a command moves, restores or exports their data, and resumes the services afterwards.
//
// Theory of operation
//
//   Each service is stopped by a stored decision (a deployment order) that is flagged as a pause. The flag outlives an
//   interrupted command, so rerunning a restore or an eject also resumes the services that the first run paused. Services that
//   a user has stopped stay stopped.
//
//   A command that moves data also sends `resumptionOrders` to the host that currently stores the volumes. If the command is
//   killed or disconnected, that host submits the orders to restart the services. The host discards the orders when it completes
//   the last copy pass, because only then may the volumes be assigned to another host.

import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import Workloads

package struct TemporaryServiceStop {
    private let hosts: DomainHosts
    /// For each service that was running when this value was created, the stored decision to run that service.
    private let running: [PlacementOrder.DeploymentAction]
    private let time: WallTime
    /// The names of the services that `resume` starts again.
    package let names: [WorkloadName]

    /// - Parameter includesPaused: whether `resume` also starts the services that another command has left paused.
    package init(of names: [WorkloadName], _ hosts: DomainHosts, includesPaused: Bool = true) throws {
        let orders: [PlacementOrder] = try names.compactMap {
            try hosts.fetchDeploymentOrderFromRunner(.order($0))
        }
        .filter {
            $0.spec != nil && (!$0.subject.isStopped || $0.isPause && includesPaused)
        }
        self.hosts = hosts
        self.names = orders.compactMap(\.spec?.workload)
        running = orders.map(\.subject).filter { !$0.isStopped }
        time = hosts.timestampForNextBatch(of: running)
    }

    /// The signed orders that restart the paused services. Each is timestamped just after the order that paused its service, so
    /// any other change to the service takes precedence.
    var resumptionOrders: [[UInt8]] {
        running.compactMap { hosts.key?.signedDeploymentOrder(for: $0, issuedJustAfter: time) }
    }

    package func pauseServices() throws {
        let entries: [DomainHosts.OrderBatchEntry] = running.map { subject in
            var entry = DomainHosts.OrderBatchEntry(subject.markedAsStopped(true), expecting: subject)
            entry.isPause = true
            return entry
        }
        guard try entries.isEmpty || hosts.submitBatch(entries, at: time) else {
            throw CommandError.concurrentChange(of: names.map(\.description).joined(separator: ", "))
        }
    }

    /// Starts the services that are still paused. Uses each service's current deployment, because the service's data may have
    /// moved to another host since the pause.
    package func resume() throws {
        var failure: (any Error)?
        for name in names {
            do {
                let isUnchanged: Bool =
                    try hosts.fetchDeploymentOrderFromRunner(.order(name))?.issuedAt == time
                try hosts.changeDeploymentOrders([name], at: isUnchanged ? time + .milliseconds(1) : nil) {
                    order in
                    // The runner of an earlier release doesn't store whether a stop was a pause. So on a standalone host, also
                    // treat a stopped service as paused if its deployment otherwise equals one in `running`.
                    let isOwn: Bool =
                        hosts.scope == .host && running.contains(order.subject.markedAsStopped(false))
                    return order.subject.isStopped && (order.isPause || isOwn)
                        ? order.subject.markedAsStopped(false) : nil
                }
            } catch {
                guard (try? hosts.fetchDeploymentOrderFromRunner(.order(name)))?.subject.isStopped != false
                else {
                    continue
                }
                failure = CommandError(
                    "\(name) stays stopped: \(CommandError(error).what)", fix: "run mesh restart \(name)")
            }
        }
        if let failure { throw failure }
    }

    /// Resumes the services after the command has failed. A failure to resume is only printed, because the command throws its
    /// original error.
    package func resumeAfterFailure() {
        do { try resume() } catch { UserNotices.send(Table.sanitized("mesh: \(CommandError(error))") + "\n") }
    }

    /// Submits the signed orders that restart paused services. The host that stores the services' volumes has saved these orders.
    /// The runner verifies each order, and rejects an order that a later one has superseded.
    package static func submitOrdersToResumeServices(_ orders: [[UInt8]], hosts: DomainHosts) {
        for order in orders { _ = try? hosts.sendToRunner(.place(order)) }
    }
}

extension PlacementOrder.DeploymentAction {
    fileprivate func markedAsStopped(_ isStopped: Bool) -> Self {
        guard case .run(let spec, _, let turn) = self else { return self }
        return .run(spec, isStopped: isStopped, turn: turn)
    }
}
