// Stops services while a command moves, restores or exports their data, and resumes them afterwards.
//
// Theory of operation
//
//   Each stop is a deployment order flagged as a pause. The flag outlives an interrupted command, so that rerunning the
//   command resumes those services too, while services that a user has stopped stay stopped.
//
//   A move also sends `resumptionOrders` to the home host, which submits them if the command is killed or disconnected. The
//   home host discards them when it completes the last copy pass, because only then may another home be assigned.

import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import Workloads

package struct ServicePause {
    private let hosts: DomainHosts
    /// The orders of the services that are running.
    private let running: [PlacementOrder.Subject]
    private let time: WallTime
    /// The services that `resume` starts.
    package let names: [WorkloadName]

    /// - Parameter includesPaused: whether the services that another command has left paused are resumed too.
    package init(of names: [WorkloadName], _ hosts: DomainHosts, includesPaused: Bool = true) throws {
        let orders: [PlacementOrder] = try names.compactMap { try hosts.fetchAcceptedOrder(.order($0)) }
            .filter {
                $0.spec != nil && (!$0.subject.isStopped || $0.isPause && includesPaused)
            }
        self.hosts = hosts
        self.names = orders.compactMap(\.spec?.workload)
        running = orders.map(\.subject).filter { !$0.isStopped }
        time = hosts.nextTimestamp(for: running)
    }

    /// The signed orders that end the pause. They are timestamped directly after the pause's orders, so any other change takes
    /// precedence.
    var resumptionOrders: [[UInt8]] { running.compactMap { hosts.key?.signedOrder(for: $0, after: time) } }

    package func pauseServices() throws {
        let entries: [DomainHosts.BatchEntry] = running.map { subject in
            var entry = DomainHosts.BatchEntry(subject.withStoppedFlag(true), expecting: subject)
            entry.isPause = true
            return entry
        }
        guard try entries.isEmpty || hosts.submitBatch(entries, at: time) else {
            throw CommandError.concurrentChange(of: names.map(\.description).joined(separator: ", "))
        }
    }

    /// Starts the services that are still paused. Their orders may specify a different home host by now.
    package func resume() throws {
        var failure: (any Error)?
        for name in names {
            do {
                let isUnchanged: Bool = try hosts.fetchAcceptedOrder(.order(name))?.issuedAt == time
                try hosts.changeOrders([name], at: isUnchanged ? time + .milliseconds(1) : nil) { order in
                    // Also match local orders by content, because the runner of an earlier release doesn't store their pause flag.
                    let isOwn: Bool =
                        hosts.scope == .host && running.contains(order.subject.withStoppedFlag(false))
                    return order.subject.isStopped && (order.isPause || isOwn)
                        ? order.subject.withStoppedFlag(false) : nil
                }
            } catch {
                guard (try? hosts.fetchAcceptedOrder(.order(name)))?.subject.isStopped != false else {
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

    /// Submits the resumption orders that the home host has stored. The runner verifies each order, and rejects any that a later
    /// order has superseded.
    package static func submitResumptionOrders(_ orders: [[UInt8]], _ hosts: DomainHosts) {
        for order in orders { _ = try? hosts.sendToRunner(.place(order)) }
    }
}

extension PlacementOrder.Subject {
    fileprivate func withStoppedFlag(_ isStopped: Bool) -> Self {
        guard case .run(let spec, _, let turn) = self else { return self }
        return .run(spec, isStopped: isStopped, turn: turn)
    }
}
