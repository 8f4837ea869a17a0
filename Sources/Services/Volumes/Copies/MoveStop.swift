// The orders that stop a service for the last pass of a move, and those that start it again where it was.
//
// The command signs both beforehand, and the home holds the second ones. So the service goes on there even if the command is
// killed or cut off. The home gives them up when it answers the last pass, since only then may another home be named.

import AgentLogic
import HostClient
import Orders
import Primitives
import SystemIO
import Workloads

package struct MoveStop {
    private var stops: [[UInt8]] = []
    private(set) var resumptions: [[UInt8]] = []

    init(_ group: VolumeGroup, _ hosts: DomainHosts) throws {
        guard let key = hosts.key else { return }
        for member in group.members where !member.isStopped {
            let now = WallTime.current()
            let last = max(now, try hosts.order(of: member.spec.workload)?.fallbackTime ?? now)
            stops.append(
                key.order(.run(member.spec, isStopped: true, turn: member.turn), after: last, isPause: true))
            // The number of the stop's fallback, which every later order passes.
            resumptions.append(
                key.order(
                    .run(member.spec, isStopped: false, turn: member.turn), after: last + .milliseconds(1)))
        }
    }

    func stop(_ hosts: DomainHosts) throws {
        for order in stops { _ = try hosts.ask(.place(order)) }
    }

    /// The runner verifies each order, and refuses one that a later order has replaced.
    package static func resume(by orders: [[UInt8]], _ hosts: DomainHosts) {
        for order in orders { _ = try? hosts.ask(.place(order)) }
    }
}
